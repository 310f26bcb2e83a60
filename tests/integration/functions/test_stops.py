"""With edition 2: undos after a cancel or a timeout, priorities of children, continuing as new."""

import asyncio
from contextlib import AsyncExitStack

import pytest

import flo.testing
from cluster.partition.outbox_relay import OutboxRelay
from cluster.testing import ClockedNode
from flo import Context, KVIncrOptions, RunFailedError, ValidationError
from flo.functions import blocking
from flo.wire.routing import partition_of_slot
from tests.integration.functions.hotel import Hotel
from tests.integration.functions.kit import PATIENCE_S, error_of, in_state, seen
from tests.integration.kit import eventually
from tests.support.builds import interpreted_only
from tests.support.deploys import serve_ready
from tests.support.editions import both_editions
from tests.support.waiting import until


async def end_of(run):
    with pytest.raises(RunFailedError) as raised:
        await run.result(PATIENCE_S)
    return (await run.status()).state, raised.value.error


@pytest.fixture
def hotel():
    hotel = Hotel()
    yield hotel
    hotel.may_answer.set()


async def test_each_kind_of_stop_runs_the_undos(node, client, app, hotel):
    plain = app.function(name="plain")(hotel.trip)
    late = app.function(name="late", deadline="30m")(hotel.trip)
    opted_out = app.function(name="opted_out", compensate_on_cancel=False)(hotel.trip)

    @app.function
    async def group(ctx: Context) -> None:
        await ctx.map(plain, ["sibling", "sold out"])

    node.serve(app)
    starts = ((plain, "cancel"), (late, "deadline"), (opted_out, "kept"), (group, None))
    runs = [await client.start(*each) for each in starts]
    await node.clock.advance(0)
    await runs[0].cancel("no need")
    await runs[2].cancel()
    await node.clock.advance("1h")
    assert await end_of(runs[0]) == ("cancelled", "no need")
    assert [(await end_of(run))[0] for run in runs[1:]] == ["timed_out", "cancelled", "failed"]
    assert sorted(hotel.log) == ["-cancel", "-deadline", "-sibling"]


@pytest.mark.parametrize("form", ["helper", "def", "gather"])
async def test_a_step_that_runs_at_the_cancel_is_undone(node, client, app, hotel, form):
    async def book(ctx, room):
        ctx.compensate(hotel.unbook, await ctx.step(hotel.book, room))

    async def only_book(ctx, room):
        return await ctx.step(hotel.book, room)

    async def with_helper(ctx: Context) -> None:
        await book(ctx, "a")

    async def with_gather(ctx: Context) -> None:
        ctx.compensate(hotel.unbook, *await asyncio.gather(only_book(ctx, "a")))

    def with_def(ctx: blocking.Context) -> None:
        ctx.compensate(hotel.unbook, ctx.step(hotel.book, "a"))

    trip = app.function({"helper": with_helper, "def": with_def, "gather": with_gather}[form])
    node.serve(app)
    run = await client.start(trip)
    await until(lambda: hotel.log)
    assert await run.cancel()
    hotel.may_answer.set()
    assert (await end_of(run))[0] == "cancelled"
    assert hotel.log == ["+a", "-a"]


async def test_no_step_begins_after_a_long_one_that_ran_at_the_cancel(node, client, app, hotel):
    @app.function
    async def trip(ctx: Context) -> None:
        for room in "ab":
            ctx.compensate(hotel.unbook, await ctx.step(hotel.book, room))

    node.serve(app)
    run = await client.start(trip)
    await until(lambda: hotel.log)
    await run.cancel()
    asyncio.get_running_loop().call_later(0.1, hotel.may_answer.set)
    await end_of(run)
    assert hotel.log == ["+a", "-a"]


