"""Durable functions on a real node."""

import asyncio
from datetime import timedelta

import pytest

from flo import App, Context, RequestTimeoutError, StepError, WaitTimeoutError
from flo.functions._store.gateway import Gateway
from flo.wire.messages.run import RunGet, RunTaskReport
from tests.integration.functions.kit import error_of, in_state, seen
from tests.support.builds import IS_COMPILED
from tests.support.editions import both_editions
from tests.support.waiting import until


async def same(value):
    return value


@both_editions
@pytest.mark.extended(after=1)
async def test_a_year_passes_and_replays_see_the_same(node, client, app):
    replays, cleaned = [], []

    @app.function(keep="30d")
    async def monthly(ctx: Context) -> int:
        began = ctx.now()
        replays.append((began, ctx.random.random(), (await ctx.start(job, 1)).id))
        try:
            for month in range(1, 13):
                await ctx.sleep_until(began + timedelta(days=30 * month))
                ctx.outbox.kv.incr("bills")
        finally:
            ctx.outbox.kv.incr("ends")
            await ctx.step(cleaned.append, 1)
        return (ctx.now() - began).days

    job = app.function(same)
    node.serve(app)
    run = await client.start(monthly)
    await node.clock.advance("100d")
    assert [await client.kv.counter(key) for key in ("bills", "ends")] == [3, None]
    await node.clock.advance("265d")
    assert await run.result(0) == 360
    assert [await client.kv.counter(key) for key in ("bills", "ends")] == [12, 1]
    assert (len(replays), len(set(replays)), cleaned) == (13, 1, [1])


@both_editions
async def test_a_failed_step_sleeps_between_tries_and_a_retry_goes_on_there(node, client, app):
    calls = []

    async def flaky() -> int:
        calls.append("flaky")
        if len(calls) < 6:
            raise OSError("down")
        return 7

    @app.function(attempts=3, backoff="1h")
    async def flow(ctx: Context) -> int:
        await ctx.step(calls.append, "first")
        return await ctx.step(flaky)

    node.serve(app)
    run = await client.start(flow)
    await node.clock.advance("30m")
    assert (await run.status()).state == "waiting"
    await node.clock.advance("3h")
    assert await error_of(run) == "StepError: flaky failed: OSError: down"
    assert [step.kind for step in (await run.details()).steps] == ["step", "try", "try", "step"]
    await run.retry()
    await node.clock.advance("3h")
    assert (await run.result(), calls) == (7, ["first", *["flaky"] * 5])


@both_editions
async def test_failed_waits_can_be_caught(node, client, app):
    absent = App("other", edition=2).function(same)

    @app.function
    async def flow(ctx: Context) -> list[tuple[bool, str]]:
        quick = ctx.options(timeout="10ms", attempts=1)
        errors = await asyncio.gather(
            ctx.call("unknown"),
            quick.call(absent, 1),
            quick.step(asyncio.sleep, 60),
            ctx.receive("number", int),
            ctx.receive("never", timeout=0),
            ctx.step(ctx.now),
            return_exceptions=True,
        )
        return [(isinstance(each, WaitTimeoutError), each.error) for each in errors]

    node.serve(app)
    run = await client.start(flow)
    await run.send("number", "seven")
    texts = ["not defined", "no result", "0.01 s", "expected int", "no message", "inside a step"]
    for (is_timeout, error), text in zip(await run.result(), texts, strict=True):
        assert (text in error, is_timeout) == (True, text.startswith("no ")), error


@pytest.mark.extended
async def test_a_parent_is_not_woken_for_each_child(node, client, app):
    job = app.function(same)

    @app.function
    async def flow(ctx: Context, limit: int) -> list[int]:
        return await ctx.map(job, range(1000), limit=limit)

    node.serve(app, concurrency=50)
    for limit, tasks in ((1000, 3), (200, 20)):
        run = await client.start(flow, limit)
        assert await run.result() == list(range(1000))
        assert (await run.status()).attempt <= tasks


