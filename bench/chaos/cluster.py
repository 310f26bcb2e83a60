"""Three to five node processes, whose links, disks, clocks and members can all be hurt."""

import asyncio
import math
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from bench.chaos import inspection, launch
from bench.chaos.client_access import ClientConnectSettings
from bench.chaos.clocks import NodeClockOffsets
from bench.chaos.network import ProxyNetwork, host_for
from bench.chaos.power import PowerLossDisk
from bench.chaos.proxy import HOST
from bench.chaos.result import CheckResult
from bench.chaos.waiting import PATIENCE_S
from bench.harness.cluster_view import ReplicaStatus, ask, replicas_of
from bench.harness.local_cluster import LocalCluster
from cluster.config.http import IRONFLOW_PORT_DISTANCE
from cluster.held_ports import HeldPorts
from flo.wire.messages.member import REMOVE, MembersChange

NODES = 3
"""At first, and at least. It is also the number of replicas."""
PARTITIONS = 4
FOLDER = "cluster"
_ROOT = Path(__file__).parents[2]
_EXIT_REMOVED = 5
_SETTLE_S = 2 * PATIENCE_S
_POLL_S = 0.1


@dataclass
class Downtime:
    """A node was surely stopped between these moments; `to` is infinite while it is."""

    since: float
    to: float = math.inf


