"""A run reads its own outbox writes, with slow deliveries and a crash around each report."""

import asyncio
from contextlib import suppress
from random import Random

import pytest

from cluster.levels import NEWEST
from flo import App, Context, NonRetryableError, NotFoundError
from flo.functions._history.changes import read_changes
from flo.wire.messages.core import KvGet
from flo.wire.routing import partition_of
from tests.property.sagas.world import PARTITIONS, World, simulate

KEYS = {partition_of(b"shop", b"k%d" % at, PARTITIONS): f"k{at}" for at in range(20)}
READERS = ("step", "call", "map", "checkpoint", "sleep", "gather", "continue", "undo")


class SlowWorld(World):
    def _deliver(self, source):
        self.loop.call_later(2, super()._deliver, source)


async def _read_after_write(rng, reader, crash, **options):
    app, seen = App(edition=2), []

    @app.function
    async def read(_: int = 0) -> None:
        for partition, key in KEYS.items():
            value = b""
            with suppress(NotFoundError):
                value = (await world.client.ask(KvGet(b"shop", key.encode()), partition)).value
            seen.append(int.from_bytes(value, "little"))

    @app.function(**options)
    async def write(ctx: Context, is_first: bool) -> None:
        for key in KEYS.values() if is_first else ():
            ctx.outbox.kv.incr(key)
        if reader == "continue" and is_first:
            ctx.continue_as_new(False)
        elif reader == "sleep":
            await ctx.sleep("1ms")
        elif reader == "call":
            await ctx.call(read, 0)
        elif reader == "map":
            await ctx.map(read, [1, 2, 3])
        elif reader == "gather":
            await asyncio.gather(ctx.step(read), ctx.call(read, 0), ctx.step(read))
        elif reader == "checkpoint":
            await ctx.checkpoint()
            await read._code()
        elif reader == "undo":
            ctx.compensate(read)
            raise NonRetryableError("sold out")
        await ctx.step(read)

    world = SlowWorld(rng, app, None)
    world.crashes = {crash}
    status = await world.end_of(await world.start(write, True))
    assert status.state == ("failed" if reader == "undo" else "completed")
    assert (set(seen), world.errors) == ({1}, [])


@pytest.mark.parametrize("cached_runs", [0, 10])
@pytest.mark.parametrize("reader", READERS)
def test_a_run_reads_its_own_writes(reader, cached_runs):
    for crash in range(8):
        rng = Random(crash)
        simulate(_read_after_write(rng, reader, crash, cached_runs=cached_runs), rng)


def _outcome(code, edition=2, level=NEWEST):
    """The run's details after all deliveries, its history, and the number of reports."""

    async def main():
        app = App(edition=edition)
        function = app.function(code)
        world = SlowWorld(rng, app, None, level)
        await world.end_of(run := await world.start(function))
        await asyncio.sleep(10)
        return await run.details(), await run.history(), world.reports

    return simulate(main(), rng := Random(0))


def _write_badly(ctx):
    for key in KEYS.values():
        ctx.outbox.kv.put(key, b"text")
        ctx.outbox.kv.incr(key)


async def _write_last(ctx: Context) -> None:
    await ctx.step(asyncio.sleep, 0)
    _write_badly(ctx)


async def _write_and_sleep(ctx: Context) -> None:
    _write_badly(ctx)
    await ctx.sleep("1ms")


async def _write_first(ctx: Context) -> None:
    _write_badly(ctx)
    await ctx.step(asyncio.sleep, 0)
    await ctx.sleep("1ms")


@pytest.mark.parametrize("code", [_write_first, _write_last, _write_and_sleep])
def test_a_rejected_write_is_a_failed_step_of_a_run_that_goes_on(code, caplog):
    run, history, _ = _outcome(code)
    error = "rejected: the stored value has another type"
    posts = [(each.status, each.detail) for each in run.steps if each.kind == "post"]
    assert (run.status.state, posts) == ("completed", [("done", ""), ("failed", error)] * 2)
    assert sum(error in each.summary for each in history if each.significant) == 2
    assert code is not _write_first or caplog.text.count(error) == 2


@pytest.mark.parametrize(
    ("code", "edition", "level", "reports"),
    [
        (_write_last, 2, NEWEST, 1),
        (_write_and_sleep, 2, NEWEST, 2),
        (_write_first, 1, NEWEST, 2),
        (_write_first, 2, 20, 3),
    ],
)
def test_nothing_else_waits_for_a_write(code, edition, level, reports):
    run, _, made = _outcome(code, edition, level)
    assert run.status.ended_ms - run.status.created_ms < 1000
    assert made == reports
    assert code is not _write_first or not any(each.detail for each in run.steps)


def test_a_follower_sees_receipts():
    app = App(edition=2)

    @app.function
    async def write(ctx: Context) -> None:
        _write_badly(ctx)
        await ctx.sleep("1h")

    async def main():
        run = await SlowWorld(rng, app, None).start(write)
        await asyncio.sleep(1)
        before = await read_changes(run._gateway, run._run, None)
        late = [at for at, step in enumerate(before.steps) if step.detail == b"undelivered"]
        await asyncio.sleep(10)
        after = await read_changes(run._gateway, run._run, before.position)
        changed = dict(enumerate(after.steps, after.first))
        assert [changed[at].detail[:8] for at in late] == [b"", b"rejected"]

    simulate(main(), rng := Random(0))
