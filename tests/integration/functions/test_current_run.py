"""What code knows about its run on a real worker, and the worker's lifespan."""

import asyncio
import re
import threading
from contextlib import asynccontextmanager
from datetime import timedelta

import pytest

from flo import App, Context, Progress, current_run
from flo.functions._runtime.task import progress_writer
from flo.testing import record
from tests.integration.functions.kit import PATIENCE_S, seen
from tests.support.waiting import until


async def test_a_lifespan_surrounds_all_runs_of_a_worker(client):
    order, begun, go_on = [], asyncio.Event(), asyncio.Event()

    @asynccontextmanager
    async def lifespan():
        order.append("open")
        yield "pool"
        order.append("close")

    app = App(lifespan=lifespan, edition=2)

    @app.function
    async def job():
        begun.set()
        await go_on.wait()
        order.append(current_run().state)

    worker = client.new_worker(app)
    working = asyncio.create_task(worker.start())
    await client.start(job)
    await asyncio.wait_for(begun.wait(), PATIENCE_S)
    worker.stop()
    go_on.set()
    await working
    assert order == ["open", "pool", "close"]


async def test_a_worker_whose_lifespan_fails_takes_nothing(client):
    @asynccontextmanager
    async def lifespan():
        raise OSError("no database")
        yield

    app = App(lifespan=lifespan, edition=2)
    run = await client.start(app.function(name="job")(lambda: None))
    with pytest.raises(OSError, match="no database"):
        await client.new_worker(app).start()
    assert (await run.status()).attempt == 0


async def test_a_job_knows_its_id_and_attempt(node, client, app):
    @app.function(attempts=3, backoff=0.001)
    def job():
        run = current_run()
        if run.attempt == 1:
            raise OSError
        return [run.id, run.function, run.attempt, run.max_attempts, run.scheduled_at]

    node.serve(app)
    run = await client.start(job)
    assert await run.result(PATIENCE_S) == [run.id, "job", 2, 3, None]


async def test_a_late_run_of_a_schedule_knows_its_time(node, client, app):
    times = asyncio.Queue()

    @app.function(every="30 4 * * *")
    async def report():
        times.put_nowait((current_run().scheduled_at, current_run().created_at))

    await client.new_worker(app).announce()
    await node.clock.jump("49h")
    node.serve(app)
    scheduled, created = await asyncio.wait_for(times.get(), PATIENCE_S)
    assert (scheduled.hour, scheduled.minute, scheduled.second) == (4, 30, 0)
    assert timedelta(0) <= created - scheduled <= timedelta(days=1)
    await client.call(report)
    assert (await times.get())[0] is None


@pytest.mark.parametrize("kind", ["job", "step"])
async def test_progress_is_stored_while_the_code_runs_and_at_its_end(
    node, client, app, kind, monkeypatch
):
    monkeypatch.setattr(progress_writer, "INTERVAL_S", 0.01)
    go_on = threading.Event()

    def work():
        current_run().set_progress(1, 3, "first\n\0" + "ü" * 200)
        go_on.wait(PATIENCE_S)
        current_run().set_progress(3, 3)

    async def durable(ctx: Context):
        current_run().set_progress(0)
        await ctx.step(work)
        await ctx.sleep(0.001)
        await ctx.step(print)

    function = app.function(work if kind == "job" else durable)
    node.serve(app)
    run = await client.start(function)
    first = Progress(1, 3, "first\n\0" + "ü" * 96)
    assert (await seen(run, lambda it: it.progress == first)).status.state == "running"
    go_on.set()
    await run.result(PATIENCE_S)
    details = await run.details()
    assert (str(details.progress), details.notes) == ("3 of 3", ())


async def test_progress_in_a_loop_makes_few_writes(node, client, app, monkeypatch):
    monkeypatch.setattr(progress_writer, "INTERVAL_S", 3600)

    @app.function
    async def job():
        for done in range(1001):
            current_run().set_progress(done)
            await asyncio.sleep(0)

    node.serve(app)
    run = await client.start(job)
    await run.result(PATIENCE_S)
    changes, details = (await run._read_whole()).position.change, await run.details()
    assert (changes < 5, str(details.progress)) == (True, "1,000")


async def test_progress_does_not_end_the_job_of_a_paused_run(node, client, app, monkeypatch):
    monkeypatch.setattr(progress_writer, "INTERVAL_S", 0)

    @app.function
    async def job():
        run = current_run()
        await client.runs.get(run.id).pause()
        run.set_progress(1)
        await until(lambda: (it := run._scope.progress._writing) and it.done())
        return (await client.runs.get(run.id).status()).state

    node.serve(app)
    assert await client.call(job, timeout=PATIENCE_S) == "running"


@pytest.mark.parametrize("wrong", [("1",), (float("nan"),), (1, -1), (1, 2, 3), (2**63,)])
async def test_wrong_progress_is_refused(app, wrong):
    job = app.function(name="job")(lambda: current_run().set_progress(*wrong))
    assert re.match(r"ValidationError: \w+ .*: expected a", (await record(job)).error)
