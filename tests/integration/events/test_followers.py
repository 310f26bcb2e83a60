"""Followers that the test drives itself; the node's engine follows nothing here."""

import asyncio
import json
import random
from contextlib import suppress

import pytest

from cluster.engine import followers, followers_events
from cluster.engine.followers import follow
from cluster.engine.followers_events import EventTriggerConsumer
from cluster.engine.followers_streams import StreamTriggerConsumer
from flo import ConflictError, Context, NotFoundError, ValidationError
from flo.functions._store import system_keys as _system
from flo.functions._store.events import CURSOR
from flo.functions._store.followers import TriggerRegistryEntry, set_entry
from flo.functions._store.triggers import StreamTrigger, set_stream_trigger
from flo.wire.messages.engine_terms import EventWait, encode_listen
from flo.wire.messages.run import NewStep, RunTaskPoll, RunTaskReport, ServedFunction
from flo.wire.run_terms import NextRunAction, StepKind, StepStatus
from tests.integration.functions.kit import PATIENCE_S, in_state


@pytest.fixture(autouse=True)
def _no_other_follower(monkeypatch):
    monkeypatch.setattr(followers, "follow", lambda *_: asyncio.Event().wait())


@pytest.fixture
def gateway(client):
    return client.runs._gateway


@pytest.fixture
def home(gateway):
    """The partition of all functions whose names have the tag {t}."""
    return gateway.home(b"{t}") % gateway.partition_count


@pytest.fixture
async def following(node):
    """Starts `follow` for every partition, each time it is called."""
    tasks = []

    def gateway_of(namespace):
        return node.client(namespace.decode()).runs._gateway

    def start():
        for partition in range(4):
            work = follow(gateway_of, partition, lambda *_: asyncio.Event().wait())
            tasks.append(asyncio.create_task(work))

    yield start
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def drain(follower):
    while await follower.round():
        continue


async def open_waits(client, app, runs, each):
    """Runs in the home of {t} that wait many times for the event `go`."""
    gateway, function = client.runs._gateway, app.function(name="{t}waits")(lambda: None)
    slot = gateway.home(b"{t}")
    await gateway.events.follow(slot)
    listen = encode_listen(EventWait(await gateway.events.end()))
    steps = (NewStep(b"", b"go", StepKind.EVENT.value, StepStatus.OPEN.value, listen),) * each
    started = [await client.start(function) for _ in range(runs)]
    take = RunTaskPoll(b"default", slot, (ServedFunction(b"{t}waits"),), b"w")
    for _ in started:
        (task,) = (await gateway.write(take, slot)).tasks
        report = RunTaskReport(
            b"default", task.run, task.task, 1, b"w", NextRunAction.WAIT.value, steps=steps
        )
        await gateway.write(report, slot)
    return started


async def inputs(client, function):
    runs = reversed(await client.runs.list(function))
    return [(await client.runs.get(each.id).details()).input for each in runs]


async def test_a_follower_that_is_late_changes_nothing(node, client, gateway, home, app):
    app.function(name="{t}f", on="go", keep=1)(lambda: None)
    await node.serve(app).announce()
    late = EventTriggerConsumer(gateway, home)
    assert not await late.round()
    run = (await client.emit("go")).runs["{t}f"]
    await drain(EventTriggerConsumer(gateway, home))
    await client.runs.get(run).result(PATIENCE_S)
    await node.clock.advance(2)
    with pytest.raises(ConflictError):
        await late.round()
    assert await client.runs.list() == []


async def test_a_handle_waits_for_a_late_follower(node, client, gateway, home, app, monkeypatch):
    monkeypatch.setattr("flo.functions.run._ARRIVAL_PAUSES_S", ())
    app.function(name="{t}f", on="go")(lambda: 7)
    await node.serve(app).announce()
    run = client.runs.get((await client.emit("go")).runs["{t}f"])
    with pytest.raises(NotFoundError):
        await run.result(0)
    waiting = asyncio.create_task(run.result(PATIENCE_S))
    await node.clock.advance(0)
    await drain(EventTriggerConsumer(gateway, home))
    assert await waiting == 7