@both_editions
async def test_a_failed_child_cancels_the_others_of_its_map(node, client, app):
    @app.function(attempts=1)
    async def child(ctx: Context, number: int) -> None:
        await ctx.sleep(3600 / number)

    @app.function
    async def flow(ctx: Context) -> None:
        with pytest.raises(StepError, match="ZeroDivisionError"):
            await ctx.map(child, [1, 0, 1, 1, 1, 1], limit=4)
        await ctx.sleep("1d")

    node.serve(app)
    await client.start(flow)
    await node.clock.advance(1)
    states = sorted(each.state for each in await client.runs.list())
    assert states == [*["cancelled"] * 3, "failed", "waiting"]


async def test_the_loser_of_a_race_hands_its_message_on(node, client, app):
    @app.function
    async def flow(ctx: Context) -> list[str]:
        return [await ctx.first(ctx.receive("a"), ctx.receive("b")) for _ in range(4)]

    run = await client.start(flow)
    for message in ("b1", "a1", "b2", "a2"):
        await run.send(message[0], message)
    node.serve(app)
    assert await run.result() == ["b1", "a1", "b2", "a2"]


async def test_a_message_interrupts_a_long_step_for_good(node, client, app):
    began = []

    async def long() -> None:
        began.append(1)
        await asyncio.Event().wait()

    @app.function
    async def flow(ctx: Context) -> str | None:
        winner = await ctx.first(ctx.step(long), ctx.receive("stop", str))
        await ctx.sleep(0)
        return winner

    node.serve(app)
    run = await client.start(flow)
    await seen(run, lambda details: details.status.waits)
    await run.send("stop", "now")
    assert (await run.result(), began) == ("now", [1])


async def test_a_run_behind_a_semaphore_leaves_its_seat_to_its_children(node, client, app):
    job = app.function(same)

    @app.function
    async def flow(ctx: Context) -> list[int]:
        limit = asyncio.Semaphore(2)

        async def one(number):
            async with limit:
                return await ctx.call(job, number)

        return await asyncio.gather(*map(one, range(5)))

    node.serve(app, concurrency=1)
    assert await client.call(flow) == [0, 1, 2, 3, 4]


@pytest.mark.parametrize("how", ["stop", "pause"])
async def test_a_task_ends_between_steps(node, client, app, how):
    calls, go = [], asyncio.Event()

    async def work(number: int) -> None:
        calls.append(number)
        await go.wait()
        await asyncio.sleep(0.2 if number == 1 else 0)  # A checkpoint falls due meanwhile.

    @app.function
    async def flow(ctx: Context) -> None:
        for number in range(3):
            await ctx.step(work, number)
        await ctx.checkpoint()

    worker = node.serve(app)
    run = await client.start(flow)
    await until(lambda: calls)
    worker.stop() if how == "stop" else await run.pause()
    go.set()
    await in_state(run, "ready")
    await run.resume()
    node.serve(app)
    await run.result()
    assert calls == [0, 1, 2]


async def test_a_checkpoint_reads_the_run_only_while_a_wait_is_open(node, client, app, monkeypatch):
    ask, reads, counts = Gateway.ask, [], []

    def counted(gateway, body, *rest):
        if isinstance(body, RunGet):
            reads.append(body)
        return ask(gateway, body, *rest)

    @app.function
    async def flow(ctx: Context) -> None:
        for _ in range(3):
            before = len(reads)
            await ctx.checkpoint()
            counts.append(len(reads) - before)
        waiting = asyncio.create_task(ctx.receive("never"))
        await asyncio.sleep(0)
        await ctx.checkpoint()
        counts.append(len(reads) - before)
        waiting.cancel()

    monkeypatch.setattr(Gateway, "ask", counted)
    node.serve(app)
    await client.call(flow)
    assert counts[:3] == [0, 0, 0]
    assert counts[3] > 0


@both_editions
async def test_a_new_version_adds_moves_and_drops_steps(node, client, app, edition, caplog):
    new = App(edition=edition)

    @app.function(name="flow")
    async def before(ctx: Context) -> None:
        for name in "abc":
            await ctx.options(name=name).step(same, "old")
        await ctx.receive("go")

    @new.function(name="flow", version=2)
    async def after(ctx: Context) -> list[int | str]:
        await ctx.receive("go")
        return [ctx.version] + [await ctx.options(name=name).step(same, "new") for name in "cda"]

    async with node.serve(app):
        run = await client.start(before)
        await in_state(run, "waiting")
    node.serve(new)
    await run.send("go")
    if edition == 2:
        # The other arguments of c, the new step before a, and the other arguments of a.
        for number, reason in (2, "other arguments"), (0, "step:d#1"), (0, "other arguments"):
            await seen(run, lambda it, reason=reason: reason in (it.status.blocked or ""))
            await run.accept(number)
    assert await client.runs.get(run.id, after).result() == [1, "old", "new", "old"]
    assert "did not replay 1 of its stored steps, such as 'step:b#1'" in caplog.text


