"""Measures one system under one round trip and sync time."""

import asyncio
import shutil
import statistics
import time
from collections import Counter
from collections.abc import AsyncGenerator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TypedDict

from bench.harness.servers import ServerProcesses
from bench.liveness.delays import InjectedDelays, relay, with_slow_syncs
from bench.liveness.load import FinishedWrite, all_written_at, writing
from bench.liveness.systems import (
    EtcdAdapter,
    FloAdapter,
    NodePorts,
    RaftGroupStatus,
    SystemAdapter,
)
from cluster.held_ports import HeldPorts

SYSTEMS = ("flo", "etcd")
FAILOVER_LIMIT_S = 30.0
_NODES = range(3)
_STEADY_EVERY_S, _FAILOVER_EVERY_S = 0.25, 0.05
_LOOK_S, _POLL_S = 5.0, 0.25
_START_S = 2.0
"""About so long, three new processes use all the CPU time that they get."""


@dataclass(frozen=True)
class LivenessPlan:
    """What all cells share."""

    seconds: float = 30.0
    warmup_s: float = 5.0
    partitions: int = 8
    settings: tuple[str, ...] = ()
    directory: Path | None = None
    logs: Path | None = None


class LivenessResult(TypedDict):
    """A figure is None if the cluster did not get so far."""

    system: str
    round_trip_ms: int
    sync_ms: int
    bound_s: float
    settled_s: float | None
    """From the start of the processes."""
    elections: int | None
    writes: int
    """Those that ended in the steady window, with the failed ones."""
    failed: int
    write_p50_ms: float | None
    killed: bool
    """False if there was no leader to kill."""
    failover_s: float | None
    cpu_busy: float | None
    """The share of the machine's CPU time that was used, from the steady window on."""


def settling_limit_s(conditions: InjectedDelays) -> float:
    """A new Flo node makes about 70 syncs, one after the other."""
    return 60 + 90 * conditions.sync_ms / 1000


async def measure(
    name: str, conditions: InjectedDelays, plan: LivenessPlan, burst: asyncio.Lock
) -> LivenessResult:
    """Raises RuntimeError if a node ends by itself, or a delay is not in force.

    Cells that run together share `burst`. It is held for a start, and for a failover until its
    bound, so that neither takes CPU time from another failover.
    """
    row = LivenessResult(
        system=name,
        round_trip_ms=conditions.round_trip_ms,
        sync_ms=conditions.sync_ms,
        bound_s=conditions.bound_s,
        settled_s=None,
        elections=None,
        writes=0,
        failed=0,
        write_p50_ms=None,
        killed=False,
        failover_s=None,
        cpu_busy=None,
    )
    async with AsyncExitStack() as stack:
        async with burst:
            cluster = await stack.enter_async_context(_running(name, conditions, plan))
            begun = time.monotonic()
            await asyncio.sleep(_START_S)
        if not await cluster.settle(settling_limit_s(conditions)):
            return row
        row["settled_s"] = round(time.monotonic() - begun, 1)
        writes = await stack.enter_async_context(writing(cluster.system, _NODES, _STEADY_EVERY_S))
        await asyncio.sleep(plan.warmup_s)
        terms, first, ticks = await cluster.terms(), len(writes), _cpu_ticks()
        await asyncio.sleep(plan.seconds)
        steady = writes[first:]
        row["elections"] = await cluster.terms() - terms
        check_delays(name, conditions, writes)
        async with burst:
            victim = await cluster.busiest_leader(FAILOVER_LIMIT_S)
            if victim is not None:
                failover = asyncio.create_task(cluster.failover_s(victim))
                stack.callback(failover.cancel)
                await asyncio.wait([failover], timeout=conditions.bound_s)
        if victim is not None:
            row["killed"], row["failover_s"] = True, await failover
        idle, total = (now - then for now, then in zip(_cpu_ticks(), ticks, strict=True))
    row["cpu_busy"] = round(1 - idle / max(total, 1), 2)
    latencies = [each.ended - each.begun for each in steady if each.is_acknowledged]
    row["writes"], row["failed"] = len(steady), len(steady) - len(latencies)
    if latencies:
        row["write_p50_ms"] = round(1000 * statistics.median(latencies), 1)
    return row


def _cpu_ticks() -> tuple[int, int]:
    """Of all processors so far: the idle ones, and all."""
    ticks = [int(each) for each in Path("/proc/stat").read_text().split()[1:9]]
    return ticks[3] + ticks[4], sum(ticks)


