"""With ordinary asyncio, all executions of a run agree, and one that can only wait is suspended."""

import asyncio
import json
import logging
import weakref
from contextlib import suppress

import anyio
import pytest

import flo.testing
from flo import App, Context
from flo.functions._runtime.worker import awake_runs
from flo.functions._store.step_fingerprints import StepFingerprints
from tests.property.sagas.asyncio_programs import AsyncioSaga
from tests.property.sagas.replays import ReplayTrial
from tests.property.sagas.trial import Trial
from tests.property.sagas.world import simulated, start


@pytest.fixture(autouse=True)
def _no_tracebacks(caplog):
    caplog.set_level(logging.CRITICAL, "flo.worker")


@pytest.fixture
def app():
    return App("shop", edition=2)


async def result(world, run):
    assert (await world.end_of(run)).state == "completed"
    return json.loads((await run.details()).output)


async def step_names(run):
    return [each.name for each in (await run.details()).steps]


def listen(ctx, then=lambda: None):
    task = asyncio.create_task(ctx.receive("approval"))
    task.add_done_callback(lambda _: task.cancelled() or then())
    return task


@pytest.mark.parametrize("first", range(0, 600, 15))
@pytest.mark.nightly(after=1)
def test_first_execution_cache_and_replay_of_random_programs_agree(first):
    for seed in range(first, first + 15):
        assert not ReplayTrial(seed).breaches, f"python -m tests.property.sagas replays {seed}"


@pytest.mark.parametrize("seed", [80], ids=["crash before the first report"])
def test_they_agree_in_rare_cases(seed):
    assert not ReplayTrial(seed).breaches


@pytest.mark.parametrize("first", range(0, 200, 5))
@pytest.mark.nightly(after=1)
def test_the_books_of_such_sagas_balance(first):
    for seed in range(first, first + 5):
        breaches = Trial(seed, program=AsyncioSaga).breaches
        assert not breaches, f"python -m tests.property.sagas asyncio {seed}"


async def in_timeout(ctx):
    async with asyncio.timeout(60):
        await ctx.receive("approval")


async def in_wait_for(ctx):
    await asyncio.wait_for(ctx.receive("approval"), 60)


async def in_wait(ctx):
    if (await asyncio.wait([listen(ctx)], timeout=60))[1]:
        raise TimeoutError


async def by_event(ctx):
    approved = asyncio.Event()
    listen(ctx, approved.set)
    await asyncio.wait_for(approved.wait(), 60)


async def in_group(ctx):
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(in_timeout(ctx))


async def in_anyio(ctx):
    with anyio.fail_after(60):
        await ctx.receive("approval")


@pytest.mark.parametrize(
    ("edition", "wait", "warnings"), [(2, in_anyio, 1), (1, in_timeout, 1), (2, in_timeout, 0)]
)
@simulated
async def test_a_timeout_that_a_suspension_ends_is_logged_once(caplog, edition, wait, warnings):
    app = App("shop", edition=edition)

    @app.function
    async def offer(ctx: Context) -> None:
        await wait(ctx)

    caplog.set_level(logging.WARNING, "flo.worker")
    world, first = await start(app, offer)
    second = await world.start(offer, None)
    await asyncio.sleep(1)
    assert [(await run.status()).state for run in (first, second)] == ["waiting"] * 2
    assert caplog.text.count("offer is suspended with a timer that is not durable") == warnings


@pytest.mark.parametrize("wait", [in_timeout, in_group, in_wait_for, in_wait, by_event])
@pytest.mark.parametrize(("sent_s", "state"), [(59, "completed"), (61, "failed")])
@simulated
async def test_the_time_of_an_approval_counts_also_without_a_worker(app, wait, sent_s, state):
    @app.function
    async def offer(ctx: Context) -> None:
        await wait(ctx)

    world, run = await start(app, offer)
    await asyncio.sleep(3)
    assert (await run.status()).state == "waiting"
    world.worker.kill()
    await asyncio.sleep(sent_s - 3)
    await run.send("approval")
    await asyncio.sleep(10)
    world.crash()
    await asyncio.sleep(1)
    assert (await run.status()).state == state


@simulated
async def test_a_run_of_an_earlier_release_gets_no_durable_timeouts(app, monkeypatch):
    @app.function
    async def offer(ctx: Context) -> None:
        await ctx.sleep(2)
        await in_timeout(ctx)

    with monkeypatch.context() as patch:
        patch.setattr(StepFingerprints, "make_timeouts_durable", lambda _: None)
        _, run = await start(app, offer)
        await asyncio.sleep(1)
    await asyncio.sleep(100)
    assert await step_names(run) == ["sleep", "approval"]


