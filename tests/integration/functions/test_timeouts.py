"""Code that continues after its timeout."""

import asyncio
import sys
import threading
from contextlib import suppress

import pytest

import flo.sync
from flo import App, Context, StepError
from flo.functions._runtime.interruption import timed_out
from flo.functions._runtime.task import attempt
from flo.wire.run_terms import NextRunAction
from tests.integration.functions.kit import PATIENCE_S, error_of, seen, serving
from tests.support.waiting import until

ENDS = ("completed", "failed")
"""On a busy machine, healthy code may exceed a short timeout too."""


@pytest.fixture
def app(monkeypatch):
    monkeypatch.setattr(
        attempt, "_AFTER_TIMED_OUT_CODE", attempt.TaskOutcome(NextRunAction.RELEASE, amount=20)
    )
    monkeypatch.setattr(timed_out, "GRACE_S", 0.1)
    return App(edition=2)


class Hang:
    """The first call blocks until `end`; `log` has the beginnings and that call's end."""

    def __init__(self):
        self.log = []
        self.end = threading.Event()
        self.refusals = 0

    def work(self) -> None:
        self.log.append("begin")
        if len(self.log) == 1:
            self.end.wait(2 * PATIENCE_S)
            self.log.append("end")

    async def ignore_cancels(self) -> None:
        self.log.append("begin")
        while not self.end.is_set():
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(0.01)

    async def end_after_refusals(self):
        """Lets the call return when tasks were given back for it, or have begun beside it."""
        await until(lambda: self.refusals >= 2 or len(self.log) > 1)
        self.end.set()


@pytest.fixture
def hang(monkeypatch):
    hang, is_marked = Hang(), timed_out.TaskTimeouts.is_marked

    async def counted(self):
        hang.refusals += (found := await is_marked(self))
        return found

    monkeypatch.setattr(timed_out.TaskTimeouts, "is_marked", counted)
    yield hang
    hang.end.set()


def define(app, hang, kind):
    limit = "300ms"

    def job() -> None:
        hang.work()

    def blocking(ctx: flo.sync.Context) -> None:
        hang.work()

    async def whole(ctx: Context) -> None:
        await ctx.step(hang.work)

    async def step(ctx: Context) -> None:
        await ctx.options(timeout=limit).step(hang.work)

    async def fallback(ctx: Context) -> None:
        with suppress(StepError):
            await ctx.options(timeout=limit, attempts=1).step(hang.work)
        await ctx.step(hang.work)

    async def next_round(ctx: Context, is_first: bool = True) -> None:
        with suppress(StepError):
            await ctx.options(timeout=limit, attempts=1).step(hang.work)
        if is_first:
            ctx.continue_as_new(False)

    async def undo(ctx: Context) -> None:
        ctx.compensate(hang.work)
        await ctx.options(timeout=limit, attempts=1).step(hang.work)

    timeout = limit if kind in ("job", "blocking", "whole") else None
    return app.function(timeout=timeout, backoff=0)(locals()[kind])


@pytest.mark.parametrize(
    "kind", ["job", "blocking", "whole", "step", "fallback", "next_round", "undo"]
)
async def test_no_worker_begins_an_attempt_beside_timed_out_code(node, client, app, hang, kind):
    function = define(app, hang, kind)
    async with serving(client, app) as host:
        run = await client.start(function)
        await until(lambda: len(host.timed_out) == 1 and (hang.refusals or len(hang.log) > 1))
    hang.refusals = 0
    async with serving(node.client(), app):
        await hang.end_after_refusals()
        if kind == "undo":
            assert "timeout of 0.3 s" in await error_of(run)
        else:
            await run.result(PATIENCE_S)
    assert hang.log[:3] == ["begin", "end", "begin"]
    await until(lambda: not host.timed_out)


