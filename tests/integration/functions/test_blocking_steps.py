"""`async def` steps that block the event loop."""

import asyncio
import time

import pytest

import flo.sync
from flo import Context
from flo.functions._runtime.task.journal import Journal
from flo.functions._runtime.worker import stalls
from tests.integration.functions.kit import PATIENCE_S

STEPS = 4


@pytest.fixture
def reports(monkeypatch):
    """The number of steps in each report that the cluster has confirmed."""
    counts, send = [], Journal._send

    async def counted(self, ending, steps, *rest):
        await send(self, ending, steps, *rest)
        counts.append(len(steps))

    monkeypatch.setattr(Journal, "_send", counted)
    return counts


def block() -> None:
    time.sleep(1.2 * stalls.STALL_S)


@pytest.mark.parametrize("kind", ["plain", "yields first", "yields last", "gathered", "def"])
async def test_a_blocking_step_is_stored_before_the_next_begins(client, app, reports, kind):
    stored_at_begin = []

    async def send() -> None:
        stored_at_begin.append(sum(reports))
        if kind == "yields first":
            await asyncio.sleep(0)
        block()
        if kind == "yields last":
            await asyncio.sleep(0.001)

    async def one_by_one(ctx: Context) -> None:
        for _ in range(STEPS):
            await ctx.step(send)

    async def gathered(ctx: Context) -> None:
        await asyncio.gather(*(ctx.step(send) for _ in range(STEPS)))

    def blocking(ctx: flo.sync.Context) -> None:
        for _ in range(STEPS):
            ctx.step(send)

    function = app.function({"gathered": gathered, "def": blocking}.get(kind, one_by_one))
    async with client.new_worker(app) as worker:
        working = asyncio.create_task(worker.start())
        await (await client.start(function)).result(PATIENCE_S)
    await working
    assert stored_at_begin == list(range(STEPS))


async def test_no_step_begins_after_a_cancel_during_a_blocking_one(client, app):
    begun, closed = [], asyncio.Event()

    async def send(run: str) -> None:
        begun.append(run)
        if len(begun) == 2:
            await client.runs.get(run).cancel()
        block()

    @app.function
    async def campaign(ctx: Context) -> None:
        try:
            for _ in range(STEPS):
                await ctx.step(send, ctx.run_id)
        finally:
            closed.set()

    async with client.new_worker(app) as worker:
        working = asyncio.create_task(worker.start())
        await client.start(campaign)
        await asyncio.wait_for(closed.wait(), PATIENCE_S)
    await working
    assert len(begun) == 2


async def test_short_steps_still_share_one_report(client, app, reports, monkeypatch):
    monkeypatch.setattr(stalls, "STALL_S", PATIENCE_S)

    async def add(number: int) -> int:
        return number + 1

    @app.function
    async def count(ctx: Context) -> list[int]:
        return [await ctx.step(add, number) for number in range(STEPS)]

    async with client.new_worker(app) as worker:
        working = asyncio.create_task(worker.start())
        await (await client.start(count)).result(PATIENCE_S)
    await working
    assert reports == [STEPS]