class ChaosCluster(LocalCluster):
    """Used with `async with`; the links live on the event loop of whoever enters it."""

    is_local = True

    def __init__(
        self,
        directory: Path,
        shim: Path | None = None,
        *,
        has_clocks: bool = True,
        defect: str | None = None,
    ) -> None:
        """All files go into `directory / FOLDER`, which must not exist. With `shim`, as
        `power.build_shim` makes it, disks can fail. With `has_clocks`, each node has a wall clock
        of its own. `defect` is planted in every node."""
        own = directory.resolve() / FOLDER
        own.mkdir(parents=True)
        super().__init__(NODES, PARTITIONS, own, keep=True)
        self.directory.rmdir()
        self.directory = own
        self.network = ProxyNetwork()
        self.clocks = NodeClockOffsets(own, ()) if has_clocks else None
        self.disks: dict[int, PowerLossDisk] = {}
        self.stops: dict[int, list[Downtime]] = {}
        self._shim, self._defect = shim, defect
        self._entrance_ports: dict[int, int] = {}
        self._awake: set[int] = set()
        """The nodes that have started, and that no fault has ended since."""
        self._leaving: set[int] = set()
        self._may_crash: set[int] = set()
        self._starting = threading.Lock()
        self._is_closed = False
        for node in self.nodes:
            self._equip(node)
        self._founders = self.nodes

    async def __aenter__(self) -> Self:
        try:
            for node in self.nodes:
                await self._link(node)
            await asyncio.gather(*(asyncio.to_thread(self.start, node) for node in self.nodes))
            await self.settle()
        except BaseException:
            await self.__aexit__()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        self.network.heal()
        for disk in self.disks.values():
            disk.free()
            disk.speed_up()
        with self._starting:
            self._is_closed = True
        self._awake.clear()
        for process in self.processes.values():
            process.send_signal(signal.SIGCONT)
        try:
            await asyncio.to_thread(self.__exit__, None, None, None)
        finally:
            # Only after a cancellation does one still run.
            for process in self.processes.values():
                process.kill()
                process.wait()
            await self.network.close()

    @property
    def nodes(self) -> list[int]:
        return list(self.client_ports)

    @property
    def endpoints(self) -> str:
        return ",".join(f"{HOST}:{self._entrance_ports[node]}" for node in self._founders)

    @property
    def reach(self) -> ClientConnectSettings:
        return ClientConnectSettings(self.endpoints)

    @property
    def data_directories(self) -> list[Path]:
        return [self.directory / f"node-{node}" for node in self.nodes]

    def ironflow_port(self, node: int) -> int:
        return self.client_ports[node] + IRONFLOW_PORT_DISTANCE

    def earliest(self, node: int, start: float) -> float:
        """The earliest moment at which the node may have read a request sent at `start`.

        To be asked when the call has ended. A removed node has no further stops, so this also holds
        for the node to which its entrance leads then.
        """
        for stop in self.stops[node]:
            if stop.since <= start < stop.to:
                return min(stop.to, time.monotonic())
        return start

    async def replicas(self, node: int) -> list[ReplicaStatus]:
        return await asyncio.to_thread(replicas_of, self.client_ports[node], inspection.ANSWER_S)

    async def leaders(self, among: list[int]) -> dict[int, int]:
        """Partition to the node, of these, that says it leads; who does not answer is left out."""
        found: dict[int, int] = {}
        for node in among:
            with suppress(OSError, RuntimeError):
                rows = await self.replicas(node)
                found |= {row["partition"]: node for row in rows if row["role"] == "leader"}
        return found

    # Processes

    def start(self, node: int) -> None:
        """Returns when the node listens. Call it in a thread that lasts, as those of asyncio do:
        the kernel kills the node when that thread ends."""
        if node in self.disks:
            self.disks[node].before_start()
        with self._starting, self._log(node).open("ab") as log:
            if self._is_closed:
                return
            # In a session of its own it does not get the Ctrl-C of the terminal.
            process = self.processes[node] = subprocess.Popen(
                self._command(node),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                env=self._environment(node),
                start_new_session=True,
            )
            assert process.stdout is not None
            output = os.dup(process.stdout.fileno())
        with open(output, "rb") as lines:
            waiting = select.poll()
            waiting.register(lines, select.POLLIN)
            is_ready = waiting.poll(PATIENCE_S * 1000) and b"flo node ready" in lines.readline()
        if node not in self._leaving | self._may_crash:
            assert is_ready, self.with_log(node, "did not start")
            self._awake.add(node)

    @contextmanager
    def may_crash(self, node: int) -> Iterator[None]:
        """During the block, a stopped node may fail to start, or end by itself. Then it runs."""
        self._may_crash.add(node)
        yield
        self._may_crash.remove(node)
        self._awake.add(node)

    def note(self, node: int, line: str) -> None:
        """Adds a line to the log of a node."""
        with self._log(node).open("a") as log:
            print(line, file=log)

    def signal(self, node: int, number: signal.Signals) -> None:
        self.check_alive()
        if number in (signal.SIGKILL, signal.SIGTERM):
            self._awake.discard(node)
        self.processes[node].send_signal(number)

    def kill(self, node: int) -> None:
        self._awake.discard(node)
        super().kill(node)

    def terminate(self, node: int) -> int:
        """SIGTERM; returns the exit code."""
        self.signal(node, signal.SIGTERM)
        with suppress(subprocess.TimeoutExpired):
            self.processes[node].wait(PATIENCE_S)
        assert not self.is_running(node), self.with_log(node, "did not exit on SIGTERM")
        self.kill(node)
        return self.processes[node].returncode

    def is_running(self, node: int) -> bool:
        return node in self.processes and self.processes[node].poll() is None

    def is_stopped(self, node: int) -> bool:
        """By SIGSTOP, as the system says."""
        try:
            text = Path(f"/proc/{self.processes[node].pid}/stat").read_text()
        except OSError:
            return False
        return text.rpartition(")")[2].split()[0] == "T"

    def goes_on(self, node: int) -> bool:
        """Neither ended nor stopped."""
        return self.is_running(node) and not self.is_stopped(node)

    def talks(self, node: int) -> bool:
        """Whether it is sure to keep in touch with its peers."""
        return self.goes_on(node) and node not in self._leaving

    def listens(self, node: int) -> bool:
        """Whether the node's own port takes connections."""
        try:
            socket.create_connection((HOST, self.client_ports[node]), timeout=5).close()
        except OSError:
            return False
        return True

    def check_alive(self) -> None:
        """Raises AssertionError if a node has ended by itself."""
        for node in sorted(self._awake):
            code = self.processes[node].poll()
            if code is not None and node in self._awake:
                raise AssertionError(self.with_log(node, f"exited unexpectedly with code {code}"))

    def with_log(self, node: int, trouble: str) -> str:
        log = self._log(node)
        return f"node {node} {trouble}. The end of {log.name}:\n{inspection.tail_of(log)}"

    # Members

    async def join(self) -> None:
        node = self.add()
        self._equip(node)
        await self._link(node)
        await asyncio.to_thread(self.start, node)

    async def remove(self, node: int) -> None:
        """Returns when the cluster has accepted it; it refuses while a majority is at stake."""
        self._leaving.add(node)
        self._awake.discard(node)
        port = next(port for other, port in self.client_ports.items() if other != node)
        deadline = time.monotonic() + PATIENCE_S
        while True:
            try:
                await asyncio.to_thread(ask, port, MembersChange(REMOVE, node))
            except RuntimeError as error:
                refusal = str(error)
            else:
                return
            # An attempt that was answered with a time-out may have had its effect.
            if node not in [each["id"] for each in (await inspection.status_of(port))["nodes"]]:
                return
            assert time.monotonic() < deadline, f"could not remove node {node}: {refusal}"
            await asyncio.sleep(_POLL_S)

    async def settle(self) -> None:
        """Returns when every planned replica votes and knows a leader, and removed nodes have
        ended. Those that were dead are started once more."""
        staying = [node for node in self.nodes if node not in self._leaving]
        deadline = time.monotonic() + _SETTLE_S
        while lack := await self._unsettled(staying):
            assert time.monotonic() < deadline, f"after {_SETTLE_S:g} s, {lack}"
            await asyncio.sleep(_POLL_S)
        gone = [node for node in self._founders if node not in staying]
        for founder, heir in zip(gone, reversed(staying), strict=False):
            self.network.client_links[founder].lead_to(self.client_ports[heir])
        for node in sorted(self._leaving):
            await self._see_off(node)
        if self.clocks is not None:
            self.clocks.settle()
        for disk in list(self.disks.values()):
            await asyncio.to_thread(disk.tidy)

    async def _unsettled(self, staying: list[int]) -> str:
        self.check_alive()
        statuses: dict[int, inspection.Document] = {}
        for node in staying:
            try:
                statuses[node] = await inspection.status_of(self.client_ports[node])
            except (OSError, RuntimeError) as error:
                return f"node {node} is not responding: {error}"
        return inspection.unsettled(statuses)

    async def _see_off(self, node: int) -> None:
        if self.processes[node].poll() == -signal.SIGKILL:
            await asyncio.to_thread(self.start, node)  # Its directory does not know of the removal.
        deadline = time.monotonic() + PATIENCE_S
        while self.is_running(node):
            assert time.monotonic() < deadline, self.with_log(
                node, "was removed from the cluster but did not exit"
            )
            await asyncio.sleep(_POLL_S)
        code = self.forget(node)
        assert code == _EXIT_REMOVED, self.with_log(
            node, f"exited with error code {code} after its removal"
        )
        self._leaving.remove(node)
        await self.network.forget(node, keeps_entrance=node in self._founders)
        self.disks.pop(node, None)
        if self.clocks is not None:
            self.clocks.forget(node)
        for name in (f"node-{node}", f"node-{node}.power"):
            await asyncio.to_thread(shutil.rmtree, self.directory / name, ignore_errors=True)

    def _equip(self, node: int) -> None:
        self.stops[node] = []
        self._held.append(HeldPorts(1))
        self._entrance_ports[node] = self._held[-1].numbers[0]
        if self._shim is not None:
            self.disks[node] = PowerLossDisk(self._shim, self.directory / f"node-{node}")
        if self.clocks is not None:
            self.clocks.add(node)

    async def _link(self, node: int) -> None:
        ports = self.client_ports[node], self.peer_ports[node], self._entrance_ports[node]
        await self.network.add(node, *ports)

    # The end

    async def check(self) -> list[CheckResult]:
        await self.settle()
        ports = list(self.client_ports.values())
        entries = 0
        for partition in range(self.partitions):
            entries += await inspection.check_digests(ports, partition, NODES)
        counts = await asyncio.to_thread(inspection.check_logs, self.directory)
        self.check_alive()
        equal = (
            f"{self.partitions} partitions with {NODES} replicas, {entries:,} entries;"
            f" {counts[inspection.TAKEN]:,} snapshots taken,"
            f" {counts[inspection.INSTALLED]:,} installed"
        )
        nodes = f"{len(self.peer_ports)} nodes, {len(ports)} of them members at the end"
        return [
            CheckResult("cluster", "The replicas of each partition hold the same bytes.", equal),
            CheckResult("cluster", "No node exited unexpectedly or logged a traceback.", nodes),
        ]

    async def describe(self) -> str:
        """How things stand: what each node says, and the links between them."""
        lines: list[str] = []
        for node, port in self.client_ports.items():
            try:
                status = await inspection.status_of(port)
            except (OSError, RuntimeError) as error:
                lines.append(f"node {node} is not responding: {error!r}")
            else:
                lines += [f"node {node}: {row}" for row in (status["plan"], *status["partitions"])]
        lines += [f"link {a} to {b}: {link}" for (a, b), link in self.network.peer_links.items()]
        for node in self.nodes:
            lines += [f"log of node {node}:", inspection.tail_of(self._log(node))]
        return "\n".join(lines)

    def _log(self, node: int) -> Path:
        return self.directory / f"node-{node}.log"

    def _command(self, node: int) -> list[str]:
        usual = super()._command(node)
        return [
            *(sys.executable, "-P", "-m", launch.MODULE, str(os.getpid()), host_for(node)),
            *usual[usual.index("--id") :],
            *("--advertise", f"{HOST}:{self._entrance_ports[node]}"),
            *("--ironflow-port", str(self.ironflow_port(node))),
            *(("--defect", self._defect) if self._defect else ()),
        ]

    def _environment(self, node: int) -> dict[str, str]:
        inherited = self.disks[node].environment() if self.disks else os.environ
        given = {name: value for name, value in inherited.items() if not name.startswith("FLO_")}
        paths = (str(_ROOT), given.get("PYTHONPATH"))
        given["PYTHONPATH"] = os.pathsep.join(filter(None, paths))
        return given if self.clocks is None else self.clocks.environment(node, given)