@pytest.mark.parametrize("is_step", [False, True])
async def test_a_final_timeout_is_told_and_holds_only_its_key(node, client, app, hang, is_step):
    def job(order: dict) -> None:
        if order["account"] == "a":
            hang.work()

    async def durable(ctx: Context, order: dict) -> None:
        await ctx.options(timeout=order.get("limit", 30)).step(job, order)

    options = {"attempts": 1, "concurrency": 1, "key": "account"}
    function = app.function(timeout=None if is_step else 1, **options)(durable if is_step else job)
    async with serving(client, app):
        first = await client.start(function, {"account": "a", "limit": 0.3})
        assert "longer than its timeout" in await error_of(first)
    async with serving(node.client(), app):
        second = await client.start(function, {"account": "a"})
        other = await client.start(function, {"account": "b"})
        await seen(other, lambda details: details.status.state in ENDS)
        await hang.end_after_refusals()
        await seen(second, lambda details: details.status.state in ENDS)
    assert hang.log == ["begin", "end", "begin"]


async def test_the_marker_of_a_lost_worker_expires(node, client, app, hang):
    function, doomed = define(app, hang, "job"), node.client()
    async with serving(doomed, app):
        run = await client.start(function)
        await until(lambda: hang.refusals)
    await doomed.close()
    await node.clock.advance("11s")
    async with serving(client, app):
        await run.result(PATIENCE_S)
    assert hang.log[:2] == ["begin", "begin"]


async def test_edition_1_goes_on_and_the_host_counts_the_call(client, app, hang):
    app, counts = App(edition=1), []
    function = define(app, hang, "job")
    async with serving(client, app) as host:
        host.timed_out.on_new = lambda: counts.append(len(host.timed_out))
        await client.call(function, timeout=PATIENCE_S)
        await until(lambda: counts)
        assert (counts[0], hang.log[:2]) == (1, ["begin", "begin"])
        hang.end.set()
        await until(lambda: not host.timed_out)


@pytest.mark.parametrize("kind", ["job", "step", "whole"])
async def test_a_coroutine_that_ignores_its_timeout_delays_no_stop(client, app, hang, kind):
    async def job() -> None:
        await hang.ignore_cancels()

    async def durable(ctx: Context) -> None:
        await (ctx.options(timeout="300ms") if kind == "step" else ctx).step(job)

    timeout = None if kind == "step" else "300ms"
    function = app.function(timeout=timeout, backoff=0)(job if kind == "job" else durable)
    async with serving(client, app) as host:
        await client.start(function)
        await until(lambda: host.timed_out)
    assert hang.log == ["begin"]
    hang.end.set()
    await until(lambda: not host.timed_out)


PROGRAM = """
import asyncio, sys, threading, time, flo

app, stopped = flo.App(edition=2), threading.Event()

@app.function(timeout="200ms", attempts=1)
def hangs() -> None:
    threading.Event().wait()

def loses() -> None:
    stopped.wait()
    time.sleep(0.3)
    print("finished; its threads are daemons:", threading.Thread().daemon)

@app.function
async def races(ctx: flo.Context) -> None:
    await ctx.first(ctx.step(loses), ctx.sleep(0.1))

async def main():
    async with flo.FloClient(sys.argv[1]) as client, client.new_worker(app) as worker:
        working = asyncio.create_task(worker.start())
        await asyncio.gather(client.call(hangs), client.call(races), return_exceptions=True)
    await working
    stopped.set()

asyncio.run(main())
"""


async def test_the_exit_waits_for_abandoned_code_unless_it_has_timed_out(node):
    pipe = asyncio.subprocess.PIPE
    program = await asyncio.create_subprocess_exec(
        sys.executable, "-c", PROGRAM, node.endpoint, stdout=pipe, stderr=pipe
    )
    try:
        output, errors = await asyncio.wait_for(program.communicate(), 2 * PATIENCE_S)
    finally:
        if program.returncode is None:
            program.kill()
    assert (program.returncode, output) == (0, b"finished; its threads are daemons: False\n"), (
        errors
    )
