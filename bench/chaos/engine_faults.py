"""Faults for clusters that run engines: of those processes, and of clocks."""

import asyncio
import os
import signal
import socket
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bench.chaos.cluster import ChaosCluster
from bench.chaos.faults import Kinds, TargetPicker, TerminateNode
from bench.chaos.proofs import PATIENCE_S, FaultHadNoEffect, until
from bench.chaos.proxy import HOST

LEAP = "all clocks ahead for good"
AHEAD = ("a clock an hour ahead", "a clock minutes ahead", "all clocks an hour ahead")
"""After these, the time of partitions goes at half speed until a `LEAP`."""
_HOUR_S = 3600
_ENGINE = b"cluster.engine.main"
_START_S = 1.0
"""A node that needs an engine has started one in this time."""
_POLL_S = 0.1
_WRONG_S = 1.0
"""The least time for which a clock is wrong: the interval of a schedule."""


def _stat(pid: int) -> tuple[str, int]:
    """The state and the parent of a process; one that is gone counts as a zombie."""
    try:
        state, parent, *_ = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return "Z", 0
    return state, int(parent)


def engine_of(cluster: ChaosCluster, node: int) -> int | None:
    """The pid of the node's living engine. It reads the list of all processes: use a thread."""
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(OSError):
            is_child = _stat(pid)[1] == cluster.processes[node].pid
            if is_child and _ENGINE in Path(f"/proc/{pid}/cmdline").read_bytes():
                return pid
    return None


async def _engine(cluster: ChaosCluster, node: int) -> int:
    """A node without work for an engine starts one for the first client of Ironflow's API."""
    began, has_called = time.monotonic(), False
    while (pid := await asyncio.to_thread(engine_of, cluster, node)) is None:
        waited_s = time.monotonic() - began
        if waited_s > PATIENCE_S:
            raise FaultHadNoEffect(
                f"node {node} did not start its engine process within {PATIENCE_S:g} s"
            )
        if waited_s > _START_S and not has_called:
            with suppress(OSError):
                socket.create_connection((HOST, cluster.ironflow_port(node)), _START_S).close()
                has_called = True
        await asyncio.sleep(_POLL_S)
    return pid


def _is_in(state: str, pid: int) -> bool:
    return _stat(pid)[0] == state


@dataclass
class KillEngines:
    """kill -9; each node has to start another."""

    busy: Sequence[int]
    silenced: Sequence[int] = ()
    majority: bool = True

    async def inject(self, cluster: ChaosCluster) -> None:
        pids = await asyncio.gather(*(_engine(cluster, node) for node in self.busy))
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        for pid in pids:
            await until(f"engine process {pid} exits", partial(_is_in, "Z", pid))

    async def heal(self, cluster: ChaosCluster) -> None:
        for node in self.busy:
            await _engine(cluster, node)


@dataclass
class PauseEngine:
    """SIGSTOP: the node still leads, and the engines of others have to stand in."""

    busy: Sequence[int]
    silenced: Sequence[int] = ()
    majority: bool = True
    _pid: int = 0

    async def inject(self, cluster: ChaosCluster) -> None:
        self._pid = await _engine(cluster, self.busy[0])
        os.kill(self._pid, signal.SIGSTOP)
        await until(f"engine {self._pid} is stopped", partial(_is_in, "T", self._pid))

    async def heal(self, cluster: ChaosCluster) -> None:
        # After a long pause the node has replaced it.
        if await asyncio.to_thread(engine_of, cluster, self.busy[0]) == self._pid:
            with suppress(ProcessLookupError):
                os.kill(self._pid, signal.SIGCONT)


@dataclass
class RollingRestart:
    """Each node is terminated and started, one after the other."""

    busy: Sequence[int]
    silenced: Sequence[int] = ()
    majority: bool = True

    async def inject(self, cluster: ChaosCluster) -> None:
        for node in self.busy:
            restart = TerminateNode([node])
            await restart.inject(cluster)
            await restart.heal(cluster)

    async def heal(self, cluster: ChaosCluster) -> None:
        pass


@dataclass
class ClockJump:
    """The clocks of nodes and their engines jump, and later jump back to the right time."""

    nodes: Sequence[int]
    by_s: int
    busy: Sequence[int] = ()
    silenced: Sequence[int] = ()
    majority: bool = True

    async def inject(self, cluster: ChaosCluster) -> None:
        assert cluster.clocks is not None
        for node in self.nodes:
            has_clock = partial(cluster.clocks.is_read_by, node, cluster.processes[node].pid)
            await until(f"node {node} picks up the injected clock offset", has_clock)
        self._set(cluster, self.by_s)
        await asyncio.sleep(_WRONG_S)

    async def heal(self, cluster: ChaosCluster) -> None:
        self._set(cluster, 0)

    def _set(self, cluster: ChaosCluster, wrong_by_s: int) -> None:
        assert cluster.clocks is not None
        for node in self.nodes:
            cluster.clocks.set(node, wrong_by_s)


class PermanentClockJump(ClockJump):
    """All clocks jump beyond every time that one has shown, and stay there.

    Without it, the partitions would go at half speed from the first jump to the end, and later
    jumps ahead would not move their time.
    """

    async def inject(self, cluster: ChaosCluster) -> None:
        assert cluster.clocks is not None
        self.by_s += cluster.clocks.furthest_s - cluster.clocks.right_s
        await super().inject(cluster)
        cluster.clocks.right_s += self.by_s


def _minutes(draw: TargetPicker) -> int:
    return draw.another_rng().randint(60, 300)


ENGINE_FAULTS: Kinds = {
    "kill an engine": lambda draw: KillEngines([draw.one()]),
    "kill all engines": lambda draw: KillEngines(draw.nodes),
    "pause an engine": lambda draw: PauseEngine([draw.one()]),
    "restart all in turn": lambda draw: RollingRestart(draw.nodes),
    "a clock an hour ahead": lambda draw: ClockJump([draw.one()], _HOUR_S),
    "a clock an hour behind": lambda draw: ClockJump([draw.one()], -_HOUR_S),
    "a clock minutes ahead": lambda draw: ClockJump([draw.one()], _minutes(draw)),
    "a clock minutes behind": lambda draw: ClockJump([draw.one()], -_minutes(draw)),
    "all clocks an hour ahead": lambda draw: ClockJump(draw.nodes, _HOUR_S),
    "all clocks seconds behind": lambda draw: ClockJump(draw.nodes, -5),
    LEAP: lambda draw: PermanentClockJump(draw.nodes, _minutes(draw)),
}