def check_delays(name: str, conditions: InjectedDelays, writes: Sequence[FinishedWrite]) -> None:
    """Raises RuntimeError if a write took less than a round trip and a sync."""
    for write in writes:
        took_ms = 1000 * (write.ended - write.begun)
        if write.is_acknowledged and took_ms < conditions.round_trip_ms + conditions.sync_ms:
            raise RuntimeError(
                f"{name}, {conditions}: a write took only {took_ms:.1f} ms, so an injected delay "
                "had no effect. The nodes must sync with fsync or fdatasync, and connect only to "
                "the configured addresses"
            )


class _ClusterUnderTest:
    def __init__(self, system: SystemAdapter, servers: ServerProcesses) -> None:
        self.system = system
        self._servers = servers

    async def settle(self, limit_s: float) -> bool:
        """Whether all nodes answer, and all groups have taken a write and have lasting leaders."""
        with suppress(TimeoutError):
            async with asyncio.timeout(limit_s):
                await self._wait_for_lasting_leaders()
                await self._write_to_all(_NODES, _STEADY_EVERY_S)
                await self._wait_for_lasting_leaders()
                return True
        return False

    async def terms(self) -> int:
        """The sum of each group's highest term. Raises RuntimeError if a node stays silent."""
        deadline = time.monotonic() + FAILOVER_LIMIT_S
        while not all(views := await self._views()):
            if time.monotonic() > deadline:
                raise RuntimeError(f"{_label(views.index({}))} did not report its Raft terms")
            await asyncio.sleep(_POLL_S)
        return sum(max(view[group].term for view in views) for group in range(self.system.groups))

    async def busiest_leader(self, limit_s: float) -> int | None:
        """The node that leads most groups; None if none leads within the limit."""
        deadline = time.monotonic() + limit_s
        while time.monotonic() < deadline:
            views = enumerate(await self._views())
            led = Counter(node for node, view in views for each in view.values() if each.leads)
            if led:
                return led.most_common(1)[0][0]
            await asyncio.sleep(_POLL_S)
        return None

    async def failover_s(self, victim: int) -> float | None:
        """Kills a node. None if writes do not succeed within the limit."""
        killed_at = time.monotonic()
        self._servers.kill(_label(victim))
        survivors = [node for node in _NODES if node != victim]
        with suppress(TimeoutError):
            async with asyncio.timeout(FAILOVER_LIMIT_S):
                return round(await self._write_to_all(survivors, _FAILOVER_EVERY_S) - killed_at, 3)
        return None

    async def _write_to_all(self, nodes: Sequence[int], every_s: float) -> float:
        async with writing(self.system, nodes, every_s) as writes:
            while (at := all_written_at(writes, self.system.groups)) is None:
                self._servers.check_running()
                await asyncio.sleep(_POLL_S)
        return at

    async def _wait_for_lasting_leaders(self) -> None:
        while True:
            views = await self._views()
            led = {n for view in views for n, each in view.items() if each.leads and each.stays}
            if all(views) and len(led) == self.system.groups:
                return
            await asyncio.sleep(_POLL_S)

    async def _views(self) -> list[dict[int, RaftGroupStatus]]:
        """By node; empty for one that does not answer."""

        async def view(node: int) -> dict[int, RaftGroupStatus]:
            with suppress(OSError):
                async with asyncio.timeout(_LOOK_S):
                    return await self.system.look(node)
            return {}

        self._servers.check_running()
        return await asyncio.gather(*map(view, _NODES))


def _label(node: int) -> str:
    return f"node-{node + 1}"


@asynccontextmanager
async def _running(
    name: str, conditions: InjectedDelays, plan: LivenessPlan
) -> AsyncGenerator[_ClusterUnderTest]:
    async with AsyncExitStack() as stack:
        ports = [NodePorts(*stack.enter_context(HeldPorts(3)).numbers) for _ in _NODES]
        for each in ports:
            delay_s = conditions.round_trip_ms / 2000
            await stack.enter_async_context(relay(each.relay, each.peer, delay_s))
        system: SystemAdapter = (
            FloAdapter(ports, plan.partitions, plan.settings)
            if name == "flo"
            else EtcdAdapter(ports)
        )
        servers = ServerProcesses(name, plan.directory)
        # In a thread: it waits for syncs in progress, and other cells use this event loop.
        stack.push_async_callback(asyncio.to_thread, servers.__exit__, None, None, None)
        if plan.logs is not None:
            prefix = f"{name}-{conditions.round_trip_ms}-{conditions.sync_ms}"
            stack.callback(_copy_logs, servers.directory, plan.logs, prefix)
        stack.push_async_callback(system.close)
        for node in _NODES:
            servers.start(_label(node), *with_slow_syncs(conditions.sync_ms, *system.command(node)))
        yield _ClusterUnderTest(system, servers)


def _copy_logs(source: Path, target: Path, prefix: str) -> None:
    for log in source.glob("*.log"):
        shutil.copyfile(log, target / f"{prefix}-{log.name}")
