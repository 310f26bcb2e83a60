"""`on_failure`: one run of the handler for each failure, whoever has ended the run."""

import asyncio

import pytest

from flo import App, Context, Failure, ValidationError
from flo.functions._runtime.task import failure_handlers
from flo.functions._runtime.task.failure_handlers import _FailedRunScan
from flo.testing import record
from flo.wire.messages.run import RunTaskPoll, ServedFunction
from tests.integration.functions.kit import PATIENCE_S, error_of


@pytest.fixture
def heard():
    return asyncio.Queue()


@pytest.fixture
def alert(heard):
    async def alert(failure):
        heard.put_nowait(failure)

    return alert


def next_of(heard):
    return asyncio.wait_for(heard.get(), PATIENCE_S)


def search_of(client, function):
    gateway = client.runs._gateway
    return _FailedRunScan(gateway, function, gateway.partitions_of(function)[0])


async def handler_runs(client):
    found = {each.name: each for each in await client.runs.functions()}
    return sum(found["job.on_failure"].counts.values()) if "job.on_failure" in found else 0


async def test_each_final_failure_has_one_handler_run(node, client, app, alert, heard):
    @app.function(attempts=2, backoff=0.001, on_failure=alert, keep="1h", keep_failed="30d")
    async def job(order: dict[str, int]):
        raise OSError("no bank")

    await search_of(client, job).look()
    node.serve(app)
    node.serve(app)
    run = await client.start(job, {"id": 7})
    assert await next_of(heard) == Failure(run.id, "job", "failed", "OSError: no bank", {"id": 7})
    await node.clock.advance("20d")  # Longer than a handler's run is kept by itself.
    await search_of(client, job).look()
    assert (await handler_runs(client), heard.qsize()) == (1, 0)
    await run.retry()
    assert (await next_of(heard)).run_id == run.id
    assert await handler_runs(client) == 2


@pytest.mark.parametrize("end", ["deadline", "lost lease"])
async def test_an_end_that_no_worker_reports_is_found(node, client, app, alert, heard, end):
    options = {"deadline": "1m"} if end == "deadline" else {"attempts": 1}
    job = app.function(name="job", on_failure=alert, **options)(lambda: None)
    search, gateway = search_of(client, job), client.runs._gateway
    await search.look()
    run, cancelled = await client.start(job), await client.start(job)
    await cancelled.cancel()
    if end == "lost lease":
        home = gateway.home(b"job")
        await gateway.ask(
            RunTaskPoll(gateway.namespace, home, (ServedFunction(b"job"),), b"doomed"), home
        )
    await node.clock.jump("2m")
    error = await error_of(run)
    node.serve(app)
    assert await next_of(heard) == Failure(run.id, "job", "timed_out", error)
    await node.clock.advance("10m")
    await search.look()
    assert (await handler_runs(client), heard.qsize()) == (1, 0)


async def test_a_search_finds_what_a_worker_without_the_handler_has_failed(
    node, client, app, alert, monkeypatch
):
    monkeypatch.setattr(failure_handlers, "ITEMS_MAX", 2)
    old = App(edition=2)
    old.function(name="job", attempts=1, spread=False)(lambda: 1 / 0)
    job = app.function(name="job", attempts=1, on_failure=alert)(lambda: 1 / 0)
    node.serve(old)
    await error_of(await client.start(job))  # From before the handler, so it gets none.
    await node.clock.advance("1s")
    search = search_of(client, job)
    for count in (0, 5, 1):
        for _ in range(count):
            await error_of(await client.start(job))
        await node.clock.advance("10m")
        await search.look()
    assert await handler_runs(client) == 6


async def test_the_search_covers_the_first_task_of_the_first_worker(
    node, client, app, alert, monkeypatch
):
    """That task may kill the worker before it has searched."""
    monkeypatch.setattr(_FailedRunScan, "keep", lambda _: asyncio.Event().wait())
    begun = asyncio.Event()

    @app.function(deadline="1m", on_failure=alert)
    async def job():
        begun.set()
        await asyncio.Event().wait()

    node.serve(app)
    run = await client.start(job)
    await asyncio.wait_for(begun.wait(), PATIENCE_S)
    await node.clock.jump("2m")
    await error_of(run)
    await search_of(client, job).look()
    assert await handler_runs(client) == 1


async def test_a_durable_handler_follows_the_rollback_and_is_retried(node, client, app, heard):
    order = []

    @app.function(attempts=2, backoff=0.001)
    async def alert(ctx: Context, failure: Failure):
        await ctx.step(order.append, "alert")
        order.append("replay")
        if order.count("replay") == 1:
            raise OSError
        heard.put_nowait(failure)

    @app.function(attempts=1, on_failure=alert)
    async def job(ctx: Context, text: str):
        ctx.compensate(order.append, "undo")
        raise OSError

    node.serve(app)
    await client.start(job, "x" * (2**20 - 2))
    assert (await next_of(heard)).input is None
    assert order == ["undo", "alert", "replay", "replay"]


async def test_in_a_test_the_start_goes_to_the_outbox(app, alert, heard):
    posts = []
    await record(app.function(name="job", on_failure=alert)(lambda: 1 / 0), outbox=posts)
    assert ([each.function for each in posts], heard.qsize()) == ([b"job.on_failure"], 0)


@pytest.mark.parametrize("wrong", ["alert", lambda: None])
def test_a_handler_must_take_the_failure(app, wrong):
    with pytest.raises(ValidationError, match=r"expected a function that takes a flo\.Failure"):
        app.function(name="job", on_failure=wrong)(lambda: None)
    assert not app.functions
