"""Accepted messages and events are read, handed on or reported, and do not fail their run."""

import asyncio
from contextlib import suppress
from random import Random

import pytest

import flo.sync
import flo.testing
from cluster.testing import EmbeddedCluster
from flo import App, Context, Failure, NonRetryableError, StepError
from flo.functions._store import event_cursors
from tests.integration.functions.kit import PATIENCE_S, error_of, in_state, seen, serving
from tests.support.waiting import until

SELECTORS = [("e.a", None), ("e.b", None), ("e.*", None), ("e.a", 0), ("e.*", 1), ("e.b", 2)]


async def notes_of(run, kind):
    return [note.detail for note in (await run.details()).notes if note.kind == kind]


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("seed", range(12))
async def test_rounds_read_events_as_one_round_would(node, client, app, monkeypatch, seed):
    """With too little room for the cursors, none comes twice, and a loss is noted."""
    chance, unread, answers, is_tight = Random(seed), [], asyncio.Queue(), seed % 3 == 2
    if is_tight:
        monkeypatch.setattr(event_cursors, "TEXT_BYTES_MAX", 300)

    @app.function(cached_runs=seed % 2)
    async def reader(ctx: Context) -> None:
        while asked := await ctx.receive("read", list):
            match = None if asked[1] is None else {"k": asked[1]}
            got = await ctx.wait_for(asked[0], dict, match=match, timeout=0, default=None)
            await ctx.step(answer, got)
        ctx.continue_as_new()

    async def answer(got: dict | None) -> None:
        answers.put_nowait(got)

    node.serve(app)
    run = await client.start(reader)
    for number in range(60):
        if (draw := chance.random()) < 0.45:
            unread.append({"name": f"e.{chance.choice('ab')}", "k": number % 3, "n": number})
            await client.emit(unread[-1]["name"], unread[-1])
        elif draw < 0.5:
            await client.emit("e.a", "no dict")
            await run.send("read", "no list")
        elif draw < 0.7:
            await run.send("read", [])
        else:
            name, key = chance.choice(SELECTORS)
            await run.send("read", [name, key])
            got = await asyncio.wait_for(answers.get(), PATIENCE_S)
            fit = (it for it in unread if name in (it["name"], "e.*") and key in (it["k"], None))
            if got != next(fit, None):
                assert is_tight
                assert "than it can remember" in str(await notes_of(run, "skipped"))
            if got:
                unread.remove(got)


@pytest.mark.nightly
async def test_a_loop_that_continues_as_new_reads_all_events(node, client, app):
    @app.function
    async def collect(ctx: Context, heard: list[int]) -> list[int]:
        heard += [await ctx.wait_for("tick", int) for _ in range(5)]
        await ctx.sleep("20ms")
        return heard if len(heard) == 40 else ctx.continue_as_new(heard)

    node.serve(app)
    run = await client.start(collect, [])
    for number in range(40):
        await client.emit("tick", number)
    assert await run.result(PATIENCE_S) == list(range(40))


@pytest.mark.nightly
async def test_sessions_read_all_messages_near_their_ends(node, client, app):
    chance, read = Random(1), []

    async def keep(number: int) -> None:
        read.append(number)

    @app.function
    async def session(ctx: Context) -> None:
        while (number := await ctx.receive("m", int, timeout="10ms", default=None)) is not None:
            await ctx.step(keep, number)
        await ctx.sleep("10ms")

    node.serve(app)
    for number in range(45):
        run = await client.send_or_start(session, "m", number, key="k")
        await asyncio.sleep(chance.uniform(0, 0.08))
    await run.result(PATIENCE_S)
    assert read == list(range(45))


@pytest.mark.nightly
async def test_calls_during_a_failover_arrive_once(app):
    function, started = app.function(asks), []
    with EmbeddedCluster() as cluster:
        async with cluster.client(timeout_ms=1000 * PATIENCE_S) as client:
            for node_id in (1, 2, 3):
                stopping = asyncio.create_task(asyncio.to_thread(cluster.stop_node, node_id))
                while not stopping.done() and len(started) < 300 * node_id:
                    started.append(await client.send_or_start(function, "n", 1, key="k"))
                await stopping
                await asyncio.to_thread(cluster.start_node, node_id)
                await asyncio.to_thread(cluster.wait_ready)
            assert (await started[0].status()).messages == len(started)
    assert [run.existed for run in started].count(False) == 1


