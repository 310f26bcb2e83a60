"""With `early_events`, a wait sees the events since its run was created, each once."""

import asyncio

import pytest

import flo.sync
import flo.testing
from flo import App, Context
from flo.functions._store import event_index
from flo.functions._store.event_index import EventIndex
from flo.functions._store.events import EventLog
from flo.wire.messages.engine_terms import EventWait
from flo.wire.messages.stream import StreamAppend, StreamItem, StreamTrim
from tests.integration.functions.kit import PATIENCE_S, in_state, seen


async def emit(client, name, *values):
    return [await client.emit(name, each) for each in values]


async def waits_in(run, count):
    def has_waits(details):
        is_asleep = details.status.state == "waiting"
        return is_asleep and sum(each.kind == "event" for each in details.steps) >= count

    await seen(run, has_waits)


async def test_a_run_sees_the_events_behind_its_trigger_in_their_order(node, client, app):
    @app.function(on="tick")
    async def count(ctx: Context, first: int) -> list:
        heard = [await ctx.wait_for("tick", int, timeout=0, default=None)]
        await ctx.sleep("1ms")
        both = [ctx.wait_for("tick", int, timeout=0, default=None) for _ in range(2)]
        return heard + await asyncio.gather(*both)

    await client.emit("tick", 0)
    await client.new_worker(app).announce()
    ticks = await emit(client, "tick", 1, 2, 3, 4)
    node.serve(app)
    results = [await client.runs.get(each.runs["count"]).result(PATIENCE_S) for each in ticks]
    assert results == [[2, 3, 4], [3, 4, None], [4, None, None], [None, None, None]]


async def test_a_started_run_sees_what_matches_and_came_after_its_start(node, client, app):
    @app.function
    def pay(ctx: flo.sync.Context) -> list:
        matches = ({"order.id": 7}, {"order.id": 7}, None, {"@event.key": "k"}, {"order.id": "7"})
        heard = [ctx.wait_for("paid", match=each, timeout=0, default={}) for each in matches]
        return [each.get("n") for each in heard]

    await client.emit("paid", {"order": {"id": 7}, "n": 0})
    await node.clock.advance("1s")
    run = await client.start(pay)
    await client.emit("unpaid", {"order": {"id": 7}, "n": -1})
    await client.runs._gateway.write(
        StreamAppend(b"default", b"@events", (StreamItem(b"paid"),)),
        client.runs._gateway.home(b"@events"),
    )
    await emit(
        client, "paid", *[{"order": {"id": it}, "n": n} for n, it in enumerate((7, 8, 7), 1)]
    )
    await client.emit("paid", {"n": 4}, key="k")
    node.serve(app)
    assert await run.result(PATIENCE_S) == [1, 3, 2, 4, None]


async def test_open_waits_share_out_the_events_and_keep_their_timeout(node, client, app):
    @app.function
    async def three(ctx: Context) -> list:
        waits = [ctx.wait_for("go", int, timeout="1h", default=0) for _ in range(3)]
        return sorted(await asyncio.gather(*waits))

    node.serve(app)
    run = await client.start(three)
    await waits_in(run, 3)
    await node.clock.advance("40m")
    await client.emit("go", 1)
    await waits_in(run, 5)
    await client.emit("go", 2)
    await waits_in(run, 6)
    await node.clock.advance("21m")
    assert await run.result(PATIENCE_S) == [0, 1, 2]


async def test_a_wait_that_loses_a_race_leaves_its_event(node, client, app):
    @app.function
    async def race(ctx: Context) -> list:
        winner = await ctx.first(ctx.wait_for("a"), ctx.wait_for("b"))
        return [winner, await ctx.wait_for("b"), await ctx.wait_for("a", timeout=0, default=None)]

    run = await client.start(race)
    await client.emit("a", 1)
    await client.emit("b", 2)
    node.serve(app)
    assert await run.result(PATIENCE_S) == [1, 2, None]


