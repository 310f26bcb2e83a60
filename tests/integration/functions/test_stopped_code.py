"""Cancelled and timed-out code, and what it has started, does not overlap its successor."""

import asyncio

import pytest

from flo import App, Context, current_run
from flo._util.process_tree import age_s
from flo.functions._runtime.interruption import stopped_code
from flo.functions._runtime.interruption.timed_out import TaskTimeouts
from flo.functions._runtime.task import attempt
from flo.functions._store import leases
from flo.wire.run_terms import NextRunAction
from tests.integration.functions.kit import PATIENCE_S, error_of, serving
from tests.integration.functions.lasting_work import WAITS_FOR_INPUT, Work, define
from tests.support.systems import linux_only
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(leases, "_TOUCH_EVERY_S_MAX", 0.02)
    retry = attempt.TaskOutcome(NextRunAction.RELEASE, amount=20)
    monkeypatch.setattr(attempt, "_AFTER_TIMED_OUT_CODE", retry)


@pytest.fixture
async def work():
    work = Work()
    yield work
    work.end()


PROGRAMS = [
    pytest.param(each, marks=linux_only)
    for each in ("run_program", "gather_programs", "program_step")
]


@pytest.mark.parametrize(
    "kind", ["job", "blocking", "step", "offload", "clean_up_slowly", *PROGRAMS]
)
async def test_the_next_run_of_a_key_waits_for_cancelled_code(client, app, work, kind, monkeypatch):
    function, touches, touch = define(app, work, kind, concurrency=1), [], stopped_code.touch

    async def counted(*args, release):
        touches.append(await touch(*args, release=release))

    monkeypatch.setattr(stopped_code, "touch", counted)
    async with serving(client, app):
        first = await client.start(function)
        await until(lambda: work.log)
        assert not work.has_seen_cancel
        await first.cancel()
        second = await client.start(function)
        await until(lambda: len(work.log) > 1 or (work.has_seen_cancel and len(touches) > 2))
        work.end()
        await second.result(PATIENCE_S)
    assert work.log == ["begin", "end", "begin"]


async def test_code_that_ends_before_its_worker_hears_of_the_cancel_frees_its_slot(client, app):
    @app.function(concurrency=1, lease="1h")
    async def edit(cancels: bool) -> None:
        if cancels:
            await client.runs.get(current_run().id).cancel()

    async with serving(client, app):
        await client.start(edit, True)
        await (await client.start(edit, False)).result(PATIENCE_S)


async def test_cancelled_code_counts_as_hung_after_its_grace(client, app, work, monkeypatch):
    monkeypatch.setattr(stopped_code, "GRACE_S", 0.01)
    function = define(app, work, "job", concurrency=1)
    async with serving(client, app) as host:
        run = await client.start(function)
        await until(lambda: work.log)
        await run.cancel()
        await until(lambda: len(host.timed_out) == 1)
        work.end()
        await until(lambda: not host.timed_out)


async def test_in_edition_1_the_next_run_begins_at_once(client, work):
    app = App(edition=1)
    function = define(app, work, "job", concurrency=1)
    async with serving(client, app):
        first = await client.start(function)
        await until(lambda: work.log)
        await first.cancel()
        await (await client.start(function)).result(PATIENCE_S)
        await until(lambda: work.has_seen_cancel)
    assert work.log == ["begin", "begin"]


@pytest.mark.parametrize("kind", ["offload", *PROGRAMS])
async def test_a_retry_waits_for_what_timed_out_code_has_started(
    client, app, work, kind, monkeypatch
):
    refusals, is_marked = [], TaskTimeouts.is_marked

    async def counted(self):
        refusals.append(await is_marked(self))
        return refusals[-1]

    monkeypatch.setattr(TaskTimeouts, "is_marked", counted)
    function = define(app, work, kind, timeout="300ms", backoff=0.001)
    async with serving(client, app):
        run = await client.start(function)
        await until(lambda: len(work.log) > 1 or sum(refusals) > 1)
        assert work.has_seen_cancel
        work.end()
        await run.result(PATIENCE_S)
    assert work.log[:3] == ["begin", "end", "begin"]


@linux_only
async def test_a_program_that_is_older_than_the_task_holds_nothing_up(client, app):
    shared = await asyncio.create_subprocess_exec(*WAITS_FOR_INPUT, stdin=-1)
    await until(lambda: age_s(shared.pid) > 0.1)

    @app.function(timeout="100ms", attempts=2, backoff=0.001)
    async def ask() -> None:
        program = shared
        await program.wait()

    try:
        async with serving(client, app):
            assert "timeout" in await error_of(await client.start(ask))
    finally:
        await shared.communicate(b"\n")


async def test_a_step_that_loses_a_race_sees_that(client, app, work):
    async def rival() -> None:
        await until(lambda: work.log)

    async def note() -> None:
        await until(lambda: work.has_seen_cancel)
        assert not current_run().is_cancelled

    @app.function(attempts=1)
    async def race(ctx: Context) -> None:
        await ctx.first(ctx.step(work.block), ctx.step(rival))
        await ctx.step(note)

    async with serving(client, app):
        await (await client.start(race)).result(PATIENCE_S)


async def test_the_step_of_a_cancelled_saga_sees_that_and_its_undo_does_not(client, app, work):
    undone = []

    def undo() -> None:
        undone.append(current_run().is_cancelled)

    @app.function
    async def saga(ctx: Context) -> None:
        ctx.compensate(undo)
        await ctx.step(work.block)
        await ctx.sleep("1h")

    async with serving(client, app):
        run = await client.start(saga)
        await until(lambda: work.log)
        await run.cancel()
        await until(lambda: work.has_seen_cancel)
        work.end()
        await until(lambda: undone)
    assert undone == [False]
