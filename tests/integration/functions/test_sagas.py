"""Rollbacks on a node: a killed worker, timeouts, orders from outside."""

import asyncio
import signal
import sys
from pathlib import Path

import pytest

from flo import Context, NonRetryableError
from tests.integration.functions import doomed_saga
from tests.integration.functions.kit import PATIENCE_S, error_of, seen
from tests.support.editions import both_editions
from tests.support.waiting import until


async def test_a_rollback_goes_on_where_its_worker_was_killed(node, client, tmp_path):
    effects = tmp_path / "effects"
    run = await client.start(doomed_saga.trip, str(effects))
    command = (sys.executable, "-m", doomed_saga.__name__, node.endpoint)
    process = await asyncio.create_subprocess_exec(*command, cwd=Path(__file__).parents[3])
    try:
        assert await asyncio.wait_for(process.wait(), 4 * PATIENCE_S) == -signal.SIGKILL
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    for _ in range(2):  # The two steps of its lease.
        node.clock._ahead_ms += 10_000
        await node._look()
    node.serve(doomed_saga.app)
    assert await error_of(run) == f"NonRetryableError: failed in {process.pid}"
    assert " ".join(effects.read_text().split()) == "+a +b +c +d -d -c -b -b -a"


@pytest.mark.parametrize("from_step", [None, 2])
async def test_a_retry_after_a_rollback_begins_anew(node, client, app, from_step):
    log = []

    @app.function
    async def trip(ctx: Context) -> None:
        await ctx.step(log.append, "book")
        ctx.compensate(log.append, "cancel")
        await ctx.sleep(0)
        if log.count("book") < 3:
            raise NonRetryableError(f"after {log.count('book')}")

    node.serve(app)
    run = await client.start(trip)
    for count in (1, 2):
        assert await error_of(run) == f"NonRetryableError: after {count}"
        await run.retry(from_step)
    await run.result(PATIENCE_S)
    assert log == ["book", "cancel", "book", "cancel", "book"]


@pytest.mark.parametrize(("edition", "options"), [(1, {}), (2, {"compensate_on_cancel": False})])
async def test_a_cancel_undoes_nothing_and_a_retry_finishes_a_stopped_rollback(
    node, client, app, options
):
    log = []

    async def stubborn():
        log.append("try")
        if log.count("try") == 1:
            raise OSError("busy")

    @app.function(backoff="1h", **options)
    async def trip(ctx: Context) -> None:
        ctx.compensate(log.append, "first")
        ctx.compensate(stubborn)
        ctx.compensate(log.append, "last")
        raise NonRetryableError(await ctx.receive("go", str))

    def waits_in(kind):
        return lambda run: run.status.state == "waiting" and run.steps[-1].kind == kind

    node.serve(app)
    run = await client.start(trip)
    await seen(run, waits_in("receive"))
    await run.cancel()
    await run.retry()
    assert log == []
    await run.send("go", "no")
    await seen(run, waits_in("try"))
    await run.cancel()
    assert log == ["last", "try"]
    await run.retry()
    assert await error_of(run) == "NonRetryableError: no"
    assert log == ["last", "try", "try", "first"]
    names = [step.name for step in (await run.details()).steps if step.status == "done"]
    assert names[-5:] == ["rollback", "append", "stubborn", "append", "rolled back"]


@both_editions
async def test_a_timeout_on_the_last_attempt_rolls_back(node, client, app):
    log = []

    async def undo(part):
        log.append(part)

    # The long lease gives a stalled worker time to report after its timeout.
    @app.function(attempts=1, timeout=0.5, lease="10m")
    async def trip(ctx: Context) -> None:
        ctx.options(attempts=100, backoff=0.01).compensate(undo, "a")
        ctx.options(attempts=100, backoff=0.01).compensate(undo, "b")
        await ctx.step(asyncio.Event().wait)

    node.serve(app)
    run = await client.start(trip)
    assert "longer than its timeout" in await error_of(run)
    assert log == ["b", "a"]
    assert (await run.status()).failures == 1


async def test_the_start_of_an_unknown_function_rolls_back(node, client, app):
    log = []

    @app.function
    async def trip(ctx: Context) -> None:
        ctx.compensate(log.append, "cancel")
        await ctx.start("unknown")
        await ctx.sleep("1h")

    node.serve(app)
    assert "NotFoundError" in await error_of(await client.start(trip))
    assert log == ["cancel"]


async def test_a_paused_rollback_ends_its_undo_and_begins_no_other(node, client, app):
    log, paused = [], asyncio.Event()

    async def slow():
        log.append("slow")
        await paused.wait()

    @app.function
    async def trip(ctx: Context) -> None:
        ctx.compensate(log.append, "first")
        ctx.compensate(slow)
        raise NonRetryableError("no")

    node.serve(app)
    run = await client.start(trip)
    await until(lambda: log)
    await run.pause()
    paused.set()
    await seen(run, lambda details: details.status.state == "ready")
    assert log == ["slow"]
    await run.resume()
    assert await error_of(run) == "NonRetryableError: no"
    assert log == ["slow", "first"]
