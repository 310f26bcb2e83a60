"""A cluster of real node processes on loopback, for measuring."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import Self

from bench.installation import NODE_PYTHON
from cluster.config.http import IRONFLOW_PORT_DISTANCE
from cluster.testing import HeldPorts, free_ports

__all__ = ["NODE_PYTHON", "LocalCluster", "free_ports"]

_CLOCK_TICKS = os.sysconf("SC_CLK_TCK")


class LocalCluster:
    """Starts `nodes` node processes in a temporary directory; a context manager."""

    def __init__(
        self,
        nodes: int,
        partitions: int,
        parent_dir: Path | None = None,
        *,
        keep: bool = False,
        secret_files: dict[int, Path] | None = None,
        advertised_ports: dict[int, int] | None = None,
    ) -> None:
        """With `keep`, the directory is not deleted, as the caller removes its parent.

        advertised_ports: the ports that clients are told, if they differ from those of the nodes.
        """
        self._secret_files = secret_files or {}
        self._advertised_ports = advertised_ports or {}
        self.partitions = partitions
        self._keep = keep
        self.directory = Path(tempfile.mkdtemp(prefix="flo-bench-", dir=parent_dir))
        # Held even while nodes are stopped.
        self._held = [HeldPorts(2 * nodes)]
        ports = self._held[0].numbers
        self.client_ports = dict(enumerate(ports[:nodes], start=1))
        self.peer_ports = dict(enumerate(ports[nodes:], start=1))
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.joined: set[int] = set()
        """The nodes that are no founders."""

    def __enter__(self) -> Self:
        try:
            for node in self.client_ports:
                self.start(node)
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        for process in self.processes.values():
            process.send_signal(signal.SIGTERM)
        for process in self.processes.values():
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:
                process.kill()
            _reap(process)
        for ports in self._held:
            ports.close()
        if error is None and not self._keep:
            shutil.rmtree(self.directory, ignore_errors=True)
        elif error is not None:
            sys.stderr.write(f"node logs are kept in {self.directory}\n")

    def start(self, node: int) -> None:
        """Starts a node, also again after `kill`; returns when it listens."""
        with (self.directory / f"node-{node}.log").open("ab") as log:
            process = subprocess.Popen(
                self._command(node), stdout=subprocess.PIPE, stderr=log, env=self._environment(node)
            )
        self.processes[node] = process
        assert process.stdout is not None
        line = process.stdout.readline()
        if not line.startswith(b"flo node ready"):
            raise RuntimeError(f"node {node} did not start: see {self.directory}/node-{node}.log")

    def add(self) -> int:
        """Makes room for a further node, and returns its id. It joins at its first `start`."""
        node, ports = max(self.peer_ports) + 1, HeldPorts(2)
        self._held.append(ports)
        self.joined.add(node)
        self.client_ports[node], self.peer_ports[node] = ports.numbers
        return node

    def forget(self, node: int) -> int:
        """Waits for the end of a removed node, and returns its exit code."""
        _reap(self.processes[node])
        del self.client_ports[node]
        return self.processes.pop(node).returncode

    def _python(self, node: int) -> list[str]:
        other = os.environ.get(NODE_PYTHON)
        # The current directory may have the sources of this Flo.
        return [other, "-P"] if other else [sys.executable]

    def _command(self, node: int) -> list[str]:
        command = [
            *self._python(node),
            *("-m", "flo.cli", "node", "--id", str(node)),
            *("--listen", f"127.0.0.1:{self.client_ports[node]}"),
            *("--peer-listen", f"127.0.0.1:{self.peer_ports[node]}"),
            *("--data-dir", str(self.directory / f"node-{node}")),
        ]
        if node in self.joined:
            command += ["--join", self._contacts(node)]
        else:
            command += ["--cluster", self._members(node), "--partitions", str(self.partitions)]
        if node in self._advertised_ports:
            command += ["--advertise", f"127.0.0.1:{self._advertised_ports[node]}"]
        if node in self._secret_files:
            command += ["--secret-file", str(self._secret_files[node])]
        return command

    def _members(self, node: int) -> str:
        """The peer addresses that a founder is given."""
        founders = [each for each in self.peer_ports if each not in self.joined]
        return ",".join(f"{each}=127.0.0.1:{self.peer_ports[each]}" for each in founders)

    def _contacts(self, node: int) -> str:
        """Those that a joining node is given."""
        others = [each for each in self.client_ports if each != node]
        return ",".join(f"127.0.0.1:{self.peer_ports[each]}" for each in others)

    def _environment(self, node: int) -> dict[str, str] | None:
        """The environment of a node; None inherits that of this process."""
        return None

    def kill(self, node: int) -> None:
        """kill -9."""
        self.processes[node].kill()
        _reap(self.processes[node])

    @contextmanager
    def frozen(self, node: int) -> Generator[None]:
        """The node stands still during the block, and its connections stay open."""
        self.processes[node].send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.processes[node].send_signal(signal.SIGCONT)

    def stop(self, node: int) -> None:
        """Sends SIGTERM, so that the node transfers leadership; returns when it has ended."""
        self.processes[node].terminate()
        _reap(self.processes[node])

    @property
    def endpoints(self) -> str:
        return ",".join(f"127.0.0.1:{port}" for port in self.client_ports.values())

    @property
    def ironflow_urls(self) -> dict[int, str]:
        """Where each node serves Ironflow's API. `HeldPorts` gives these ports to nobody."""
        return {
            node: f"http://127.0.0.1:{port + IRONFLOW_PORT_DISTANCE}"
            for node, port in self.client_ports.items()
        }

    def pids(self) -> list[int]:
        """The process ids of the nodes."""
        return [process.pid for process in self.processes.values()]

    def cpu_seconds(self) -> float:
        """CPU time of all nodes so far, user and system."""
        return sum(self.cpu_seconds_by_node().values())

    def cpu_seconds_by_node(self) -> dict[int, float]:
        """CPU time of each node so far, user and system."""
        found: dict[int, float] = {}
        for node, process in self.processes.items():
            fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
            found[node] = (int(fields[11]) + int(fields[12])) / _CLOCK_TICKS
        return found

    def private_mib(self) -> list[float]:
        """Private memory of each node, in MiB."""
        found: list[float] = []
        for process in self.processes.values():
            text = Path(f"/proc/{process.pid}/smaps_rollup").read_text()
            rows = dict(line.split(":", 1) for line in text.splitlines()[1:])
            kib = int(rows["Private_Clean"].split()[0]) + int(rows["Private_Dirty"].split()[0])
            found.append(kib / 1024)
        return found


def _reap(process: "subprocess.Popen[bytes]") -> None:
    process.wait()
    if process.stdout is not None:
        process.stdout.close()