@pytest.mark.parametrize(("most", "size"), [(3, 1), (500, 400_000)])
async def test_a_large_record_is_worked_off_in_pieces(client, app, home, monkeypatch, most, size):
    monkeypatch.setattr(followers_events, "POSTS_MAX", most)
    gateway, posts = client.runs._gateway, []
    for number in range(5):
        app.function(name=f"{{t}}{number}", on="go")(lambda: None)
    await client.new_worker(app).announce()
    runs = await open_waits(client, app, 2, 4)
    first, _ = await client.emit("go", "a" * size), await client.emit("go", "b")
    write = gateway.write
    monkeypatch.setattr(gateway, "write", lambda b, at: posts.append(b.posts) or write(b, at))
    cursors = []
    # Each piece by a new follower, as if the engine died after each.
    while await EventTriggerConsumer(gateway, home).round():
        cursors.append((await _system.get(gateway, home, CURSOR)).value)
    assert cursors == sorted(cursors)
    assert len(posts) >= 6
    assert sum(map(len, posts)) == 8 + 5 + 5, "no post is made twice"
    assert len(await client.runs.list(states=["ready"])) == 2 + 5 + 5
    steps = [step for run in runs for step in (await run.details()).steps]
    assert [json.loads(step.output)["id"] for step in steps] == [first.id] * 8


@pytest.mark.parametrize("runs", [2, pytest.param(100, marks=pytest.mark.long)])
async def test_one_event_ends_thousands_of_waits(client, gateway, home, app, runs):
    await open_waits(client, app, runs, 1000)
    await client.emit("go")
    await drain(EventTriggerConsumer(gateway, home))
    assert [each.waits for each in await client.runs.list()] == [0] * runs


async def test_a_batch_ends_before_an_event_that_cancels_one_of_its_runs(client, home, app):
    app.function(name="{t}f", on="go", cancel_on={"stop": "id"})(lambda data: None)
    await client.new_worker(app).announce()
    for name, number in (("go", 1), ("go", 2), ("stop", 1), ("stop", 3), ("go", 3)):
        await client.emit(name, {"id": number})
    follower = EventTriggerConsumer(client.runs._gateway, home)
    assert [await follower.round() for _ in range(3)] == [True, True, False]
    assert [each.state for each in await client.runs.list()] == ["ready", "ready", "cancelled"]


async def test_more_names_than_one_request_takes(client, gateway, home, app):
    (run,) = await open_waits(client, app, 1, 1)
    await asyncio.gather(*(client.emit(f"other{number}") for number in range(70)))
    await client.emit("go")
    await drain(EventTriggerConsumer(gateway, home))
    assert (await run.status()).waits == 0


async def test_events_without_effect_cost_one_commit_at_the_end(client, gateway, home):
    await gateway.events.follow(home)
    follower = EventTriggerConsumer(gateway, home)
    await client.emit("nobody")
    await drain(follower)
    before = await _system.get(gateway, home, CURSOR)
    await client.emit("nobody")
    times = [each.id.timestamp_ms for each in (await client.stream.read("@events")).records]
    assert await follower.round()
    if times[1] - times[0] < followers_events._LAG_MS:
        assert await _system.get(gateway, home, CURSOR) == before
    await drain(follower)
    after = await _system.get(gateway, home, CURSOR)
    assert after.value.startswith(await gateway.events.end())
    assert not await follower.round(1)
    assert await _system.get(gateway, home, CURSOR) == after


async def test_two_followers_start_each_run_once_and_end_every_wait(node, client, app, following):
    begun, rng = [], random.Random(7)
    for name in "abc":

        def count(number: int, *, name=name) -> None:
            begun.append((name, number))

        app.function(name=name, on="go")(count)

    @app.function(spread=True)
    async def waits(ctx: Context, number: int) -> int:
        return (await ctx.wait_for("done", dict, match={"n": number % 5}))["n"]

    await node.serve(app).announce()
    following()
    following()

    async def one(number):
        await asyncio.sleep(rng.random() / 10)
        emitted = await client.emit("go", number)
        run = await client.start(waits, number)
        with suppress(AssertionError):  # The event of another task has ended it.
            await in_state(run, "waiting")
        await client.emit("done", {"n": number % 5})
        assert await run.result(PATIENCE_S) == number % 5
        for run_id in emitted.runs.values():
            await client.runs.get(run_id).result(PATIENCE_S)

    await asyncio.gather(*map(one, range(30)))
    assert sorted(begun) == [(name, number) for name in "abc" for number in range(30)]


