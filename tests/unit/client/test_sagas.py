"""`ctx.compensate`, on the worker's own code without a server."""

import asyncio

import pytest

import flo.sync
from flo import App, Context, NonRetryableError, RunFailedError, StepError, ValidationError
from flo.functions._runtime.task import attempt as _attempt
from flo.testing import record, run


class Agency:
    def __init__(self):
        self.log = []

    async def book(self, part):
        if part == "car":
            raise NonRetryableError("no car")
        self.log.append(f"+{part}")
        return part

    async def cancel(self, part):
        self.log.append(f"-{part}")
        return object()

    async def cancel_later(self, part):
        """Its first attempt fails, so the rollback continues in another task."""
        self.log.append(f"?{part}")
        if self.log.count(f"?{part}") == 1:
            raise OSError("busy")

    async def reserve(self, ctx, part):
        ctx.compensate(self.cancel, await ctx.step(self.book, part))


@pytest.fixture
def agency():
    return Agency()


def test_undos_run_in_reverse_and_the_run_fails_with_its_error(agency):
    @App(edition=2).function
    async def trip(ctx: Context, parts: list[str]) -> None:
        for part in parts:
            await agency.reserve(ctx, part)
            await ctx.sleep("1d")

    assert record(trip, ["flight"]).compensations == []
    agency.log.clear()
    ended = record(trip, ["flight", "hotel", "car", "boat"])
    assert agency.log == ["+flight", "+hotel", "-hotel", "-flight"]
    assert ended.error == "StepError: book failed: NonRetryableError: no car"
    assert ended.compensations == ["cancel", "cancel"]


@pytest.mark.parametrize("attempts", [1, 2, 3])
@pytest.mark.parametrize("sleeps", [False, True])
def test_only_the_last_attempt_rolls_back(agency, attempts, sleeps):
    @App(edition=2).function(attempts=attempts)
    async def trip(ctx: Context, failures: int) -> None:
        await agency.reserve(ctx, "flight")
        if sleeps:
            await ctx.sleep(1)
        if agency.log.count("fails") < failures:
            agency.log.append("fails")
            raise OSError("down")

    run(trip, attempts - 1)
    assert "-flight" not in agency.log
    agency.log.clear()
    with pytest.raises(RunFailedError, match="OSError: down") as raised:
        run(trip, 9)
    assert agency.log == ["+flight", *["fails"] * attempts, "-flight"]
    assert isinstance(raised.value.__cause__, OSError)


def test_a_caught_failure_undoes_nothing(agency):
    @App(edition=2).function
    async def trip(ctx: Context) -> None:
        await agency.reserve(ctx, "flight")
        with pytest.raises(StepError):
            await agency.reserve(ctx, "car")

    run(trip)
    assert agency.log == ["+flight"]


def test_a_failing_undo_has_its_own_attempts_and_the_rest_still_run(agency, caplog):
    def broken():
        agency.log.append("try")
        raise OSError("gone")

    @App(edition=2).function
    async def trip(ctx: Context) -> None:
        await agency.reserve(ctx, "flight")
        ctx.options(attempts=5, name="refund").compensate(broken)
        ctx.compensate(lambda: ctx.sleep(1))
        await ctx.call("pay")

    ended = record(trip, calls={"pay": NonRetryableError("poor")})
    assert agency.log == ["+flight", *["try"] * 5, "-flight"]
    assert ended.error == "StepError: pay failed: NonRetryableError: poor"
    sleeper, refund, cancel = ended.steps[-3:]
    assert "ctx is used inside a step" in sleeper.error
    assert (refund.name, refund.error, cancel.status) == ("refund", "OSError: gone", "done")
    assert caplog.text.count("the compensation refund failed") == 1


@pytest.mark.parametrize("then", ["returns", "raises", "steps", "posts", "checkpoint", "hangs"])
def test_a_rollback_goes_on_whatever_the_code_does_then(agency, then):
    @App(edition=2).function
    async def trip(ctx: Context) -> None:
        await agency.reserve(ctx, "flight")
        ctx.compensate(agency.cancel_later, "hotel")
        if "?hotel" not in agency.log:
            raise NonRetryableError("first")
        if then == "raises":
            raise OSError("second")
        if then == "steps":
            await agency.reserve(ctx, "boat")
        if then == "posts":
            ctx.outbox.kv.incr("trips")
            ctx.compensate(agency.cancel, "count")
            await ctx.emit("booked")
        if then == "checkpoint":
            await ctx.checkpoint()
        if then == "hangs":
            await asyncio.Event().wait()

    sent = []
    assert record(trip, outbox=sent).error == "NonRetryableError: first"
    assert (agency.log, sent) == (["+flight", "?hotel", "?hotel", "-flight"], [])


