"""Accepted work that has made no progress for a bounded time waits for its own timer or input, or a
finding names it. The simulation has no monitor, so a real node gets a seeded mix of work.

What is stuck is judged by what clients see, without the monitor's rules.
"""

import asyncio
import random
from collections import Counter
from contextlib import asynccontextmanager, suppress

import pytest

from cluster.findings import Finding
from cluster.monitor.work import WorkloadMonitor
from cluster.monitor.work_scan import WorkloadScan
from cluster.testing import ClockedNode
from flo import (
    App,
    Context,
    EnqueueOptions,
    QueueConfigureOptions,
    RunFailedError,
    StreamGroupCreateOptions,
)
from flo.wire.run_terms import RunState
from tests.integration.kit import eventually
from tests.support.builds import interpreted_only
from tests.support.waiting import until

FOREVER = {"attempts": 1000, "backoff": ("10ms", "5m")}


class Doctor:
    """The node's findings, by a monitor that follows the moved clock."""

    def __init__(self, node: ClockedNode) -> None:
        self.node, self.core = node, node._running._core
        self.core.monitor._work._began = float("inf")  # It would take the hints.
        self.core.monitor._work._scan = None
        self.now = 0.0
        self.monitor = WorkloadMonitor(self.core.monitor._sources)

    async def skip(self, seconds: int) -> None:
        """The log's time moves little, so that consumers keep their leases."""
        self.now += seconds
        await self.node.clock.jump(min(seconds, 5))

    async def look(self) -> list[Finding]:
        """Makes one pass."""
        self.monitor._began = float("-inf")
        self.monitor.tick(self.now)
        while self.monitor._scan is not None:
            await asyncio.sleep(0)
            self.monitor.tick(0.0)
        describe = self.core._parts.describe
        describe.vitals = describe.vitals._replace(affected=self.monitor.affected)
        return [each for each in describe.find() if each.names]


async def fail() -> None:
    raise ConnectionError("the bank is down")


async def hang() -> None:
    await asyncio.Event().wait()


async def succeed() -> None:
    pass


async def retry_step(ctx: Context) -> None:
    await ctx.step(succeed)
    await ctx.step(fail)


async def retry_beside_a_wait(ctx: Context) -> None:
    await asyncio.gather(ctx.step(fail), ctx.sleep("1d"))


async def hang_in_step(ctx: Context) -> None:
    await ctx.step(hang)


async def sleep(ctx: Context) -> None:
    await ctx.sleep("1d")


async def receive(ctx: Context) -> None:
    await ctx.receive("approval", int)


async def fail_to_undo(ctx: Context) -> None:
    ctx.compensate(succeed)
    ctx.compensate(fail)
    await ctx.step(fail)


PROGRAMS = [
    (fail, FOREVER),
    (retry_step, FOREVER),
    (retry_beside_a_wait, FOREVER),
    (hang, {}),
    (hang_in_step, {}),
    (succeed, {}),
    (sleep, {}),
    (receive, {}),
    (fail_to_undo, {"attempts": 1}),
]
RULES = [{}, {"spread": True}, {"concurrency": 1}, {"concurrency": 2}, {"throttle": (1, "1h")}]