async def test_a_saga_that_cannot_sleep_hears_of_its_deadline(node, client, app, hotel):
    @app.function(deadline="5s")
    async def trip(ctx: Context) -> None:
        ctx.compensate(hotel.unbook, "a")
        await asyncio.Event().wait()

    node.serve(app)
    run = await client.start(trip)
    await seen(run, lambda details: details.steps)
    node.clock._ahead_ms += 5000
    assert (await end_of(run))[0] == "timed_out"
    details = await run.details()
    assert (hotel.log, [note.kind for note in details.notes]) == (["-a"], ["failed"])


async def test_a_result_that_no_replay_has_seen_is_undone(node, client, app, hotel):
    book = app.function(hotel.book)

    @app.function
    async def trip(ctx: Context) -> None:
        ctx.compensate(hotel.unbook, await ctx.call(book, "a"))

    node.serve(app)
    run = await client.start(trip)
    await in_state(run, "waiting")
    await run.pause()
    hotel.may_answer.set()
    await seen(run, lambda details: details.steps[0].status == "done")
    await run.cancel()
    assert (await end_of(run))[0] == "cancelled"
    assert hotel.log == ["+a", "-a"]


@interpreted_only("it patches the outbox relay")
async def test_a_child_that_completes_during_the_cancel_is_undone(
    node, client, app, hotel, monkeypatch
):
    def home_of(name):
        gateway = client.runs._gateway
        return partition_of_slot(gateway.home(name.encode()), gateway.partition_count)

    @app.function
    async def trip(ctx: Context) -> None:
        ctx.compensate(hotel.unbook, await ctx.call(book, "a"))

    await client.kv.get("connected")
    elsewhere = next(name for name in "abcdefgh" if home_of(name) != home_of("trip"))
    book = app.function(name=elsewhere)(hotel.book)
    node.serve(app)
    run = await client.start(trip)
    child = client.runs.get((await in_state(run, "waiting")).steps[0].child)
    await until(lambda: hotel.log)
    with monkeypatch.context() as patch:
        patch.setattr(OutboxRelay, "_deliver", lambda _relay, _route: None)
        await run.cancel()
        hotel.may_answer.set()
        assert await child.result(PATIENCE_S) == "a"
    assert (await end_of(run))[0] == "cancelled"
    assert hotel.log == ["+a", "-a"]


async def test_a_run_without_undos_ends_at_once(node, client, app, hotel):
    @app.function
    async def busy(ctx: Context) -> None:
        await ctx.step(hotel.book, "a")

    @app.function
    async def not_yet(ctx: Context) -> None:
        await ctx.step(hotel.unbook, "b")
        await ctx.receive("go")
        ctx.compensate(hotel.unbook, "b")

    node.serve(app)
    runs = [await client.start(busy), await client.start(not_yet)]
    await until(lambda: "+a" in hotel.log)
    await in_state(runs[1], "waiting")
    for run in runs:
        await run.cancel()
        assert (await run.status()).state == "cancelled"


async def test_a_forced_cancel_ends_a_rollback_that_is_stuck(node, client, app, hotel):
    @app.function
    async def trip(ctx: Context) -> None:
        ctx.compensate(hotel.book, "a")
        await ctx.receive("paid")

    node.serve(app)
    run = await client.start(trip)
    await in_state(run, "waiting")
    await run.cancel()
    await until(lambda: hotel.log)
    assert not await run.cancel()
    assert (await run.status()).rollback == "running"
    await run.cancel("give up", force=True)
    assert (await run.status()).rollback == "unfinished"
    assert await end_of(run) == ("cancelled", "give up")


def test_a_test_without_a_node_undoes_the_siblings_of_a_failed_call(app, hotel):
    trip = app.function(hotel.trip)

    @app.function
    async def group(ctx: Context) -> None:
        await ctx.map(trip, ["a", "sold out"])

    assert flo.testing.record(group).status == "failed"
    assert hotel.log == ["-a"]


