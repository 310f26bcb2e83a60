"""What a durable function does depends neither on staying awake, nor on names and spellings."""

import asyncio
import json
import logging
from collections import Counter
from contextlib import suppress

import pytest

import flo.sync
import flo.testing
from flo import App, Context, NonRetryableError, StepError
from flo.functions._runtime.determinism import renamed_tasks
from tests.property.sagas.world import simulated, start

RECOVERABLE = (KeyError, StepError)


@pytest.fixture(autouse=True)
def _no_tracebacks(caplog):
    caplog.set_level(logging.CRITICAL, "flo.worker")


@pytest.fixture
def app():
    return App("shop", edition=2)


async def result(world, run):
    status = await world.end_of(run)
    assert status.state == "completed", status.error
    return json.loads((await run.details()).output)


# --- timeouts that cut off a step ---


@pytest.mark.parametrize("has_wait", [False, True])
@pytest.mark.parametrize(("hangs", "state"), [(2, "completed"), (9, "failed")])
@simulated
async def test_a_timeout_that_cuts_off_a_step_uses_an_attempt(app, has_wait, hangs, state):
    calls = []

    async def fetch() -> None:
        calls.append(None)
        await asyncio.sleep(60 * (len(calls) <= hangs))

    @app.function(attempts=3)
    async def report(ctx: Context) -> None:
        _listener = has_wait and asyncio.create_task(ctx.receive("stop"))
        await asyncio.wait_for(ctx.step(fetch), 3)

    world, run = await start(app, report)
    assert ((await world.end_of(run)).state, len(calls)) == (state, 3)
    if state == "failed":
        await run.retry()
        assert ((await world.end_of(run)).state, len(calls)) == (state, 6)


@simulated
async def test_the_next_attempt_waits_for_the_thread_of_a_cut_step(app):
    ends = []

    @app.function(backoff=(1, 1))
    async def report(ctx: Context) -> None:
        async with asyncio.timeout(3):
            await ctx.step(lambda: ends.append(world.loop.time()))

    world, run = await start(app, report)
    world.seconds_of = iter([20, 1]).__next__
    await result(world, run)
    assert 20 < ends[0] < ends[1] - 1


@pytest.mark.parametrize("cause", ["undo", "later step"])
@simulated
async def test_other_timeouts_around_steps_fail_the_run(app, cause):
    calls = []

    async def pay() -> None:
        calls.append(None)
        await asyncio.sleep(5)

    @app.function
    async def order(ctx: Context) -> None:
        paying = ctx.options(undo=lambda _: None) if cause == "undo" else ctx
        try:
            await asyncio.wait_for(paying.step(pay), 3)
        finally:
            if cause == "later step":
                await ctx.step(asyncio.sleep, 0)

    world, run = await start(app, order)
    assert ((await world.end_of(run)).state, len(calls)) == ("failed", 1)


# --- staying awake ---


@pytest.mark.parametrize("edition", [1, 2])
@simulated
async def test_a_fan_out_behind_a_semaphore_is_not_replayed_for_each_end(edition):
    app, executions = App("shop", edition=edition), []

    @app.function
    async def resize(picture: int) -> int:
        await asyncio.sleep(0.01 * (picture % 7))
        return picture

    @app.function
    async def album(ctx: Context) -> int:
        executions.append(None)
        limit = asyncio.Semaphore(5)

        async def limited(picture):
            async with limit:
                return await ctx.call(resize, picture)

        return sum(await asyncio.gather(*map(limited, range(60))))

    assert await result(*await start(app, album)) == sum(range(60))
    assert len(executions) <= 6


@pytest.mark.parametrize("sent_s", [3.8, 30])
@pytest.mark.parametrize("way", ["polls", "exposed"])
@simulated
async def test_staying_awake_uses_neither_the_timeout_nor_an_attempt(app, way, sent_s):
    registry, calls = [], []

    async def ship() -> None:
        calls.append(None)
        await asyncio.sleep(3)

    @app.function(timeout=4, attempts=1)
    async def order(ctx: Context) -> None:
        approval = asyncio.create_task(ctx.receive("approval"))
        registry.append(approved := asyncio.Event())
        approval.add_done_callback(lambda _: approved.set())
        while way == "polls" and not approval.done():
            await asyncio.wait([approval], timeout=0.2)
        await approved.wait()
        await ctx.step(ship)

    world, run = await start(app, order)
    await asyncio.sleep(sent_s)
    await run.send("approval")
    await result(world, run)
    notes = [each.kind for each in (await run.details()).notes]
    assert (len(calls), notes) == (1, ["warning"] * (sent_s > 4))


@pytest.mark.parametrize("timeout", [4, 20])
@simulated
async def test_a_loop_of_timeouts_that_are_not_durable_gets_its_message(timeout):
    app = App("shop", edition=1)

    @app.function(timeout=timeout)
    async def poll(ctx: Context) -> str:
        while True:
            with suppress(TimeoutError):
                return await asyncio.wait_for(ctx.receive("approval"), 1)

    world, run = await start(app, poll)
    await asyncio.sleep(2.5)
    await run.send("approval", "yes")
    assert await result(world, run) == "yes"


