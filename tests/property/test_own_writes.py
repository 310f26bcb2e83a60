"""A run reads its own outbox writes, with slow deliveries and a crash around each report."""

import asyncio
from contextlib import suppress
from random import Random
from unittest.mock import AsyncMock, Mock, patch

import pytest

from cluster.levels import NEWEST
from flo import App, Context, NonRetryableError, NotFoundError
from flo.functions._history.changes import read_changes
from flo.functions._history.reasons import reasons
from flo.functions._runtime.task import own_writes
from flo.functions._runtime.task.journal import Journal
from flo.wire.messages.core import KvGet
from flo.wire.messages.run import Task
from flo.wire.messages.run_sagas import ROLLED_BACK, UNDO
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
def test_a_rejected_write_is_a_failed_step_of_a_run_that_goes_on(code):
    run, history, _ = _outcome(code)
    error = "rejected: the stored value has another type"
    posts = [(each.status, each.detail) for each in run.steps if each.kind == "post"]
    assert (run.status.state, posts) == ("completed", [("done", ""), ("failed", error)] * 2)
    assert sum(error in each.summary for each in history if each.significant) == 2


def test_a_worker_that_waits_for_a_write_logs_its_rejection(caplog, monkeypatch):
    monkeypatch.setattr(own_writes, "WAIT_S", 10)
    _outcome(_write_first)
    assert caplog.text.count("rejected: the stored value has another type") == 2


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


class LossyWorld(World):
    def _deliver(self, source):
        """Nothing reaches another partition."""


def _write(ctx):
    for key in KEYS.values():
        ctx.outbox.kv.incr(key)


def _with_lost_write(code, check, **options):
    async def main():
        function = app.function(**options)(code)
        world = LossyWorld(rng, app, None)
        run = await world.start(function, True)
        await asyncio.sleep(20)
        while world.worker._working:
            await asyncio.wait_for(asyncio.wait(world.worker._working), 0.2)
        await check(world, run)
        assert not world.errors

    app = App(edition=2)
    simulate(main(), rng := Random(0))


@pytest.mark.nightly(after=4)
@pytest.mark.parametrize("timeout", [None, "400ms"])
@pytest.mark.parametrize("reader", ["step", "call", "map", "checkpoint", "continue", "undo"])
def test_a_late_write_gives_the_run_back_until_a_patch(reader, timeout):
    async def write(ctx: Context, is_first: bool) -> None:
        if not is_first:
            return
        _write(ctx)
        if reader == "continue":
            ctx.continue_as_new(False)
        elif reader == "undo":
            ctx.compensate(asyncio.sleep, 0)
            raise NonRetryableError("sold out")
        elif reader in ("call", "map"):
            await getattr(ctx, reader)("missing", [0])
        await (ctx.checkpoint() if reader == "checkpoint" else ctx.step(asyncio.sleep, 0))

    async def check(world, run):
        before = await run.details()
        assert (before.status.state, before.status.failures) == ("delayed", 0)
        assert world.reports < 30
        (late,) = [each.number for each in before.steps if each.detail]
        assert f"flo run patch {run.id} {late} null" in reasons(before)[-1]
        await run.patch(late, None)
        await asyncio.sleep(10)
        after = await run.details()
        assert after.status.ended or after.steps[-1].kind == "call"
        assert len(after.steps) != len(before.steps)

    _with_lost_write(write, check, attempts=1, timeout=timeout)


def test_other_branches_go_on_beside_a_late_write():
    async def write(ctx: Context, _: bool) -> None:
        async def call():
            await ctx.sleep("100ms")
            _write(ctx)
            await ctx.call("missing", 0)

        async def other():
            await ctx.step(asyncio.sleep, 2)
            await ctx.sleep("3s")

        await ctx.first(call(), other())

    async def check(_world, run):
        assert (await run.status()).state == "completed"

    _with_lost_write(write, check)


def test_a_new_round_waits_for_no_earlier_write():
    async def write(ctx: Context, _: bool) -> None:
        _write(ctx)
        await ctx.sleep("1h")

    async def check(world, run):
        steps = await world.client.steps(run._run, (), 3)
        rollback = [steps[-1]._replace(id=each) for each in (UNDO, ROLLED_BACK)]
        for stored, count in ((steps, 1), ([*steps, *rollback], 0)):
            journal = Journal(world.worker._host, Mock(Task, memo=b"", order=0, step_count=5))
            journal.load(stored)
            assert len(journal.undelivered) == count

    _with_lost_write(write, check)


@pytest.mark.parametrize("is_start", [False, True])
def test_a_rejection_outlasts_its_round(is_start):
    async def write(ctx: Context, is_second: bool | None) -> None:
        if is_second:
            return
        if is_start:
            for _ in range(8):
                ctx.outbox.start("missing", 0)
        else:
            _write_badly(ctx)
        ctx.continue_as_new(True)

    said = "an earlier round was rejected" if is_start else "previous round was rejected: the"
    with patch("flo.functions.outbox.UnsentMessage.prepare", AsyncMock()):
        assert any(said in each.summary for each in _outcome(write)[1])


def test_a_dropped_rejection_stays_a_failure():
    async def main():
        function = app.function(_write_first)
        world = SlowWorld(rng, app, None)
        await world.end_of(run := await world.start(function))
        await run.retry(from_step=0)
        await world.end_of(run)
        assert sum(each.type == "step.failed" for each in await run.history()) == 4

    app = App(edition=2)
    simulate(main(), rng := Random(0))