@pytest.mark.parametrize(("inherits", "usual"), [(True, 200), (False, 10)])
async def test_children_inherit_the_priority_unless_one_is_given(
    node, client, app, inherits, usual
):
    @app.function
    async def child(how: str) -> None: ...

    @app.function(inherit_priority=inherits)
    async def parent(ctx: Context) -> None:
        await ctx.start(child, "start")
        ctx.outbox.start(child, "outbox")
        await ctx.start(child, "given start", priority=10)
        await ctx.call(child, "call")
        await ctx.call(child, "given call", priority=3)
        await ctx.map(child, ["map"])

    node.serve(app)
    await (await client.start(parent, priority=200)).result(PATIENCE_S)
    found = [await client.runs.get(each.id).details() for each in await client.runs.list(child)]
    assert {each.input.decode().strip('"'): each.status.priority for each in found} == {
        **dict.fromkeys(("start", "outbox", "call", "map"), usual),
        "given start": 10,
        "given call": 3,
    }


async def count(ctx: Context, numbers: list[int]) -> list[int]:
    if len(numbers) == 2:
        ctx.continue_as_new([*numbers, 0])
    number = await ctx.receive("add", int)
    if not number:
        return numbers
    ctx.continue_as_new([*numbers, number])


def blocking_count(ctx: blocking.Context, numbers: list[int]) -> list[int]:
    if len(numbers) == 2:
        ctx.continue_as_new([*numbers, 0])
    number = ctx.receive("add", int)
    return ctx.continue_as_new([*numbers, number]) if number else numbers


@pytest.mark.parametrize("code", [count, blocking_count])
@both_editions
async def test_a_run_that_continues_keeps_id_key_and_unread_messages(node, client, app, code):
    function = app.function(code)
    messages = [("add", number) for number in (1, 2, 3, 4, 0)]
    run = await client.start(function, [], key="k")
    for message in messages:
        await run.send(*message)
    node.serve(app)
    assert await run.result(PATIENCE_S) == [1, 2, 0, 3, 4]
    assert len((await run.details()).steps) == 1
    assert (await client.start(function, [], key="k")).existed
    assert await flo.testing.run(function, [], messages=messages) == [1, 2, 0, 3, 4]


async def test_a_message_that_another_branch_has_not_read_is_kept(node, client, app):
    @app.function
    async def both(ctx: Context, is_again: bool) -> str:
        if is_again:
            return await ctx.receive("b", str)
        other = asyncio.create_task(ctx.receive("b", str))
        await ctx.receive("a")
        assert not other.done()
        ctx.continue_as_new(True)

    node.serve(app)
    run = await client.start(both, False)
    await in_state(run, "waiting")
    await run.pause()
    await run.send("a")
    await run.send("b", "kept")
    await run.resume()
    assert await run.result(PATIENCE_S) == "kept"


@pytest.mark.parametrize("is_shared", [True, False])
@pytest.mark.parametrize("has_ended", [True, False])
async def test_the_next_round_calls_a_child_with_the_same_key(client, app, is_shared, has_ended):
    @app.function
    async def child() -> str:
        return "done"

    @app.function
    async def rounds(ctx: Context, is_again: bool) -> str:
        calling = asyncio.ensure_future(ctx.call(child, key="k"))
        if is_again:
            return await calling
        await asyncio.sleep(0)
        await ctx.receive("go")
        ctx.continue_as_new(True)

    if is_shared:
        await client.start(child, key="k")
    run = await client.start(rounds, False)
    await serve_ready(client, rounds)
    await run.send("go")
    if has_ended:
        await eventually("the child has run", lambda: serve_ready(client, child))
    for _ in range(2):
        await serve_ready(client, rounds)

    async def has_run_ended():
        await serve_ready(client, child)
        await serve_ready(client, rounds)
        return (await run.status()).ended

    await eventually("the run has ended", has_run_ended)
    if is_shared or has_ended:
        assert await run.result() == "done"
    else:
        assert "no parent run is waiting" in await error_of(run)