async def test_a_trigger_begins_at_the_end_and_keeps_its_place(client, gateway, app):
    app.function(name="f")(lambda data: None)
    await client.new_worker(app).announce()
    await client.stream.append("s", b"old")
    await set_stream_trigger(gateway, b"f", StreamTrigger(b"s"))
    follower = StreamTriggerConsumer(gateway, b"f")
    await client.stream.append_batch("s", [b"1", b"\xff"])
    await set_stream_trigger(gateway, b"f", StreamTrigger(b"s"))
    await drain(follower)
    await set_stream_trigger(gateway, b"f", StreamTrigger(b"s", paused=True))
    await client.stream.append("s", b"3")
    with pytest.raises(ConflictError):
        await follower.round()
    await drain(StreamTriggerConsumer(gateway, b"f"))
    assert await inputs(client, "f") == [b"1", b"\xff"]
    await set_stream_trigger(gateway, b"f", StreamTrigger(b"s"))
    await drain(StreamTriggerConsumer(gateway, b"f"))
    await set_stream_trigger(gateway, b"f", None)
    await client.stream.append("s", b"4")
    await drain(StreamTriggerConsumer(gateway, b"f"))
    assert await inputs(client, "f") == [b"1", b"\xff", b"3"]
    with pytest.raises(ValidationError, match="batch_size"):
        await set_stream_trigger(gateway, b"f", StreamTrigger(b"s", batch_size=0))


async def test_a_batch_is_full_or_overdue_or_as_large_as_an_input(node, client, gateway, app):
    app.function(name="f")(lambda data: None)
    await client.new_worker(app).announce()
    trigger = StreamTrigger(b"s", b"other", batch_size=3, batch_timeout_ms=3_600_000)
    await set_stream_trigger(gateway, b"f", trigger)
    follower, stream = StreamTriggerConsumer(gateway, b"f"), node.client("other").stream
    await stream.append_batch("s", [b'{"a": 1}', b"text", b"NaN", b"4"])
    await drain(follower)
    assert await inputs(client, "f") == [b'[{"a": 1},"text","NaN"]']
    await node.clock.jump("1h")
    await drain(follower)
    assert (await inputs(client, "f"))[1:] == [b"[4]"]
    for payload in (b"x" * 600_000, b"\x00" * 600_000, b"y" * 600_000):
        await stream.append("s", payload)
    await drain(follower)
    assert (await inputs(client, "f"))[2:] == [b'["%b"]' % (b"x" * 600_000)]


async def test_a_batch_does_not_wait_for_a_clock_that_went_back(client, gateway, app, monkeypatch):
    app.function(name="f")(lambda data: None)
    await client.new_worker(app).announce()
    trigger = StreamTrigger(b"s", batch_size=3, batch_timeout_ms=3_600_000)
    await set_stream_trigger(gateway, b"f", trigger)
    await client.stream.append("s", b"1")
    follower, now_ms = StreamTriggerConsumer(gateway, b"f"), gateway.now_ms()
    for hours, expected in ((0, []), (-5, []), (-4, [b"[1]"])):
        monkeypatch.setattr(gateway, "now_ms", lambda hours=hours: now_ms + hours * 3_600_000)
        await drain(follower)
        assert await inputs(client, "f") == expected


async def test_the_registry_starts_and_changes_followers(node, client, gateway, app, following):
    got = asyncio.Queue()

    @app.function
    async def take(number: int) -> None:
        got.put_nowait(number)

    await node.serve(app).announce()
    following()
    for stream in (b"first", b"second"):
        await set_stream_trigger(gateway, b"take", StreamTrigger(stream))
        await client.stream.append(stream.decode(), b"%d" % len(stream))
        assert await asyncio.wait_for(got.get(), PATIENCE_S) == len(stream)
    elsewhere = (gateway.home(b"take") + 1) % 4
    await set_entry(gateway, elsewhere, TriggerRegistryEntry(b"default", b"take"), b"", 0)
    assert (
        await followers._entries(lambda n: node.client(n.decode()).runs._gateway, elsewhere)
        == set()
    )


async def test_a_wait_gets_the_event_from_before_its_deadline_however_late(
    node, client, app, following
):
    @app.function
    async def pay(ctx: Context, order: int) -> str:
        return str(await ctx.wait_for("paid", match={"id": order}, timeout="1m", default=None))

    node.serve(app)
    runs = [await client.start(pay, order) for order in range(3)]
    for run in runs:
        await in_state(run, "waiting")
    await client.emit("paid", {"id": 0})
    await node.clock.jump("2m")
    await client.emit("paid", {"id": 1})
    following()
    assert [await run.result(PATIENCE_S) for run in runs] == ["{'id': 0}", "None", "None"]
