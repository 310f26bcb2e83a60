"""What code knows about its run on a real worker, and the worker's lifespan."""

import asyncio
from contextlib import asynccontextmanager
from datetime import timedelta

import pytest

from flo import App, current_run
from tests.integration.functions.kit import PATIENCE_S


async def test_a_lifespan_surrounds_all_runs_of_a_worker(client):
    order, begun, go_on = [], asyncio.Event(), asyncio.Event()

    @asynccontextmanager
    async def lifespan():
        order.append("open")
        yield "pool"
        order.append("close")

    app = App(lifespan=lifespan)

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

    app = App(lifespan=lifespan)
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
