"""Finding runs by a filter, and retrying or cancelling all that match."""

import asyncio
import time
from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest

from flo import App, BulkResult, Context, NotFoundError, RequestTimeoutError, ValidationError
from flo.functions._search import bulk
from flo.wire.messages.run_ids import derived_id, time_of_id
from tests.integration.functions.hotel import Hotel
from tests.integration.functions.kit import error_of, in_state, seen


@pytest.fixture
def _small_pages(monkeypatch):
    monkeypatch.setattr(bulk, "PAGE_RUNS", 3)


@pytest.fixture
def calls():
    return Counter()


@pytest.fixture
def failing(app, calls):
    @app.function(attempts=1)
    async def charge(number: int) -> None:
        calls[number] += 1
        raise ValueError(f"card {number} was declined")

    return charge


async def failed_runs(node, client, app, failing, count):
    node.serve(app)
    runs = [await client.start(failing, number) for number in range(count)]
    await asyncio.gather(*map(error_of, runs))
    return runs


def ids(found):
    return [each.id for each in found]


async def test_a_run_is_found_by_its_key_with_error_and_traceback(node, client, app, failing):
    await client.action.register("other")
    node.serve(app)
    other = await client.start("other", key="order-7")
    run = await client.start(failing, 7, key="order-7")
    await error_of(run)
    assert set(ids(await client.runs.list(key="order-7"))) == {run.id, other.id}
    assert await client.runs.list(key="order-8") == []
    assert await client.runs.list(key="order-7", labels={"gpu": True}) == []
    (listed,) = await client.runs.list(failing)
    assert (listed.key, listed.error) == ("order-7", "ValueError: card 7 was declined")
    assert await client.runs.list(failing, key="order-7") == [listed]
    assert await client.runs.list(key="order-7", states=["failed"]) == [listed]
    status = await run.status()
    assert (status.key, status.error) == (listed.key, listed.error)
    assert "in charge" in status.traceback
    assert status == (await run.details()).status
    assert (await other.status()).key == "order-7"
    with pytest.raises(NotFoundError):
        await client.runs.list("missing", key="order-7")


async def test_since_is_inclusive_and_until_is_not(node, client):
    await client.action.register("a")
    for _ in range(3):
        await client.start("a")
        await node.clock.advance("1m")
    late, middle, early = await client.runs.list()
    assert await client.runs.list(since=middle.created_ms) == [late, middle]
    assert await client.runs.list(until=middle.created_ms) == [early]
    moment = datetime.fromtimestamp(middle.created_ms / 1000, UTC)
    assert await client.runs.list(since=moment, until=late.created_ms) == [middle]
    assert await client.runs.list(since=moment + timedelta(milliseconds=1)) == [late]


async def test_since_finds_a_continued_run_behind_older_ones(node, client, app):
    @app.function
    async def loop(ctx: Context) -> None:
        await ctx.receive("go")
        ctx.continue_as_new()

    node.serve(app)
    runs = [await client.start(loop) for _ in range(3)]
    await node.clock.advance("1m")
    since = (await runs[-1].status()).created_ms + 30_000
    await runs[0].send("go")
    await seen(runs[0], lambda it: it.status.created_ms >= since)
    assert ids(await client.runs.list(since=since, limit=1)) == [runs[0].id]


@pytest.mark.parametrize("verb", ["retry", "cancel"])
async def test_a_missing_or_wrong_filter_changes_nothing(client, verb):
    await client.action.register("a")
    run = await client.start("a")
    wrong = [
        ({}, "no filter"),
        ({"function": None, "states": [], "key": None, "labels": {}}, "no filter"),
        ({"function": ""}, "0 bytes"),
        ({"key": ""}, "empty"),
        ({"since": int(time.time())}, "not seconds"),
        ({"since": time.time()}, "expected a datetime"),
        ({"states": ["completed"]}, "pass states among"),
        ({"function": "a", "dry_run": None}, "True or False"),
        ({"function": "a", "on_progress": True}, "expected a function"),
    ]
    for arguments, message in wrong:
        with pytest.raises(ValidationError, match=message):
            await getattr(client.runs, verb)(**arguments)
    assert (await run.status()).state == "ready"


@pytest.mark.usefixtures("_small_pages")
async def test_a_run_that_fails_again_is_retried_once(
    node, client, app, failing, calls, monkeypatch
):
    runs = await failed_runs(node, client, app, failing, 8)
    assert await client.runs.retry(failing, dry_run=True) == BulkResult(8, 0, 0)
    read_page, progress = bulk.read_page, []

    async def after_all_have_failed(*arguments, **options):
        await asyncio.gather(*map(error_of, runs))
        return await read_page(*arguments, **options)

    monkeypatch.setattr(bulk, "read_page", after_all_have_failed)
    done = await client.runs.retry(states=["failed"], on_progress=progress.append)
    assert done == BulkResult(8, 8, 0)
    assert [each.changed for each in progress] == [3, 6, 8]
    await asyncio.gather(*map(error_of, runs))
    assert calls == dict.fromkeys(range(8), 2)