@pytest.mark.parametrize("hears_second", [False, True])
async def test_an_event_just_before_the_wait_is_stored_comes_first(
    node, client, app, monkeypatch, hears_second
):
    @app.function
    async def two(ctx: Context) -> list:
        heard = [await ctx.wait_for("go"), await ctx.wait_for("go")]
        await ctx.sleep("1ms")
        return heard

    run = await client.start(two)
    await client.runs._gateway.events.follow(client.runs._gateway.home(b"two"))
    calls, end = [], EventLog.end

    async def end_among_emits(log):
        calls.append(log)
        if len(calls) == 2:  # For the report of the first wait, which is deaf to this event.
            await client.emit("go", 1)
        if len(calls) == 3 and hears_second:
            await client.emit("go", 2)
            await seen(run, lambda details: details.steps[-1].status == "done")
        return await end(log)

    monkeypatch.setattr(EventLog, "end", end_among_emits)
    node.serve(app)
    if not hears_second:
        await waits_in(run, 3)
        await client.emit("go", 2)
    assert await run.result(PATIENCE_S) == [1, 2]


@pytest.mark.parametrize(("before", "result"), [(False, [1, 1, 2]), (True, [1, 2, 3])])
async def test_stored_waits_keep_their_rule_when_the_option_changes(node, client, before, result):
    def app_with(early_events):
        app = App(edition=2)

        @app.function(name="f", early_events=early_events)
        async def f(ctx: Context) -> list:
            both = sorted(await asyncio.gather(ctx.wait_for("go"), ctx.wait_for("go")))
            await ctx.receive("on")
            return [*both, await ctx.wait_for("go")]

        return app

    worker = node.serve(app_with(before))
    await worker.announce()
    run = await client.start("f")
    await waits_in(run, 2)
    await emit(client, "go", 1, 2, 3)
    await seen(run, lambda details: details.steps[-1].name == "on")
    await in_state(run, "waiting")
    await worker.close()
    node.serve(app_with(not before))
    await run.send("on", None)
    assert await run.result(PATIENCE_S) == result


async def test_a_run_that_continues_as_new_does_not_get_its_events_again(node, client, app):
    @app.function(on="begin")
    async def again(ctx: Context, heard: list) -> list:
        heard = [*heard, await ctx.wait_for("go", timeout=0, default=None)]
        if len(heard) == 1:
            await ctx.sleep("2ms")
            await ctx.continue_as_new(heard)
        return heard

    await client.new_worker(app).announce()
    run = client.runs.get((await client.emit("begin", [])).runs["again"])
    await client.emit("go", 1)
    node.serve(app)
    assert await run.result(PATIENCE_S) == [1, None]


@pytest.mark.parametrize("room", [4, 1000])
async def test_the_index_finds_what_the_log_has(client, monkeypatch, room):
    monkeypatch.setattr(event_index, "INDEXED_MAX", room)
    monkeypatch.setattr(event_index, "READ_LIMIT_MAX", 3)
    gateway, positions = client.runs._gateway, []
    for number in range(12):
        positions.append(await gateway.events.end())
        await client.emit("e", {"key": number % 3, "n": number})
    index, end = EventIndex(gateway), await gateway.events.end()

    async def first(start, key):
        listen = EventWait(positions[start], b"key", b"%d" % key)
        event = await index.first("e", listen, end, lambda *_: False)
        return event and int(event.data.rpartition(b":")[2][:-1])

    for start in (6, 11, 0, 9, 2, 7):
        for key in range(4):
            wanted = next((n for n in range(start, 12) if n % 3 == key), None)
            assert await first(start, key) == wanted
    if room > 12:
        with monkeypatch.context() as patch:
            patch.setattr(index, "_read", None)
            assert await first(0, 3) is None, "it reads no part of the log twice"
    await gateway.write(StreamTrim(b"default", b"@events", max_len=5), gateway.home(b"@events"))
    assert await first(0, 0) == 9


def test_flo_testing_gives_each_event_to_one_wait(app):
    @app.function
    async def both(ctx: Context) -> list:
        return await asyncio.gather(ctx.wait_for("go"), ctx.wait_for("go"))

    assert flo.testing.run(both, events=[("go", 1), ("go", 2)]) == [1, 2]