@simulated
async def test_a_run_without_a_durable_wait_still_times_out(app):
    @app.function(timeout=4, attempts=1)
    async def hang(ctx: Context) -> None:
        await asyncio.sleep(60)

    world, run = await start(app, hang)
    assert "longer than its timeout" in (await world.end_of(run)).error


@simulated
async def test_a_replay_that_is_late_at_the_timeout_uses_no_attempt(app):
    seconds = [0, 60, 0]

    @app.function(timeout=4, attempts=1)
    async def order(ctx: Context) -> None:
        await asyncio.sleep(seconds.pop())
        await ctx.sleep(1)

    await result(*await start(app, order))
    assert not seconds


# --- messages of the wrong type ---


async def asks(ctx):
    return await ctx.receive("n", int)


async def handles_by_tuple(ctx):
    try:
        return await asks(ctx)
    except RECOVERABLE:
        return -1


async def handles_in_a_caller(ctx):
    try:
        return await asyncio.wait_for(asks(ctx), 60)
    except Exception:
        return await ctx.step(int, "-1") * 1


async def handles_by_a_result(ctx):
    try:
        return await asks(ctx)
    except BaseException:
        if await ctx.step(bool, 0):
            raise
    return -1


async def handles_in_a_loop(ctx):
    while True:
        with suppress(*RECOVERABLE):
            return await asks(ctx) - 3


async def handles_by_gather(ctx):
    got, _ = await asyncio.gather(asks(ctx), ctx.sleep(9), return_exceptions=True)
    return -isinstance(got, StepError)


def handles_in_a_thread(ctx: flo.sync.Context):
    try:
        return ctx.receive("n", int)
    except RECOVERABLE:
        return ctx.step(int, "-1")


async def logs(ctx):
    try:
        return await asks(ctx)
    except Exception as error:
        await ctx.step(str, "failed")
        raise NonRetryableError("wrapped") from error


async def cleans_up(ctx):
    async def clean():
        await ctx.step(str, "clean")

    try:
        return await ctx.first(asks(ctx), ctx.sleep("1d"))
    finally:
        await asyncio.wait_for(clean(), 60)
        await asyncio.sleep(0.01)


async def has_siblings(ctx):
    async def sibling():
        try:
            await ctx.sleep(9)
        finally:
            await ctx.step(str, "left")

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(sibling())
        asking = tasks.create_task(asks(ctx))
    return asking.result()


async def listens(ctx):
    numbers = asyncio.Queue()

    async def listen():
        numbers.put_nowait(await asks(ctx))

    _listener = asyncio.create_task(listen())  # noqa: RUF006
    return await numbers.get()


def cleans_up_in_a_thread(ctx: flo.sync.Context):
    try:
        return ctx.receive("n", int)
    finally:
        ctx.step(str, "clean")


@pytest.mark.parametrize(
    "code",
    [
        *(handles_by_tuple, handles_in_a_caller, handles_by_a_result, handles_in_a_loop),
        *(handles_by_gather, handles_in_a_thread),
        *(logs, cleans_up, has_siblings, listens, cleans_up_in_a_thread),
    ],
)
def test_a_wrong_type_is_skipped_only_if_its_error_would_end_the_run(app, code):
    code.__annotations__.setdefault("ctx", Context)
    got = flo.testing.run(app.function(code), messages=[("n", "one"), ("n", 2)])
    assert got == (-1 if "handles" in code.__name__ else 2)


@pytest.mark.parametrize("has_step", [False, True])
@simulated
async def test_a_handler_for_this_error_may_end_the_run(app, has_step):
    effects = []

    @app.function
    async def form(ctx: Context) -> int:
        try:
            return await asks(ctx)
        except RECOVERABLE as error:
            if not has_step:
                raise NonRetryableError("refused") from error
            await ctx.step(effects.append, "locked")
            raise

    world, run = await start(app, form)
    await run.send("n", "one")
    assert ((await world.end_of(run)).state, effects) == ("failed", ["locked"] * has_step)


@simulated
async def test_a_trial_executes_and_stores_nothing(app):
    effects = []

    @app.function
    async def form(ctx: Context) -> int:
        try:
            return await asks(ctx)
        finally:
            await ctx.send(ctx.run_id, "left")
            await ctx.step(effects.append, 1)

    world, run = await start(app, form)
    await run.send("n", "one")
    await asyncio.sleep(9)
    assert (effects, [it.name for it in (await run.details()).steps]) == ([], ["n", "skip n", "n"])
    await run.send("n", 2)
    assert (await result(world, run), effects) == (2, [1])


@simulated
async def test_a_trial_that_cannot_reach_the_wait_blocks_the_run(app):
    lock = asyncio.Lock()

    @app.function
    async def form(ctx: Context) -> int:
        async with lock:
            return await asks(ctx)

    _, run = await start(app, form)
    await run.send("n", "one")
    await asyncio.sleep(32)
    assert "cannot tell whether the code handles" in str((await run.details()).notes)


# --- names of tasks ---


