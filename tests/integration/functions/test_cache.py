"""Suspended runs that stay in their worker's cache, and all that makes a worker replay them."""

import asyncio
import gc
import weakref
from collections import Counter
from contextlib import suppress

import pytest

import flo.sync
from flo import Context, ValidationError, current_run
from flo.functions._runtime.worker import run_cache
from flo.wire.messages.run import RunDetails, RunTaskReport
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import NextRunAction
from tests.integration.functions.kit import PATIENCE_S, error_of, in_state, seen
from tests.support.caches import watch_caches


class Chat:
    """Adds up its messages until one is 0."""

    def __init__(self, app, **options):
        self.app = app
        self.events = Counter()
        self.function = app.function(name="chat", **{"cached_runs": 10, **options})(self.chat)

    async def echo(self, number: int) -> int:
        self.events["step"] += 1
        return number

    async def chat(self, ctx: Context) -> int:
        self.events["begun"] += 1
        try:
            total = await ctx.step(self.echo, 1)
            while number := await ctx.receive("add", int):
                if number < 0:
                    ctx.continue_as_new(None)
                total += await ctx.step(self.echo, number)
            return total
        finally:
            self.events["closed"] += 1

    @property
    def alive(self):
        return self.events["begun"] - self.events["closed"]


@pytest.fixture
def chat(app):
    return Chat(app)


async def asleep(run, steps):
    await seen(run, lambda it: it.status.state == "waiting" and len(it.steps) == steps)


async def until(holds):
    async with asyncio.timeout(PATIENCE_S):
        while not holds():  # noqa: ASYNC110
            await asyncio.sleep(0.005)


async def last_word(run):
    await run.send("add", 0)
    return await run.result(PATIENCE_S)


async def test_runs_return_to_their_workers_and_take_no_slot(node, client, chat):
    for _ in range(2):
        node.serve(chat.app, concurrency=1)
    runs = [await client.start(chat.function) for _ in range(4)]
    for turn in range(1, 4):
        for run in runs:
            await asleep(run, 2 * turn)
            await run.send("add", 10)
    assert [await last_word(run) for run in runs] == [31] * 4
    assert chat.events == {"begun": 4, "closed": 4, "step": 16}


@pytest.mark.parametrize("change", ["patch", "pause", "retry", "delete", "continue"])
async def test_a_changed_run_is_replayed(node, client, chat, change):
    node.serve(chat.app)
    run = await client.start(chat.function, key="same")
    await run.send("add", 10)
    await asleep(run, 4)
    if change == "patch":
        await run.patch(0, 100)
    elif change == "pause":
        await run.pause(), await run.resume()
    elif change == "continue":
        await run.send("add", -1)
    else:
        await run.cancel()
        await (run.retry(2) if change == "retry" else client.runs.delete("chat", key="same"))
        run = await client.start(chat.function, key="same")
    assert await last_word(run) == {"patch": 110, "pause": 11, "retry": 11}.get(change, 1)
    assert chat.events["begun"] == 2
    await until(lambda: not chat.alive)


async def test_a_cancelled_saga_is_rolled_back(node, client, app):
    undone = []

    @app.function(cached_runs=1)
    async def saga(ctx: Context) -> None:
        for number in range(3):
            ctx.compensate(undone.append, await ctx.step(abs, number))
            await ctx.receive("next")

    node.serve(app)
    run = await client.start(saga)
    await asleep(run, 3)
    await run.send("next")
    await asleep(run, 6)
    await run.cancel()
    await in_state(run, "cancelled")
    assert undone == [1, 0]


async def test_a_worker_that_stops_closes_its_runs_for_another(node, client, chat):
    worker = client.new_worker(chat.app)
    working = asyncio.create_task(worker.start())
    run = await client.start(chat.function)
    await asleep(run, 2)
    worker.stop()
    await working
    assert not chat.alive
    await run.send("add", 10)
    await node.clock.jump(1)
    node.serve(chat.app)
    assert await last_word(run) == 11


async def test_a_report_without_a_response_leaves_nothing_cached(node, client, chat):
    gateway, write = client.runs._gateway, client.runs._gateway.write

    async def losing(body, slot):
        answer = await write(body, slot)
        if isinstance(body, RunTaskReport) and body.next == NextRunAction.WAIT:
            gateway.write = write
            await in_state(client.runs.get(format_id(body.run)), "running")
            return await write(body, slot)  # As after a failover: the next task has fenced it.
        return answer

    gateway.write, worker = losing, client.new_worker(chat.app)
    async with worker:
        working = asyncio.create_task(worker.start())
        run = await client.start(chat.function)
        await asleep(run, 2)
        await run.send("add", 10)
        assert await last_word(run) == 11
    await working
    assert chat.events == {"begun": 2, "closed": 2, "step": 2}