class World:
    def __init__(self, node: ClockedNode, seed: int) -> None:
        self.node, self.client, self.chance = node, node.client(), random.Random(seed)
        self.doctor, self.runs, self.tasks = Doctor(node), [], []
        self.unhandled: set[tuple[str, bytes]] = set()
        self.consumers: dict[str, str] = {}

    async def start_runs(self) -> None:
        app, busy, absent = (App(name, edition=2) for name in ("shop", "busy", "absent"))
        plan = [(app, code, options) for code, options in PROGRAMS]
        plan += [(app, sleep, {"concurrency": 1}), (absent, succeed, {}), (busy, hang, {})]
        fixed = len(plan)
        for code, options in self.chance.choices(PROGRAMS, k=5):
            plan.append((app, code, options | self.chance.choice(RULES)))
        for at, (owner, code, options) in enumerate([*plan, (busy, succeed, {})]):
            function = owner.function(name=f"{code.__name__}_{at}", lease="1d", **options)(code)
            for _ in range(self.chance.randint(2, 3)):
                delay = self.chance.choice([0, 0, "1d"]) if at >= fixed else 0
                self.runs.append(await self.client.start(function, delay=delay))
                if at >= fixed and self.chance.random() < 0.15:
                    await self.runs[-1].pause()
        for code in (hang, succeed):
            app.function(name=f"scheduled_{code.__name__}", every="5s", lease="1d")(code)
        self.node.serve(app, concurrency=100)
        self.node.serve(busy, concurrency=1)
        await eventually("the runs have come to rest", self._rests)

    async def _rests(self) -> bool:
        for run in self.runs:
            found = await run.details()
            is_retried = found.error and not found.status.ended and not _is_queued(found.status)
            if is_retried and _failures(found) < 3:
                return False
        return (await self.runs[0].status()).failures > 3

    async def start_consumers(self) -> None:
        for kind in ("queue", "stream"):
            for mode in ("absent", "healthy", "hangs", "hangs_once"):
                self.consumers[name := f"{kind}_{mode}"] = kind
                await self._send(name, b"first")
                lease = self.chance.choice(["30s", "1h"]) if mode == "hangs" else "1h"
                if kind == "stream":
                    await self.client.stream.group_create(
                        name, "readers", StreamGroupCreateOptions(ack_timeout_ms=lease)
                    )
                else:
                    options = QueueConfigureOptions(visibility_ms=lease)
                    await self.client.queue.configure(name, options)
                if mode != "absent":
                    self._consume(kind, name, mode)
        await self.client.queue.enqueue("later", b"", EnqueueOptions(delay_ms="1d"))

    def _consume(self, kind: str, name: str, mode: str) -> None:
        async def handle(given) -> None:
            if mode == "hangs" or (mode, given.payload) == ("hangs_once", b"first"):
                await hang()
            self.unhandled.discard((name, given.payload))

        if kind == "queue":
            worker = self.client.new_queue_worker(queue=name, handler=handle)
        else:
            worker = self.client.new_stream_worker(stream=name, group="readers", handler=handle)
        self.tasks.append(asyncio.create_task(worker.start()))

    async def _send(self, name: str, payload: bytes) -> None:
        self.unhandled.add((name, payload))
        is_queue = self.consumers[name] == "queue"
        await (self.client.queue.enqueue if is_queue else self.client.stream.append)(name, payload)

    async def stuck(self, *, long: bool) -> set[str]:
        """Executing and ready work has the `long` bound."""
        names = {name for name, payload in self.unhandled if long and payload == b"first"}
        for run in self.runs:
            found = await run.details()
            if not _is_excused(found, long=long):
                names.add(found.status.function)
        schedules = await self.client.schedules.list()
        return names | {each.function for each in schedules if each.skipped > 6}

    async def _is_served(self) -> bool:
        runs, is_behind = await self.node._look()
        is_working = any(run.by_engine and run.state != RunState.DELAYED for run in runs)
        return not (
            is_behind or is_working or any(it.function == b"scheduled_succeed" for it in runs)
        )

    async def after(self, passes: int, seconds: int) -> list[Finding]:
        for _ in range(passes):
            await self.doctor.skip(seconds)
            await eventually("the schedules are served", self._is_served)
            for name in self.consumers:
                await self._send(name, self.chance.randbytes(8))
            await until(lambda: not any("healthy" in name for name, _ in self.unhandled))
            found = await self.doctor.look()
        return found


def _failures(run) -> int:
    return run.status.failures + sum(step.kind == "try" for step in run.steps)


def _is_queued(status) -> bool:
    return status.state == "delayed" and not status.due_ms


def _is_excused(run, *, long: bool) -> bool:
    status = run.status
    if status.ended:
        return not any(it.id.startswith("@undo/") and it.status == "failed" for it in run.steps)
    if status.paused:
        return True
    if _failures(run) or _is_queued(status):
        return False
    return bool(status.due_ms or status.waits) or not long


