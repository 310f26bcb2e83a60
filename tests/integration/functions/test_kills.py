"""Worker processes that end by SIGKILL."""

import asyncio
import json
import signal
import sys
from pathlib import Path

import pytest

from examples.durable_order import Order, fulfil
from flo import App, RunFailedError
from tests.integration.functions import doomed_worker
from tests.support.deploys import serve_ready, take

ROOT = Path(__file__).parents[3]
WORKERS_MAX = 30


async def outlive_workers(node, runs, *arguments) -> list[object]:
    """Starts a worker after each death, until the runs have ended; returns results and errors."""
    ends = asyncio.gather(*(run.result(120) for run in runs), return_exceptions=True)
    for _ in range(WORKERS_MAX):
        command = (sys.executable, "-m", doomed_worker.__name__, node.endpoint, *arguments)
        process = await asyncio.create_subprocess_exec(*command, cwd=ROOT)
        death = asyncio.create_task(process.wait())
        try:
            await asyncio.wait([ends, death], return_when=asyncio.FIRST_COMPLETED)
        finally:
            if process.returncode is None:
                process.terminate()
            await death
        # The two steps of its leases. `jump` would give a living worker time between them.
        for _ in range(2):
            node.clock._ahead_ms += 10_000
            await node._look()
        if ends.done():
            return ends.result()
        assert process.returncode == -signal.SIGKILL
    raise AssertionError(f"the runs have outlived {WORKERS_MAX} workers")


async def test_each_result_of_the_example_counts_once(node, client, tmp_path):
    ends, kept = [], []
    for order, is_approved in ((Order("7", 100), True), (Order("8", 5), False)):
        run = await client.start(fulfil, order)
        await run.send("approval", is_approved)
        ends += await outlive_workers(node, [run], "shop", tmp_path)
        kept.append((await run.details()).steps)
    await node.clock.advance(0)

    points = {each.name for each in tmp_path.iterdir()}
    assert {"in bank_charge", "in print_label", "in refund"} < points
    assert sum(each.startswith("before") for each in points) >= 4
    for steps, last in zip(kept, ("kv.put label:7", "refund"), strict=True):
        assert [each.name for each in steps] == ["charge", "print_label", "sleep", "approval", last]
    # No effect was repeated after its result was stored, and later code has used that result.
    effects = (tmp_path / "effects").read_text().splitlines()
    latest = {line.rpartition(" by ")[0]: line for line in effects}
    results = [json.loads(step.output) for step in (*kept[0][:2], *kept[1][:2], kept[1][4])]
    assert results == list(latest.values())
    assert len(effects) > len(results)
    assert ends[0] == results[1]
    assert [each.value.decode() for each in await client.kv.history("label:7")] == [results[1]]
    assert ends[1].error == f"NonRetryableError: {results[2]} was not approved"
    assert len(await client.runs.list("charge")) == 2


async def test_a_job_that_kills_its_workers_ends_no_other(node, client, tmp_path):
    runs = [await client.start(doomed_worker.job, at == 3) for at in range(8)]
    ends = await outlive_workers(node, runs, "poison", tmp_path)
    failure = ends.pop(3)
    assert isinstance(failure, RunFailedError)
    assert "lost its lease" in failure.error
    assert ends == [None] * 7
    assert [(await run.status()).attempt for run in runs] == [3] * 8


async def lose_lease(node, client):
    assert await take(client, "job")
    for ms in 8000, 3000:
        node.clock._ahead_ms += ms
        await node._look()


@pytest.mark.nightly
async def test_with_edition_2_a_job_outlasts_workers_that_crash_for_an_hour(node, client):
    began = []

    @App(edition=2).function
    async def job() -> None:
        began.append(True)

    run = await client.start(job)
    for _ in range(2):
        await lose_lease(node, client)
    for crashes in range(3, 20):
        await lose_lease(node, client)
        assert await serve_ready(client, job)
        status = await run.status()
        assert (status.state, status.failures) == ("delayed", crashes)
        await node.clock.jump(min(2 ** (crashes - 1), 300))
    assert not began
    await serve_ready(client, job)
    assert ((await run.status()).state, began) == ("completed", [True])


@pytest.mark.parametrize(("edition", "crashes"), [(1, 5), (2, 2)])
@pytest.mark.nightly(after=1)
async def test_other_runs_of_a_crashed_worker_begin_at_once(node, client, edition, crashes):
    job = App(edition=edition).function(name="job", attempts=9, backoff="1h")(lambda: None)
    run = await client.start(job)
    for _ in range(crashes):
        await lose_lease(node, client)
    await serve_ready(client, job)
    assert (await run.status()).state == "completed"