@pytest.mark.parametrize("limit", ["runs", "bytes", "time"])
async def test_the_cache_is_bounded(node, client, app, monkeypatch, limit):
    class State:
        """Stands for the local values of a run."""

    states = weakref.WeakSet()
    monkeypatch.setattr(run_cache, "BYTES_MAX", 25_000 if limit == "bytes" else 1 << 20)
    monkeypatch.setattr(run_cache, "IDLE_S", 0.01 if limit == "time" else 600)

    @app.function(cached_runs=2 if limit == "runs" else 100)
    async def hold(ctx: Context) -> int:
        states.add(state := State())
        text = await ctx.step(str.ljust, "", 10_000)
        await ctx.receive("add")
        return len(text) if state else 0

    node.serve(app)
    runs = [await client.start(hold) for _ in range(5)]
    gc.disable()
    try:
        await asyncio.gather(*(asleep(run, 2) for run in runs))
        await until(lambda: len(states) == (0 if limit == "time" else 2))
    finally:
        gc.enable()
    assert [await last_word(run) for run in runs] == [10_000] * 5


async def test_a_def_function_has_its_timeout_for_each_task(node, client, app, caplog):
    begun, attempts = [], []

    @app.function(cached_runs=1, timeout="400ms", attempts=1)
    def slow(ctx: flo.sync.Context) -> None:
        begun.append(True)
        ctx.sleep("500ms")
        attempts.append((current_run().is_cancelled, current_run().is_replaying))
        ctx.step(asyncio.sleep, 60)

    node.serve(app)
    assert "timeout of 0.4 s" in await error_of(await client.start(slow))
    assert (begun, attempts) == ([True], [(False, False)])


async def test_code_that_goes_on_between_tasks_is_replayed(node, client, app):
    timeouts, steps = [], []

    @app.function(cached_runs=1)
    async def impatient(ctx: Context) -> str:
        with suppress(TimeoutError):
            async with asyncio.timeout(None) as timeout:
                timeouts.append(timeout)
                return await ctx.receive("add") or "received"
        await ctx.step(steps.append, ctx.now().isoformat())
        return "gave up"

    node.serve(app)
    run = await client.start(impatient)
    await asleep(run, 1)
    timeouts[0].reschedule(0)
    await until(timeouts[0].expired)
    assert (await last_word(run), steps) == ("received", [])


async def test_a_changed_secret_causes_a_replay(node, client, app):
    @app.function(cached_runs=1, secrets="TOKEN")
    async def reader(ctx: Context) -> str:
        token = ctx.secrets["TOKEN"]
        await ctx.receive("add")
        return token

    await client.secrets.set("TOKEN", "old")
    node.serve(app)
    run = await client.start(reader)
    await asleep(run, 1)
    await client.secrets.set("TOKEN", "new")
    assert await last_word(run) == "new"


async def test_early_events_and_large_messages_need_no_replay(node, client, app, monkeypatch):
    adopted = watch_caches(monkeypatch)

    @app.function(cached_runs=1)
    async def listener(ctx: Context) -> list[int]:
        return [await ctx.wait_for("said", int), len(await ctx.receive("text", str))]

    run = await client.start(listener)
    await client.emit("said", 7)
    node.serve(app)
    await seen(run, lambda it: it.status.state == "waiting" and it.steps[-1].name == "text")
    await run.send("text", "x" * 300_000)
    assert (await run.result(PATIENCE_S), adopted) == ([7, 300_000], [True, True])


async def test_a_turn_reads_few_steps_while_an_old_wait_is_open(node, client, app):
    gateway, ask, counts = client.runs._gateway, client.runs._gateway.ask, []

    async def counting(body, slot, wait_ms=0):
        answer = await ask(body, slot, wait_ms)
        parts = [answer] if isinstance(answer, RunDetails) else getattr(answer, "tasks", ())
        counts.extend(len(each.steps) for each in parts)
        return answer

    async def talk(ctx):
        for turn in range(30):
            await ctx.step(abs, turn)
            await ctx.sleep(0)
        await ctx.receive("never")

    @app.function(cached_runs=1)
    async def agent(ctx: Context) -> object:
        return await ctx.first(ctx.receive("add"), talk(ctx))

    gateway.ask = counting
    async with client.new_worker(app) as worker:
        working = asyncio.create_task(worker.start())
        run = await client.start(agent)
        await until(lambda: len(counts) > 60)
        most = max(counts)
        assert await last_word(run) == 0
    await working
    assert most <= 18


def test_the_option_is_checked(app):
    async def job() -> None: ...

    def blocking(ctx: flo.sync.Context) -> None: ...

    for code, count, text in ((job, 1, "a job"), (blocking, 1001, "thread"), (job, -1, "0 to")):
        with pytest.raises(ValidationError, match=text):
            app.function(cached_runs=count)(code)
