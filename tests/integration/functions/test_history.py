"""`Run.history`, `Run.details(at=)` and `Run.patch`."""

import asyncio
from datetime import UTC, datetime

import pytest

from flo import (
    BadRequestError,
    ConflictError,
    Context,
    NonRetryableError,
    NotFoundError,
    ValidationError,
)
from flo.wire.run_terms import DATA_BYTES_MAX, TIMELINE_MAX, RunControlAction
from flo.wire.status import Ran, Reason
from tests.integration.functions.kit import error_of, in_state


def price() -> int:
    return 100


def charge(cents: int) -> str:
    raise NonRetryableError("no card")


@pytest.fixture
async def run(node, client, app):
    """It has done one step, and waits for a message."""

    @app.function
    async def order(ctx: Context) -> list[object]:
        cents = await ctx.step(price)
        return [cents, await ctx.receive("approval"), await ctx.step(charge, cents)]

    node.serve(app)
    started = await client.start(order)
    await in_state(started, "waiting")
    return started


def statuses(details):
    return [(step.status, step.output) for step in details.steps]


async def test_each_moment_of_a_run_can_be_read_again(node, run):
    moments = []

    async def remember(state):
        moments.append((node.clock.wall_ms() + 30_000, await in_state(run, state)))
        await node.clock.advance("1m")

    await remember("waiting")
    await run.pause()
    await run.patch("price", 80, reason="a voucher")
    await remember("ready")
    await run.patch(1, True)
    await remember("ready")
    await run.resume()
    await remember("failed")
    await run.retry()
    await remember("failed")
    await run.patch("charge", "receipt")
    await run.retry()
    assert await run.result() == [80, True, "receipt"]
    await remember("completed")
    await run.retry(from_step=0)
    await remember("waiting")
    await run.cancel("enough")
    await remember("cancelled")

    for at_ms, then in moments:
        found = await run.details(at_ms)
        assert (found.status.state, found.status.paused) == (then.status.state, then.status.paused)
        assert (statuses(found), found.notes) == (statuses(then), then.notes)
        assert (found.output, found.error) == (then.output, then.error)
    at = datetime.fromtimestamp(moments[1][0] / 1000, UTC)
    assert (await run.details(at)).notes[-1].detail == "step 0 was: 100"

    history = await run.history()
    assert [each.type for each in history if each.significant] == [
        *("run.created", "run.started", "run.paused", "step.patched", "step.patched"),
        *("run.resumed", "step.failed", "run.failed", "run.retried", "step.failed", "run.failed"),
        *("step.patched", "run.retried", "run.completed", "run.retried", "run.cancelled"),
    ]
    edits = [it for it in history if it.type == "step.patched"]
    assert [(it.step, it.name, it.former, it.output, it.reason) for it in edits] == [
        (0, "price", b"100", b"80", "a voucher"),
        (1, "approval", None, b"true", ""),
        (3, "charge", b"NonRetryableError: no card", b'"receipt"', ""),
    ]
    assert (history[-1].summary, history[-1].reason) == ("The run was cancelled: enough", "enough")
    with pytest.raises(NotFoundError, match="did not exist at that time"):
        await run.details(history[0].at_ms - 1)
    with pytest.raises(ValidationError, match="expected a datetime"):
        await run.details(1.5)


async def test_a_patch_says_what_is_wrong(node, client, app):
    working, go_on = asyncio.Event(), asyncio.Event()

    async def slow() -> None:
        working.set()
        await go_on.wait()
        raise ConnectionError

    @app.function
    async def twice(ctx: Context) -> None:
        await ctx.step(price)
        await ctx.step(price)
        await ctx.sleep("1ms")
        await ctx.options(backoff="1h").step(slow)

    node.serve(app)
    run = await client.start(twice)
    await working.wait()
    with pytest.raises(ConflictError, match="pause it"):
        await run.patch(0, 1)
    go_on.set()
    await in_state(run, "waiting")
    for step, value, said in (
        ("price", 1, "2 steps have the name 'price'.* 0 or 1"),
        ("slow", 1, "no step 'slow'"),
        (3, 1, "is a failed attempt"),
        (4, 1, "no step 4"),
        (-1, 1, "step of -1"),
        (0, object(), "the value"),
    ):
        with pytest.raises(ValidationError, match=said):
            await run.patch(step, value)
    last = (await run.history())[-1]
    assert last.summary == "An attempt of the step 'slow' failed: ConnectionError"


@pytest.mark.parametrize(
    ("reason", "said"),
    [(Reason.UNKNOWN_OP, "upgrade"), (Reason.OUT_OF_RANGE, "order of 5: 0 to 4 allowed")],
)
async def test_a_cluster_that_knows_no_edits_is_patched(run, monkeypatch, reason, said):
    write = run._gateway.write

    async def older(body, slot):
        if body.order == RunControlAction.EDIT:
            raise BadRequestError(said, reason=reason, ran=Ran.NO)
        return await write(body, slot)

    await run.pause()
    monkeypatch.setattr(run._gateway, "write", older)
    await run.patch(0, 80, reason="lost")
    await run.patch(1, True)
    first, second = (await run.history())[-2:]
    assert (first.type, first.reason) == ("step.patched", "")
    assert [(it.former, it.output) for it in (first, second)] == [(b"100", b"80"), (None, b"true")]


async def test_edits_outlast_other_notes_and_keep_long_outputs(run):
    long, longest = b"1" * 900_000, b"2" * DATA_BYTES_MAX
    await run.pause()
    for value in long, b"3", longest:
        await run.patch(0, value)
    edits = [(it.former, it.output) for it in (await run.history())[-3:]]
    assert edits == [(b"100", long), (long, b"3"), (b"3", longest)]
    await run.patch(0, 4)

    async def toggle():
        await asyncio.gather(*[order() for _ in range(100) for order in (run.resume, run.pause)])

    while "history.trimmed" not in [each.type for each in await run.history()]:
        await toggle()
    history = await run.history()
    assert len(history) < TIMELINE_MAX + 20
    assert [it.former for it in history if it.former] == [b"100", long, longest]


async def test_a_rollback_is_in_the_history(node, client, app):
    def refund() -> None: ...

    @app.function
    async def trip(ctx: Context) -> None:
        await ctx.step(price)
        ctx.compensate(refund)
        await ctx.step(charge, 1)

    node.serve(app)
    await error_of(run := await client.start(trip))
    error = (await run.details()).error
    undone = [(it.type, it.summary) for it in await run.history() if "saga" in it.type]
    assert undone == [
        ("saga.compensation.registered", "The compensation 'refund' was registered"),
        ("saga.rollback.started", f"The rollback began: {error}"),
        ("saga.compensation.started", "The compensation 'refund' began"),
        ("saga.compensation.completed", "The compensation 'refund' completed"),
        ("saga.rollback.ended", "The rollback ended"),
    ]
    assert [it.name for it in await run.history() if it.type == "step.completed"] == ["price"]