@pytest.mark.parametrize("hangs", [False, True])
def test_an_undo_waits_for_a_replay_that_registers_it(agency, monkeypatch, hangs):
    tasks = []
    # The limit is short only for the second replay, which never ends by itself.
    monkeypatch.setattr(_attempt, "_SEALED_MS", 1 if hangs else 30_000)

    @App(edition=2).function
    async def trip(ctx: Context) -> None:
        tasks.append(None)
        if len(tasks) == 2:
            monkeypatch.undo()
            if hangs:
                await asyncio.Event().wait()
            raise OSError("no configuration")
        ctx.compensate(agency.cancel_later, await ctx.step(agency.book, "flight"))
        raise NonRetryableError("no money")

    assert record(trip).error == "NonRetryableError: no money"
    assert agency.log == ["+flight", "?flight", "?flight"]


def test_code_that_fails_before_its_stored_steps_blocks_and_undoes_nothing(agency):
    @App(edition=2).function
    async def trip(ctx: Context) -> None:
        if agency.log:
            raise OSError("no configuration")
        await agency.reserve(ctx, "flight")
        await ctx.sleep(1)

    with pytest.raises(flo.ValidationError, match=r"would be blocked: .*no configuration"):
        record(trip)
    assert agency.log == ["+flight"]


@pytest.mark.parametrize("way", ["step", "call"])
def test_other_branches_finish_what_they_have_begun_and_begin_nothing(agency, way):
    app, failed = App(edition=2), asyncio.Event()

    @app.function
    async def slow(part: str) -> str:
        await failed.wait()
        return await agency.book(part)

    @app.function
    async def trip(ctx: Context) -> None:
        async def flight():
            ctx.compensate(agency.cancel_later, await getattr(ctx, way)(slow, "flight"))
            await agency.reserve(ctx, "boat")

        try:
            await asyncio.gather(flight(), ctx.receive("never"), agency.reserve(ctx, "car"))
        except StepError:
            failed.set()
            raise

    ended = record(trip)
    assert agency.log == ["+flight", "?flight", "?flight"]
    assert "no car" in ended.error
    assert [step.status for step in ended.steps if step.name == "never"] == ["abandoned"]


def test_a_function_without_undos_does_not_wait_for_its_branches(agency):
    async def bill(ctx):
        await ctx.step(asyncio.Event().wait)
        agency.compensate("a method of the program's own")

    @App(edition=2).function
    async def trip(ctx: Context) -> None:
        await asyncio.gather(bill(ctx), ctx.step(agency.book, "car"))

    assert [step.name for step in record(trip).steps] == ["book"]


def test_an_undo_before_a_step_covers_the_cancel_of_a_task_group(agency, monkeypatch):
    monkeypatch.setattr("flo.functions._runtime.durable.cut_code.GUESSED_SHIELD_S", 0.01)

    @App(edition=2).function
    async def trip(ctx: Context) -> None:
        async def flight():
            ctx.compensate(agency.cancel_later, "flight")
            await ctx.step(asyncio.Event().wait)

        async with asyncio.TaskGroup() as group:
            group.create_task(flight())
            group.create_task(agency.reserve(ctx, "car"))

    assert "no car" in record(trip).error
    assert agency.log == ["?flight", "?flight"]


@pytest.mark.parametrize(
    ("mistake", "error"),
    [
        (lambda ctx: ctx.call("unknown"), "pass its result in calls="),
        (lambda ctx: ctx.compensate(asyncio.sleep(0)), "not ctx.compensate(f(x))"),
    ],
)
def test_a_refusal_rolls_back_too(agency, mistake, error):
    @App(edition=2).function
    async def trip(ctx: Context) -> None:
        await agency.reserve(ctx, "flight")
        await mistake(ctx)

    assert error in record(trip).error
    assert agency.log == ["+flight", "-flight"]


@pytest.mark.parametrize(("edition", "log"), [(1, ["+flight", "-flight"]), (2, ["+flight"])])
def test_a_result_that_cannot_be_stored_rolls_back_only_in_edition_1(agency, edition, log):
    @App(edition=edition).function
    async def trip(ctx: Context) -> None:
        await agency.reserve(ctx, "flight")
        await ctx.step(object)

    with pytest.raises(RunFailedError if edition == 1 else ValidationError, match="plain JSON"):
        run(trip)
    assert agency.log == log


def test_a_blocking_function_has_undos(agency):
    @App(edition=2).function
    def trip(ctx: flo.sync.Context) -> None:
        for part in ("flight", "hotel", "car"):
            ctx.compensate(agency.cancel_later, part=ctx.step(agency.book, part))

    assert record(trip).compensations == ["cancel_later"] * 2
    assert agency.log == ["+flight", "+hotel", "?hotel", "?hotel", "?flight", "?flight"]