@pytest.mark.parametrize(("edition", "limit"), [(1, asyncio.timeout), (2, None)])
@simulated
async def test_a_timer_of_the_loop_keeps_its_run_awake(edition, limit):
    app = App("shop", edition=edition)

    @app.function
    async def offer(ctx: Context) -> None:
        listen(ctx)
        with suppress(TimeoutError), anyio.move_on_after(None if limit else 5):
            async with asyncio.timeout(5 if limit else None):
                await asyncio.Event().wait()

    world, run = await start(app, offer)
    assert (await world.end_of(run)).state == "completed"


@pytest.mark.parametrize("holder", [set, weakref.WeakSet])
@simulated
async def test_a_run_that_other_code_can_wake_stays_awake(app, holder):
    inboxes = holder()

    @app.function
    async def reader(ctx: Context) -> str:
        listen(ctx)
        inboxes.add(inbox := asyncio.Queue())
        return await inbox.get()

    world, run = await start(app, reader)
    await asyncio.sleep(5)
    inboxes.pop().put_nowait("news")
    assert await result(world, run) == "news"


@simulated
async def test_a_suspension_ends_the_tasks_that_never_used_the_context(app):
    ended = []

    async def consume(stream):
        try:
            await stream.receive()
        finally:
            ended.append(True)

    @app.function
    async def reader(ctx: Context) -> None:
        sender, receiver = anyio.create_memory_object_stream()
        with sender, receiver:
            loose = asyncio.create_task(asyncio.Queue().get())
            loose.add_done_callback(lambda _: ended.append(True))
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(consume, receiver)
                tasks.start_soon(ctx.receive, "approval")

    _, run = await start(app, reader)
    await asyncio.sleep(3)
    assert ((await run.status()).state, ended) == ("waiting", [True, True])


@simulated
async def test_a_timeout_around_other_waiting_is_no_step_and_is_retried(app):
    seconds = [0.5, 5]

    @app.function
    async def fetch(ctx: Context) -> None:
        listen(ctx)
        await asyncio.wait_for(asyncio.sleep(seconds.pop()), 1)

    world, run = await start(app, fetch)
    await result(world, run)
    assert (seconds, await step_names(run)) == ([], ["approval"])


@simulated
async def test_a_timeout_that_steps_keep_costs_no_step(app):
    @app.function
    async def work(ctx: Context) -> None:
        for _ in range(3):
            await asyncio.wait_for(ctx.step(asyncio.sleep, 1), 5)

    world, run = await start(app, work)
    await result(world, run)
    assert await step_names(run) == ["sleep"] * 3


@pytest.mark.parametrize("has_wait", [False, True])
@pytest.mark.parametrize("seconds", [1, 70])
@simulated
async def test_a_replay_times_out_after_the_same_steps_between_real_sleeps(app, has_wait, seconds):
    @app.function
    async def poll(ctx: Context) -> int:
        polls = 0
        if has_wait:
            listen(ctx)
        with suppress(TimeoutError):
            async with asyncio.timeout(3.6 * seconds):
                while True:
                    polls += await ctx.step(asyncio.sleep, 0, 1)
                    await asyncio.sleep(seconds)
        await ctx.sleep(1)
        return polls

    assert await result(*await start(app, poll)) == 4


@pytest.mark.parametrize("timeout", [None, 5])
@simulated
async def test_a_wait_for_an_outside_future_is_no_join(app, timeout):
    reply = asyncio.Future()

    @app.function
    async def ask(ctx: Context) -> int:
        listen(ctx)
        return len((await asyncio.wait([reply], timeout=timeout))[0])

    world, run = await start(app, ask)
    world.loop.call_later(2, reply.set_result, None)
    assert await result(world, run) == 1


@pytest.mark.parametrize("seconds", [[1, 9, 1], [None, 1], [1, None]])
@simulated
async def test_io_that_differs_in_a_replay_disturbs_no_durable_timeout(app, seconds):
    seconds = seconds.copy()

    @app.function
    async def ask(ctx: Context) -> None:
        async with asyncio.timeout(5):
            await ctx.step(asyncio.sleep, 0)
            if delay := seconds.pop():
                await asyncio.wait_for(asyncio.sleep(delay), 20)
        await asyncio.wait_for(ctx.sleep(5), 60)

    await result(*await start(app, ask))
    assert not seconds


@pytest.mark.parametrize(("waits_for_io", "steps"), [(False, 11), (True, 1)])
@simulated
async def test_a_polling_task_adds_few_steps(app, waits_for_io, steps):
    async def poll():
        other = asyncio.create_task(asyncio.sleep(99) if waits_for_io else asyncio.Event().wait())
        for _ in range(40):
            await asyncio.wait([other], timeout=0.5)
        other.cancel()

    @app.function
    async def work(ctx: Context) -> None:
        await asyncio.gather(poll(), ctx.step(asyncio.sleep, 30))

    world, run = await start(app, work)
    await result(world, run)
    assert len(await step_names(run)) == steps


