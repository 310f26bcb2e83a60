"""A throttle holds for every kind of worker, also if runs have piled up while there was none.

The times are those at which the cluster has handed the runs out.
"""

import asyncio
from contextlib import asynccontextmanager
from itertools import pairwise

import pytest
from ironflow.serve import serve
from ironflow.worker import function

from cluster.engine.ironflow.runs import definitions
from flo import App, FloClient
from flo.wire.messages.engine import FunctionDefineWithRules
from flo.wire.run_terms import FunctionDefineMode
from tests.integration.functions.kit import PATIENCE_S, serving
from tests.integration.push.kit import Port
from tests.ironflow.kit import call

RUNS, PER_SECOND, INTERVAL_MS = 5, 20, 50
RULES = {"id": "paced", "throttle": {"limit": PER_SECOND, "periodMs": 1000}}
APP = App(edition=2)


@APP.function(throttle=(PER_SECOND, 1))
async def paced() -> None: ...


@function(id="paced", triggers=[{"event": "go"}], throttle={"limit": PER_SECOND, "period": 1})
async def paced_by_ironflow(ctx): ...


def python(client, sdk, http):
    return serving(client, APP)


@asynccontextmanager
async def official_poll(client, sdk, http):
    await client.worker.register("w", ["paced"])
    left = RUNS
    async with asyncio.timeout(PATIENCE_S):
        while left:
            if task := (await client.worker.await_task("w", ["paced"])).task:
                await client.worker.complete("w", "paced", task.task_id, b"null")
                left -= 1
    yield


def ironflow_pull(client, sdk, http):
    return sdk.worker(paced_by_ironflow)


@asynccontextmanager
async def ironflow_push(client, sdk, http):
    port = Port()
    with port.socket:
        application = serve([paced_by_ironflow], server_url=sdk.url, environment=sdk.env)
        async with port.serving(application):
            call(http, "RegisterFunction", endpointUrl=port.url, **RULES)
            yield


@pytest.mark.parametrize("worker", [python, official_poll, ironflow_pull, ironflow_push])
async def test_a_backlog_begins_evenly_spaced(sdk, http, endpoint, env, worker):
    async with FloClient(endpoint, namespace=env) as client:
        if worker in (python, official_poll):
            runs = [await client.start(paced) for _ in range(RUNS)]
        else:
            call(http, "RegisterFunction", triggers=[{"event": "go"}], **RULES)
            runs = [client.runs.get(await sdk.start("go")) for _ in range(RUNS)]
        # A throttle that counted anything but takes would release all runs in this time.
        await asyncio.sleep(RUNS * INTERVAL_MS / 1000)
        async with worker(client, sdk, http):
            for run in runs:
                await run.result(PATIENCE_S)
        taken = [(await run.status()).taken_ms for run in runs]
    assert min(later - earlier for earlier, later in pairwise(taken)) >= INTERVAL_MS


async def test_a_registration_adds_the_rate_that_an_earlier_release_has_not_stored(
    http, endpoint, env
):
    fast = {"id": "fast", "throttle": {"limit": 999, "periodMs": 1000}}
    call(http, "RegisterFunction", **fast)
    async with FloClient(endpoint, namespace=env) as client:
        await client.kv.get("connected")
        gateway = client.runs._gateway
        home, info = gateway.home(b"fast"), await definitions.read(gateway, b"fast")
        earlier = info.about.replace(b'"throttle_per_s":999,', b"")
        assert earlier != info.about
        said = FunctionDefineMode.REPLACE.value, info.settings, earlier, info.rules
        await gateway.write(FunctionDefineWithRules(gateway.namespace, home, b"fast", *said), home)
        call(http, "RegisterFunction", **fast)
        assert (await definitions.read(gateway, b"fast")).about == info.about