@pytest.mark.parametrize("has_arrived", [True, False])
async def test_an_order_with_an_unknown_outcome_counts_once(
    node, client, app, failing, calls, monkeypatch, has_arrived
):
    (run,) = await failed_runs(node, client, app, failing, 1)
    gateway = client.runs._gateway

    async def unanswered(body, slot):
        monkeypatch.undo()
        if has_arrived:
            await gateway.write(body, slot)
            await error_of(run)
        raise RequestTimeoutError("no answer")

    monkeypatch.setattr(gateway, "write", unanswered)
    assert await client.runs.retry(failing) == BulkResult(1, 1, 0)
    await error_of(run)
    assert calls == {0: 2}


@pytest.mark.usefixtures("_small_pages")
async def test_an_interrupted_cancel_is_repeated(client):
    await client.action.register("a")
    for _ in range(8):
        await client.start("a")
    task = asyncio.create_task(client.runs.cancel("a", on_progress=lambda _: task.cancel()))
    with pytest.raises(asyncio.CancelledError):
        await task
    assert await client.runs.cancel("a") == BulkResult(5, 5, 0)
    assert len(await client.runs.list(states=["cancelled"])) == 8


async def test_a_called_run_is_left_to_its_caller(node, client, app, failing, calls):
    @app.function(attempts=1)
    async def order(ctx: Context) -> None:
        await ctx.start(failing, 1)
        await ctx.call(failing, 2)

    node.serve(app)
    run = await client.start(order)
    await error_of(run)
    await node.clock.advance(0)
    assert await client.runs.retry(states=["failed"], dry_run=True) == BulkResult(3, 0, 1)
    assert await client.runs.retry(states=["failed"]) == BulkResult(3, 2, 1)
    await error_of(run)
    await node.clock.advance(0)
    assert calls == {1: 2, 2: 2}
    assert await client.runs.retry(failing, dry_run=True) == BulkResult(3, 0, 0)


async def test_a_called_run_that_has_continued_for_days_is_left_to_its_caller(node, client, app):
    @app.function(attempts=1)
    async def poll(ctx: Context, is_last: bool) -> None:
        assert not is_last
        await ctx.sleep("2d")
        ctx.continue_as_new(True)

    @app.function(attempts=1)
    async def order(ctx: Context) -> None:
        await ctx.call(poll, False)

    node.serve(app)
    run = await client.start(order)
    await node.clock.advance("49h")
    await error_of(run)
    assert await client.runs.retry(states=["failed"], dry_run=True) == BulkResult(2, 0, 1)


@pytest.mark.parametrize("is_past", [True, False])
async def test_a_called_run_with_a_key_is_retried(node, client, app, failing, is_past):
    """The id of such a run is a hash, whose bytes may look like any time."""

    @app.function(attempts=1)
    async def order(ctx: Context, key: str) -> None:
        await ctx.call(failing, 1, key=key)

    def looks_past(key):
        run = derived_id(0, client.runs._gateway.namespace, failing.name.encode(), key.encode())
        return time_of_id(run) < time.time() * 1000

    key = next(each for each in map(str, range(10_000)) if looks_past(each) == is_past)
    node.serve(app)
    await error_of(await client.start(order, key))
    assert await client.runs.retry(states=["failed"], dry_run=True) == BulkResult(2, 0, 0)


async def test_a_repeated_cancel_lets_compensations_finish(node, client):
    app, hotel = App(edition=2), Hotel()
    trip = app.function(name="trip")(hotel.trip)

    @app.function
    async def group(ctx: Context) -> None:
        await ctx.call(trip, "child")

    worker = client.new_worker(app)
    working = asyncio.create_task(worker.start())
    (call,) = (await in_state(await client.start(group), "waiting")).steps
    trips = [client.runs.get(call.child), await client.start(trip, "alone")]
    for each in trips:
        await in_state(each, "waiting")
    worker.stop()
    await working
    await client.runs.cancel(states=["waiting", "ready"])
    assert await client.runs.cancel(trip) == BulkResult(2, 0, 2)
    node.serve(app)
    await asyncio.gather(*map(error_of, trips))
    assert sorted(hotel.log) == ["-alone", "-child"]


async def test_a_filter_by_state_spares_schedules(node, client, app):
    @app.function(every="1h")
    async def report() -> None:
        pass

    node.serve(app)
    await node.clock.advance(0)
    unfinished = ["ready", "running", "waiting", "delayed"]
    assert [each.function for each in await client.runs.list(states=unfinished)] == [
        "@schedule/report"
    ]
    assert await client.runs.cancel(states=unfinished) == BulkResult(0, 0, 0)