def _named(findings: list[Finding], without: str = "") -> set[str]:
    """A failed run has ended, so `function_failing` stands for nothing that is stuck."""
    kept = [each for each in findings if each.code not in (without, "function_failing")]
    return {
        name for it in kept for kind, name in it.names if kind in ("function", "queue", "stream")
    }


@asynccontextmanager
async def _world(seed: int):
    async with ClockedNode() as node:
        world = World(node, seed)
        try:
            await world.start_consumers()
            await world.start_runs()
            yield world
        finally:
            for task in world.tasks:
                task.cancel()
            await asyncio.gather(*world.tasks, return_exceptions=True)


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("seed", range(12))
async def test_work_without_progress_waits_for_its_timer_or_input_or_is_named(seed: int) -> None:
    async with _world(seed) as world:
        found = await world.after(11, 5)
        stuck = await world.stuck(long=False)
        assert _named(found, "runs_unserved") == stuck
        for code in (
            "attempts_failing",
            "runs_behind_limit",
            "schedule_skipping",
            "compensation_failed",
        ):
            assert stuck - _named(found, code), f"the invariant holds without {code}"
        found = await world.after(4, 310)
        stuck = await world.stuck(long=True)
        assert _named(found) == stuck
        for code in ("runs_unserved", "runs_stalled", "queue_stalled", "group_stalled"):
            assert stuck - _named(found, code), f"the invariant holds without {code}"


async def test_old_runs_are_found_by_hints_and_by_a_new_leader() -> None:
    app, opened = App(edition=2), asyncio.Event()

    @app.function(attempts=1)
    async def saga(ctx: Context) -> None:
        await ctx.step(opened.wait)
        await fail_to_undo(ctx)

    async with ClockedNode() as node:
        client, doctor = node.client(), Doctor(node)
        run = await client.start(saga)
        await asyncio.gather(*(client.start(saga, delay="1d") for _ in range(100)))
        node.serve(app)
        for _ in range(5):
            assert not await doctor.look()
        opened.set()
        with suppress(RunFailedError):
            await run.result()
        assert run.id in str(await doctor.look())
        doctor = Doctor(node)
        assert [run.id in str(await doctor.look()) for _ in range(5)][-2:] == [True, True]


class CountedReads:
    def __init__(self, txn, counts: Counter) -> None:
        self._txn, self._counts = txn, counts

    def get(self, table, key):
        self._counts[table] += 1
        return self._txn.get(table, key)

    def scan(self, table, start):
        return self._counted(table, self._txn.scan(table, start))

    def scan_back(self, table, start):
        return self._counted(table, self._txn.scan_back(table, start))

    def _counted(self, table, found):
        for each in found:
            self._counts[table] += 1
            yield each


@interpreted_only("it replaces a method to count reads")
async def test_a_pass_reads_no_more_rows_with_more_runs_and_keys(monkeypatch) -> None:
    app, counts, real = App(edition=2), Counter(), WorkloadScan.read

    @app.function(concurrency=1, key="id")
    async def limited(order: dict) -> None:
        pass

    async def add(number: int) -> None:
        for _ in range(2):
            await client.start(limited, {"id": number})
        await client.kv.put(f"key-{number}", b"")
        await client.queue.enqueue("mail", b"")
        await client.stream.append("facts", b"")

    async def rows_read(numbers: range) -> int:
        await asyncio.gather(*map(add, numbers))
        doctor = Doctor(node)
        counts.clear()
        await doctor.look()
        await doctor.skip(31)
        assert [each.code for each in await doctor.look()] == ["runs_behind_limit"]
        return counts.total()

    monkeypatch.setattr("cluster.monitor.work.SLICE_S", 60.0)
    monkeypatch.setattr(
        WorkloadScan, "read", lambda *given: real(*given[:-1], CountedReads(given[-1], counts))
    )
    async with ClockedNode() as node:
        client = node.client()
        await client.stream.append("facts", b"")
        await client.stream.group_create("facts", "readers")
        few, many = await rows_read(range(100)), await rows_read(range(100, 1000))
    assert 0 < many < 1.2 * few, "with few runs, the samples overlap"