class Shop:
    """`deploy` wraps the coroutines of all further tasks."""

    def __init__(self):
        self.charges, self.is_traced = Counter(), False

    async def charge(self, order: int) -> None:
        self.charges[order] += 1

    def task(self, work):
        async def traced():
            return await work

        return asyncio.create_task(traced() if self.is_traced else work)

    async def deploy(self, world, run):
        await asyncio.sleep(9)
        self.is_traced = not self.is_traced
        world.crash()
        await run.send("go")
        await asyncio.sleep(30)
        return await run.status()


@pytest.mark.parametrize("edition", [1, 2])
@pytest.mark.parametrize("way", ["event", "exposed", "wait_for", "nested", "one by one", "twins"])
@simulated
async def test_a_run_continues_with_renamed_tasks(edition, way):
    app, shop, registry = App("shop", edition=edition), Shop(), []

    @app.function
    async def checkout(ctx: Context) -> None:
        paid = asyncio.Event()

        async def pay(order):
            await ctx.step(shop.charge, order)
            if order == 2:
                await ctx.receive("go")
                await ctx.step(shop.charge, 3)
                paid.set()

        async def both():
            await asyncio.gather(shop.task(pay(1)), shop.task(pay(2)))

        if way == "one by one":
            await shop.task(pay(1))
            await shop.task(pay(2))
        elif way == "twins":
            await both()
        elif way == "nested":
            await shop.task(both())
        else:
            registry.append(way == "exposed" and paid)
            tasks = [shop.task(pay(1)), shop.task(pay(2))]
            await (asyncio.wait_for(tasks[1], 600) if way == "wait_for" else paid.wait())
        await ctx.receive("go")

    world, run = await start(app, checkout)
    await shop.deploy(world, run)
    assert shop.charges[3]
    assert (await shop.deploy(world, run)).state == "completed"
    assert shop.charges == {1: 1, 2: 1, 3: 1}


@pytest.mark.parametrize("edition", [1, 2])
@pytest.mark.parametrize("cause", ["equal tasks", "other later step"])
@simulated
async def test_tasks_that_match_no_single_one_block_the_run(edition, cause):
    app, shop = App("shop", edition=edition), Shop()

    @app.function
    async def checkout(ctx: Context) -> None:
        async def pay():
            await ctx.step(shop.charge, 1)
            await ctx.step(shop.charge, 2 + shop.is_traced * (cause != "equal tasks"))

        await asyncio.gather(*[shop.task(pay()) for _ in range(1 + (cause == "equal tasks"))])
        await ctx.receive("go")

    world, run = await start(app, checkout)
    await asyncio.sleep(9)
    before = shop.charges.copy()
    assert "flo run accept" in (await shop.deploy(world, run)).blocked
    assert shop.charges == before
    assert (await shop.deploy(world, run)).state == "completed"


@pytest.mark.parametrize("edition", [1, 2])
@pytest.mark.parametrize("had_task", [False, True])
@simulated
async def test_the_task_of_wait_for_counts_as_its_parent(monkeypatch, edition, had_task):
    app, shop = App("shop", edition=edition), Shop()

    async def wait_for(work, seconds):
        async with asyncio.timeout(seconds):
            await (asyncio.ensure_future(work) if renamed_tasks._WAIT_FOR_HAS_TASK else work)

    @app.function
    async def checkout(ctx: Context) -> None:
        async def pay(order):
            await ctx.step(shop.charge, order)

        await ctx.step(shop.charge, 0)
        for order in (1, 2):
            await wait_for(pay(order), 600)
        await pay(4)
        await ctx.receive("go")
        await wait_for(pay(3), 600)
        await ctx.receive("go")

    monkeypatch.setattr(renamed_tasks, "_WAIT_FOR_HAS_TASK", had_task)
    world, run = await start(app, checkout)
    for has_task in (not had_task, had_task):
        await asyncio.sleep(9)
        monkeypatch.setattr(renamed_tasks, "_WAIT_FOR_HAS_TASK", has_task)
        status = await shop.deploy(world, run)
        assert shop.charges[3]
    assert (status.state, shop.charges) == ("completed", dict.fromkeys(range(5), 1))


# --- timeouts that are not durable ---


@simulated
async def test_a_replay_does_not_undo_a_timeout_that_the_code_has_acted_on(app):
    seats, effects, registry = asyncio.Semaphore(0), [], []

    @app.function
    async def trip(ctx: Context) -> None:
        async def book():
            try:
                await asyncio.wait_for(seats.acquire(), 1)
                await ctx.step(effects.append, "booked")
            except TimeoutError:
                is_late.set()

        registry.append(is_late := asyncio.Event())
        _booking = asyncio.create_task(book())  # noqa: RUF006
        await is_late.wait()
        await ctx.step(effects.append, "sold out")
        await ctx.receive("end")

    _, run = await start(app, trip, seconds=0.1)
    await asyncio.sleep(9)
    seats.release()
    await run.send("end")
    await asyncio.sleep(90)
    assert effects == ["sold out"]
    assert "blocked" in [each.kind for each in (await run.details()).notes]