async def test_a_message_that_an_unwatched_wait_takes_at_the_end_restarts(node, client, app):
    is_ending, may_end = asyncio.Event(), asyncio.Event()

    @app.function
    async def session(ctx: Context, greeting: str) -> str:
        first = await ctx.receive("m", str)
        await ctx.step(linger)
        _unwatched = asyncio.ensure_future(ctx.receive("m", str))  # noqa: RUF006
        await asyncio.sleep(0)
        return f"{greeting} {first}"

    async def linger() -> None:
        is_ending.set()
        await may_end.wait()

    node.serve(app)
    run = await client.send_or_start(session, "m", "a", key="k", input="hi")
    await asyncio.wait_for(is_ending.wait(), PATIENCE_S)
    again = await client.send_or_start("session", "m", "b", key="k", input="ho")
    may_end.set()
    assert (run.existed, again.existed, await run.result(PATIENCE_S)) == (False, True, "ho b")


@pytest.mark.nightly
@pytest.mark.parametrize("by_name", [False, True])
async def test_a_restart_does_not_hide_a_failure_from_its_handler(client, app, by_name):
    failures = []

    async def session(ctx: Context) -> int:
        if number := await ctx.receive("m", int):
            return number
        raise NonRetryableError("zero")

    async def handle(failure: Failure) -> None:
        failures.append(failure.error)

    plain = App(edition=2)
    run = await client.send_or_start(plain.function(session), "m", 0, key="k")
    async with serving(client, plain):
        error = await error_of(run)
    handled = app.function(on_failure=handle)(session)
    await client.new_worker(app).announce()
    await client.send_or_start("session" if by_name else handled, "m", 1, key="k")
    async with serving(client, app):
        assert await run.result(PATIENCE_S) == 1
        await until(lambda: failures == [error])


async def test_a_wrong_type_neither_rolls_back_nor_extends_the_timeout(node, client, app):
    undone = []

    @app.function
    async def saga(ctx: Context) -> list:
        ctx.compensate(undone.append, 1)
        raced = await ctx.first(ctx.receive("n", int), ctx.receive("stop", str))
        return [raced, await ctx.receive("n", int, timeout="1h", default=0)]

    node.serve(app)
    run = await client.start(saga)
    await run.send("n", "one")
    await seen(run, lambda details: details.notes)
    await run.send("stop", "stopped")
    await in_state(run, "waiting")
    await node.clock.advance("40m")
    await run.send("n", "two")
    await in_state(run, "waiting")
    await node.clock.advance("21m")
    assert await run.result(PATIENCE_S) == ["stopped", 0]
    assert (len(await notes_of(run, "skipped")), undone) == (2, [])


async def test_both_ends_show_a_message_that_was_dropped(node, client, app):
    @app.function
    async def tell(ctx: Context, other: str) -> None:
        if other:
            await ctx.send(other, "late")

    node.serve(app)
    await (ended := await client.start(tell, "")).result(PATIENCE_S)
    await (sender := await client.start(tell, ended.id)).result(PATIENCE_S)
    assert [step.status for step in (await sender.details()).steps] == ["failed"]
    assert "'late' were dropped" in str(await notes_of(ended, "skipped"))


@pytest.mark.nightly
async def test_an_open_run_that_has_got_the_error_gets_it_in_each_replay(client, app):
    async def session(ctx: Context) -> str:
        alias = StepError
        with suppress(alias):
            await ctx.receive("n", int)
        return await ctx.receive("end", str)

    earlier = App(edition=1)
    run = await client.send_or_start(earlier.function(session), "n", "one", key="k")
    async with serving(client, earlier):
        await seen(run, lambda details: len(details.steps) == 2)
    await client.send_or_start(app.function(session), "end", "bye", key="k")
    async with serving(client, app):
        assert await run.result(PATIENCE_S) == "bye"


async def asks(ctx: Context) -> int:
    try:
        await ctx.sleep(1)
    except StepError:
        return -2
    try:
        return await ctx.receive("n", int)
    except flo.WaitTimeoutError:
        return -3


async def catches_outside(ctx: Context) -> int:
    try:
        return await ctx.first(asks(ctx), ctx.sleep("1d"))
    except KeyError as error:
        return len(error.args)
    except (ValueError, flo.StepError):
        return -1


async def wraps(ctx: Context) -> int:
    try:
        return await asks(ctx)
    except Exception as error:
        raise NonRetryableError("wrapped") from error


def catches_in_thread(ctx: flo.sync.Context) -> int:
    try:
        return ctx.receive("n", int)
    except Exception:
        return -1


async def catches_in_with(ctx: Context) -> int:
    with suppress(StepError):
        return await asks(ctx)
    return -1


def asks_in_thread(ctx: flo.sync.Context) -> int:
    return ctx.receive("n", int)


@pytest.mark.parametrize(
    "code", [asks, wraps, asks_in_thread, catches_outside, catches_in_thread, catches_in_with]
)
def test_only_code_that_catches_a_wrong_type_gets_the_error(app, code):
    result = flo.testing.run(app.function(code), messages=[("n", "one"), ("n", 2)])
    assert result == (-1 if "catches" in code.__name__ else 2)
