"""Events cross between Flo's client and Ironflow's SDKs, with version and metadata.

The test of `@ironflow/node` runs if FLO_TEST_IRONFLOW_NODE names a `node_modules` directory with it
and `@ironflow/core`. Its licence is not an open one, so the tests do not install it.
"""

import asyncio
import os
import subprocess
from pathlib import Path

import pytest

from cluster.engine.ironflow.runs import outcomes
from cluster.levels import NEWEST
from flo import App, FloClient, current_run
from tests.integration.functions.kit import PATIENCE_S, serving
from tests.integration.kit import eventually
from tests.ironflow.conftest import running_node
from tests.ironflow.kit import Official, Poller, call
from tests.support.processes import child_environment

FROM_PYTHON = {"from": "python", "hops": [1, "ü"]}
MODULES = os.environ.get("FLO_TEST_IRONFLOW_NODE")


def answering() -> tuple[App, asyncio.Queue]:
    app, events = App(edition=2), asyncio.Queue()

    @app.function(on="answer.*")
    async def note() -> None:
        events.put_nowait(current_run().event)

    return app, events


async def review(flo: FloClient) -> dict:
    """Emits what ends the wait, and returns what the SDK must show of it."""
    await flo.emit("review.refused", {"id": 8})
    made = await flo.emit("review.passed", {"id": 7}, schema_version=5, metadata={"by": "ada"})
    fields = {"name": "review.passed", "version": 5, "metadata": {"by": "ada"}, "data": {"id": 7}}
    return {"id": made.id, **fields}


async def test_the_calls_of_a_polling_worker(http, endpoint, env):
    call(http, "RegisterFunction", id="answer", triggers=[{"event": "order.*"}])
    worker, (app, events) = Poller(http, "answer"), answering()
    async with FloClient(endpoint, namespace=env) as flo, serving(flo, app):
        await flo.new_worker(app).announce()
        await flo.emit("order.placed", {"id": 7}, schema_version=2, metadata=FROM_PYTHON)
        job = worker.job()
        assert (job["event"]["version"], job["event"]["metadata"]) == (2, FROM_PYTHON)
        wanted = {"event": "review.*", "match": "data.id"}
        wait = {"step_id": f"{job['run_id']}:w:0", "type": "wait_for_event", "event_filter": wanted}
        worker.put(job, status="yielded", **{"yield": wait}).raise_for_status()
        expected = await review(flo)
        (step,) = worker.job()["completed_steps"]
        assert step["output"].items() >= expected.items()
        sent = call(http, "Trigger", event="answer.sent", data={}, version=4, metadata={"a": 1})
        event = await asyncio.wait_for(events.get(), PATIENCE_S)
    assert (event.id, event.schema_version, event.metadata) == (sent["eventId"], 4, {"a": 1})


async def test_a_wait_for_a_pattern_needs_its_level(sdk, http, monkeypatch):
    monkeypatch.setattr(outcomes, "PATTERN_WAITS", NEWEST + 1)
    call(http, "RegisterFunction", id="f", triggers=[{"event": "go"}])
    worker, run = Poller(http, "f"), await sdk.start("go")
    wait = {"step_id": f"{run}:w:0", "type": "wait_for_event", "event_filter": {"event": "a.*"}}
    worker.put(worker.job(), status="yielded", **{"yield": wait})
    assert "the pattern 'a.*' needs cluster level 20" in (await sdk.error(run))["message"]


@pytest.mark.skipif(not MODULES, reason="FLO_TEST_IRONFLOW_NODE is not set")
async def test_the_javascript_sdk(tmp_path):
    app, events = answering()
    with running_node(tmp_path) as node:
        sdk = Official(node.url, "default")
        program = await asyncio.create_subprocess_exec(
            *("node", Path(__file__).with_name("crossing.cjs"), node.url),
            env=child_environment(NODE_PATH=MODULES),
            stdin=subprocess.PIPE,
        )
        try:
            async with FloClient(node.endpoint) as flo, serving(flo, app):
                await flo.new_worker(app).announce()

                async def is_registered() -> bool:
                    return "answer" in (await flo.runs._gateway.events.triggers()).by_function

                await eventually("the JavaScript worker registers", is_registered)
                placed = await flo.emit(
                    "order.placed", {"id": 7}, schema_version=2, metadata=FROM_PYTHON
                )
                await sdk.waits(placed.runs["answer"])
                reviewed = await review(flo)
                event = await asyncio.wait_for(events.get(), PATIENCE_S)
        finally:
            program.kill()
            await program.wait()
            await sdk.rpc.aclose()
    assert (event.name, event.schema_version) == ("answer.sent", 4)
    assert event.metadata == {"from": "javascript"}
    assert event.data["review"] == reviewed
    assert event.data["trigger"] == {
        "id": placed.id,
        "name": "order.placed",
        "version": 2,  # The SDK upcasts only the data.
        "metadata": FROM_PYTHON,
        "data": {"id": 7, "upcast": True},
    }