async def test_new_code_that_continues_before_a_stored_step_blocks_the_run(node, client, app):
    log, edits = [], []

    @app.function
    async def rounds(ctx: Context) -> None:
        if edits:
            ctx.continue_as_new()
        await ctx.step(log.append, "charge")
        await ctx.receive("go")

    node.serve(app)
    run = await client.start(rounds)
    await in_state(run, "waiting")
    edits.append("deployed")
    await run.send("go")
    blocked = await seen(run, lambda details: details.status.blocked)
    assert "step:append" in blocked.status.blocked


async def test_a_retry_keeps_the_steps_of_a_run_that_had_nothing_to_undo(node, client, app, hotel):
    @app.function
    async def trip(ctx: Context) -> None:
        await ctx.step(hotel.book, "a")
        await ctx.receive("paid")
        ctx.compensate(hotel.unbook, "a")

    node.serve(app)
    run = await client.start(trip)
    await until(lambda: hotel.log)
    await run.cancel()
    hotel.may_answer.set()
    await end_of(run)
    await run.retry()
    await run.send("paid")
    await run.result(PATIENCE_S)
    assert hotel.log == ["+a"]


def test_a_test_of_an_endless_run_ends_with_an_error(app, monkeypatch):
    monkeypatch.setattr("flo.functions._runtime.testing.in_memory._CONTINUATIONS_MAX", 5)
    numbers = set()

    @app.function
    async def endless(ctx: Context) -> None:
        numbers.add(ctx.random.random())
        ctx.continue_as_new()

    with pytest.raises(ValidationError, match="continued as new more than 5 times"):
        flo.testing.run(endless)
    assert len(numbers) == 6


async def test_an_undo_that_is_registered_after_a_cancel_has_its_write_before_it(node, client, app):
    stock = []

    async def restock(since: object) -> None:
        stock.append((await client.kv.incr("stock")).value)

    @app.function(timeout="1h")
    async def trip(ctx: Context) -> None:
        ctx.compensate(abs, 0)
        await ctx.sleep("10m")
        ctx.outbox.kv.incr("stock", KVIncrOptions(delta=-1))
        ctx.compensate(restock, ctx.now())
        ctx.outbox.kv.incr("mails")
        await ctx.receive("shipped")

    run = await client.start(trip)
    await serve_ready(client, trip)
    await node.clock.advance("11m")
    await in_state(run, "ready")
    await run.cancel()
    while await serve_ready(client, trip):
        pass
    assert ((await run.status()).state, stock) == ("cancelled", [0])
    assert await client.kv.get("mails") is None


async def test_a_retry_from_a_step_keeps_the_earlier_ones_if_nothing_was_undone(client, app):
    log = []

    @app.function
    async def trip(ctx: Context) -> None:
        await ctx.step(log.append, "charge")
        await ctx.call(trip, delay="1h")
        ctx.compensate(log.append, "unbook")

    run = await client.start(trip)
    await serve_ready(client, trip)
    await run.cancel()
    await serve_ready(client, trip)
    await run.retry(from_step=1)
    await serve_ready(client, trip)
    assert ((await run.status()).state, log) == ("waiting", ["charge"])


@pytest.mark.parametrize("imported_into", [0, 1, 4], ids="{} partitions".format)
async def test_another_run_does_not_get_a_keyed_child_that_was_undone(
    node, client, app, monkeypatch, imported_into
):
    log = []

    @app.function
    async def pay() -> None:
        log.append("charge")

    @app.function
    async def order(ctx: Context, ships: bool) -> None:
        await ctx.options(undo=lambda *_: log.append("refund")).call(pay, key="order-7")
        if not ships:
            raise flo.NonRetryableError("sold out")

    node.serve(app)
    await end_of(await client.start(order, False))
    async with AsyncExitStack() as stack:
        if imported_into:
            objects = [each async for each in client.export()]
            monkeypatch.setattr("cluster.testing._PARTITIONS", imported_into)
            other = await stack.enter_async_context(ClockedNode())
            client = other.client()
            assert not (await client.import_objects(objects, source="test")).problems
            other.serve(app)
        for _ in range(2):
            await (await client.start(order, True)).result(PATIENCE_S)
    assert log == ["charge", "refund", "charge"]