@pytest.mark.parametrize(("seconds", "steps"), [(1, 10), (60, 12)])
@simulated
async def test_a_loop_of_timeouts_comes_to_its_end(app, seconds, steps):
    @app.function
    async def offer(ctx: Context) -> None:
        approval = listen(ctx)
        for _ in range(12):
            await asyncio.wait([approval], timeout=seconds)
        await ctx.sleep(1)

    world, run = await start(app, offer)
    await result(world, run)
    assert (await step_names(run)).count("asyncio.timeout") == steps


@simulated
async def test_a_retry_from_the_step_of_a_timeout_waits_again(app):
    @app.function
    async def offer(ctx: Context) -> None:
        await in_timeout(ctx)

    world, run = await start(app, offer)
    assert (await world.end_of(run)).state == "failed"
    await run.retry((await step_names(run)).index("asyncio.timeout"))
    await run.send("approval")
    await result(world, run)


async def test_more_timeouts_than_open_waits_do_not_fail_a_run(app):
    @app.function
    async def many(ctx: Context) -> int:
        waits = [asyncio.wait_for(ctx.sleep(1), 1000) for _ in range(600)]
        return len(await asyncio.gather(*waits))

    record = await asyncio.to_thread(flo.testing.record, many)
    assert record.output == 600
    assert 600 < len(record.steps) <= 1000


async def test_the_test_runner_skips_to_a_timeout_and_ends_a_hanging_step(app):
    @app.function
    async def offer(ctx: Context) -> str:
        with suppress(TimeoutError):
            await in_timeout(ctx)
        with suppress(TimeoutError):
            async with asyncio.timeout(0.2):
                await ctx.sleep(0.01)
                await ctx.step(asyncio.sleep, 3600)
        return "gave up"

    assert await flo.testing.run(offer) == "gave up"


@simulated
async def test_a_full_worker_suspends_runs_that_it_cannot_judge(app, monkeypatch):
    monkeypatch.setattr(awake_runs, "AWAKE_MAX", 2)
    shared = asyncio.Event()

    @app.function
    async def waiter(ctx: Context) -> None:
        await ctx.first(ctx.receive("approval"), shared.wait())

    world, first = await start(app, waiter)
    runs = [first] + [await world.start(waiter) for _ in range(4)]
    await asyncio.sleep(2)
    assert len(world.worker._working) == 2
    await runs[-1].send("approval")
    await asyncio.sleep(1)
    assert (await runs[-1].status()).state == "completed"
    await asyncio.sleep(300)
    shared.set()
    for run in runs:
        assert (await world.end_of(run)).state == "completed"
        assert 1 <= (await step_names(run)).count("worker is full") <= 7


@simulated
async def test_runs_that_share_an_event_are_searched_rarely_and_each_alone(app):
    shared, sizes = asyncio.Event(), []

    @app.function
    async def waiter(ctx: Context) -> None:
        await ctx.first(ctx.receive("approval"), shared.wait())

    world, _ = await start(app, waiter)
    awake = world.worker._host.awake
    note = awake.note_search
    awake.note_search = lambda *args: sizes.append(args[1]) or note(*args)
    await asyncio.gather(*(world.start(waiter) for _ in range(49)))
    await asyncio.sleep(3)
    assert len(sizes) < len(awake) == 50
    assert max(sizes) < 1000


@simulated
async def test_a_waiting_suspect_does_not_hold_up_the_next(app):
    @app.function
    async def waiter(ctx: Context) -> None:
        await ctx.first(ctx.receive("approval"), asyncio.sleep(3600))

    world, run = await start(app, waiter)
    worker, tasks = world.worker, asyncio.Queue()
    worker._begin = lambda *taken: tasks.put_nowait(taken[:2]) or asyncio.Future()
    taken = await tasks.get()
    del worker._begin
    await asyncio.wait_for(worker._serve_suspect(*taken), 1)
    assert (await run.status()).state == "running"


@pytest.mark.parametrize("wait", [in_timeout, in_group, in_wait_for, by_event])
@simulated
async def test_a_timeout_that_passes_a_clean_up_is_not_retried(app, wait):
    @app.function(backoff=(100, 100))
    async def offer(ctx: Context) -> None:
        try:
            await wait(ctx)
        finally:
            await ctx.step(asyncio.sleep, 0)

    _, run = await start(app, offer)
    await asyncio.sleep(62)
    assert (await run.status()).state == "failed"


@pytest.mark.parametrize("is_of_asyncio", [False, True])
@simulated
async def test_another_timeout_after_a_caught_one_is_retried(app, is_of_asyncio):
    is_slow = [False, True]

    @app.function
    async def offer(ctx: Context) -> None:
        with suppress(TimeoutError):
            await in_timeout(ctx)
        await ctx.step(asyncio.sleep, 0)
        if is_slow.pop():
            await asyncio.wait_for(asyncio.sleep(5 * is_of_asyncio), 1)
            raise TimeoutError

    await result(*await start(app, offer))
    assert not is_slow