async def test_large_reports_are_split_and_lost_answers_repeat_nothing(
    node, client, app, monkeypatch
):
    write, sent = Gateway.write, set()

    async def lossy(self, body, slot):
        answer = await write(self, body, slot)
        if isinstance(body, RunTaskReport) and (body.task, body.number) not in sent:
            sent.add((body.task, body.number))
            raise RequestTimeoutError("the answer was lost")
        return answer

    @app.function
    async def flow(ctx: Context) -> bytes:
        for _ in range(1500):
            ctx.outbox.kv.incr("count")
        parts = [await ctx.step(same, letter * 1_000_000) for letter in "ab"]
        await ctx.sleep(0)
        await ctx.step(same, parts[0])
        return parts[1].encode()

    monkeypatch.setattr(Gateway, "write", lossy)
    node.serve(app)
    run = await client.start(flow)
    assert await run.result() == b"b" * 1_000_000
    await node.clock.advance(0)
    assert await client.kv.counter("count") == 1500
    assert len((await run.details()).steps) == 1504


async def _endless(ctx):
    while True:
        await ctx.step(same, 1)


async def _large_step(ctx):
    await asyncio.gather(ctx.step(same, "x" * (8 << 20)), return_exceptions=True)


async def _large_run(ctx):
    for _ in range(17):
        await ctx.step(same, "x" * 1_000_000)


async def _many_waits(ctx):
    await asyncio.gather(*(ctx.sleep("1h") for _ in range(1001)))


async def _large_post(ctx):
    ctx.outbox.kv.put("key", bytes(2 << 20))


async def _refused_post(ctx):
    ctx.outbox.kv.put("key", bytes((1 << 20) + 1))


async def _unknown_start(ctx):
    await ctx.start("unknown")


@pytest.mark.extended
async def test_what_is_over_a_limit_ends_the_run_at_once(node, client, app, monkeypatch):
    monkeypatch.setattr("flo.wire.run_terms.LARGE_RUN_BYTES_MAX", 16 << 20)
    cases = {
        app.function(_endless): "10001 steps: at most 10000",
        app.function(_large_step): "8388610 bytes: at most 8388608",
        app.function(_many_waits): "1001 open waits",
        app.function(_large_post): "at most 1048576",
        app.function(_refused_post): "1048577",
        app.function(_unknown_start): "'unknown' is not defined",
    }
    if not IS_COMPILED:  # A compiled node keeps its limit.
        cases[app.function(_large_run)] = "at most 16777216"
    node.serve(app)
    for function, text in cases.items():
        run = await client.start(function)
        assert text in await error_of(run)
        assert (await run.status()).attempt == 1


async def test_the_timeout_of_a_function_keeps_its_steps(node, client, app):
    calls = []

    async def note() -> None:
        calls.append(1)

    @app.function(timeout="20ms", backoff=0)
    async def flow(ctx: Context) -> None:
        await ctx.step(note)
        await ctx.step(asyncio.sleep, 60)

    node.serve(app)
    assert "timeout of 0.02 s" in await error_of(await client.start(flow))
    assert calls == [1]


async def test_a_task_factory_of_the_program_still_makes_the_tasks(node, client, app):
    class Own(asyncio.Task):
        pass

    @app.function
    async def flow(ctx: Context) -> list[bool]:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(ctx.sleep("1h")) for _ in range(2)]
        return [isinstance(task, Own) for task in tasks]

    asyncio.get_running_loop().set_task_factory(
        lambda loop, work, **more: Own(work, loop=loop, **more)
    )
    node.serve(app)
    run = await client.start(flow)
    await node.clock.advance("1h")
    assert await run.result(0) == [True, True]
