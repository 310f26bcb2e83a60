"""Code as people write it for asyncio and other engines either works, or gets a clear error."""

import asyncio
import gc
import weakref
from contextlib import suppress
from datetime import timedelta

import pytest

import flo.sync
import flo.testing
from flo import App, Context, RunFailedError, StepError
from flo.functions._runtime.durable.branches import BranchTree
from tests.integration.functions.kit import PATIENCE_S, error_of, in_state
from tests.support.waiting import until


async def same(number: int) -> int:
    return number


async def test_as_completed_gives_no_task_the_steps_of_another(app):
    @app.function
    async def flow(ctx: Context, form: str) -> list[int]:
        async def one(number):
            assert await asyncio.create_task(ctx.step(same, number)) == number
            return number

        make = {
            "steps": lambda number: ctx.step(same, number),
            "tasks": lambda number: asyncio.create_task(one(number)),
            "coroutines": one,
        }[form]
        found = await asyncio.gather(*asyncio.as_completed([make(at) for at in range(9)]))
        await ctx.sleep(1)
        return sorted(found)

    assert await flo.testing.run(flow, "steps") == list(range(9))
    assert await flo.testing.run(flow, "tasks") == list(range(9))
    with pytest.raises(RunFailedError, match=r"as_completed.*create_task"):
        await flo.testing.run(flow, "coroutines")


async def test_waiting_tasks_are_not_examined_after_each_step(app, monkeypatch):
    looks, look = [], BranchTree._activity_of
    monkeypatch.setattr(BranchTree, "_activity_of", lambda *args: looks.append(1) or look(*args))

    @app.function
    async def flow(ctx: Context) -> list[list[int]]:
        few = asyncio.Semaphore(100)

        async def one(number):
            async with few:
                return await asyncio.gather(ctx.step(same, number))

        found = await asyncio.gather(*map(one, range(300)))
        await ctx.sleep(1)
        return found

    assert await flo.testing.run(flow) == [[number] for number in range(300)]
    assert len(looks) < 300 * 50


async def test_a_replay_is_freed_without_the_cycle_collector(node, client, app):
    parts = weakref.WeakSet()

    @app.function
    async def flow(ctx: Context) -> None:
        parts.update((ctx, ctx._replay, asyncio.current_task()))
        ctx.outbox.kv.incr("runs")
        await ctx.step(same, 1)
        await ctx.sleep(0)

    node.serve(app)
    gc.disable()
    try:
        await client.call(flow)
        await until(lambda: not parts)
    finally:
        gc.enable()


async def test_a_failure_that_was_caught_needs_a_retry_from_its_step(node, client, app):
    divisors = [1, 0]

    @app.function(attempts=1)
    async def flow(ctx: Context) -> int:
        try:
            await ctx.step(lambda: 1 / divisors.pop())
        except StepError:
            await ctx.step(same, -1)
            raise
        return await ctx.step(same, 1)

    node.serve(app)
    run = await client.start(flow)
    error = await error_of(run)
    await run.retry()
    assert await error_of(run) == error
    await run.retry(from_step=0)
    assert await run.result(PATIENCE_S) == 1


async def test_waiting_on_a_handle_does_not_block_the_worker(node, client, app):
    child = app.function(same)

    @app.function
    async def flow(ctx: Context) -> int:
        return await (await ctx.start(child, 1)).result(5)

    node.serve(app, concurrency=1)
    assert "ctx.call" in await error_of(await client.start(flow))


async def test_a_start_of_an_unknown_name_keeps_what_came_before(node, client, app):
    @app.function
    async def flow(ctx: Context) -> None:
        await ctx.step(same, 1)
        ctx.outbox.kv.incr("before")
        await ctx.start("nothing")
        ctx.outbox.kv.incr("after")

    node.serve(app)
    run = await client.start(flow)
    assert "'nothing' is not defined" in await error_of(run)
    await node.clock.advance(0)
    assert (await run.status()).step_count == 2
    assert [await client.kv.counter(key) for key in ("before", "after")] == [1, None]


async def test_sleep_until_keeps_its_first_time(node, client, app):
    @app.function
    async def flow(ctx: Context) -> None:
        await ctx.sleep_until(node.clock.now() + timedelta(hours=1))

    node.serve(app)
    run = await client.start(flow)
    await in_state(run, "waiting")
    await node.clock.advance("2h")
    await run.result(PATIENCE_S)


async def test_new_code_may_write_another_key_first(app):
    keys, posts = ["old"], []

    @app.function
    async def flow(ctx: Context) -> None:
        for key in keys:
            ctx.outbox.kv.incr(key)
        keys[:] = "new", "old"
        await ctx.sleep(1)

    await flo.testing.run(flow, outbox=posts)
    assert [post.key for post in posts] == [b"old", b"new"]


@pytest.mark.parametrize("name", ["awaiting", "blocking"])
async def test_a_loop_that_catches_everything_does_not_spin(node, client, caplog, name):
    app, rounds = App(edition=2), list(range(200_000))

    @app.function
    async def awaiting(ctx: Context) -> None:
        while rounds and rounds.pop():
            with suppress(BaseException):
                await ctx.receive("next")

    @app.function
    def blocking(ctx: flo.sync.Context) -> None:
        while rounds and rounds.pop():
            with suppress(BaseException):
                ctx.receive("next")

    job = app.function(same)
    node.serve(app)
    try:
        await client.start(app.functions[name])
        await until(lambda: "catches CancelledError" in caplog.text or not rounds)
        assert await client.call(job, 1) == 1
        assert len(rounds) > 100_000
    finally:
        rounds.clear()
