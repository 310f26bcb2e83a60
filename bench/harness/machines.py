"""A cluster of machines on loopback, each a `flo node --processes`."""

import asyncio
import json
from contextlib import suppress
from pathlib import Path
from typing import Any, cast

from bench.harness.cluster_view import ask
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.servers import children_of
from cluster.testing import HeldPorts
from flo.wire.messages.core import ClusterStatus, ClusterStatusRequest


class MultiProcessCluster(MeasuredCluster):
    """What `LocalCluster` calls a node is a machine here, and its client port is the public one."""

    def __init__(
        self,
        machines: int,
        partitions: int,
        parent_dir: Path | None = None,
        *,
        processes: int,
        settings: tuple[str, ...] = (),
        keep: bool = False,
    ) -> None:
        super().__init__(machines, partitions, parent_dir, settings=settings, keep=keep)
        self.counts = dict.fromkeys(self.client_ports, processes)
        """The --processes of each machine's next start; at most the first."""
        for machine in self.counts:
            held = HeldPorts(2 * processes + 1, adjacent=True)
            self._held.append(held)
            self.client_ports[machine] = held.numbers[0]
            self.peer_ports[machine] = held.numbers[processes + 1]

    def member_ports(self, machine: int) -> list[int]:
        """The client ports of its members."""
        public, count = self.client_ports[machine], self.counts[machine]
        return [public] if count == 1 else [public + 1 + each for each in range(count)]

    def member_cpu_seconds(self, machine: int) -> dict[int, float]:
        """By process id, so far."""
        pid = self.processes[machine].pid
        if self.counts[machine] == 1:
            return {pid: self.cpu_seconds_by_node()[machine]}
        return children_of([pid])

    async def settled(self, timeout_s: float = 120.0) -> dict[int, int]:
        """Waits until all members have joined, no replica moves, and the preferred ones lead.
        Returns the client port of each partition's leader. Raises TimeoutError."""
        async with asyncio.timeout(timeout_s):
            while True:
                with suppress(OSError, RuntimeError):
                    if leaders := await asyncio.to_thread(self._settled_leaders):
                        return leaders
                await asyncio.sleep(0.2)

    def _settled_leaders(self) -> dict[int, int]:
        ports = [port for machine in self.counts for port in self.member_ports(machine)]
        leaders: dict[int, int] = {}
        for port in ports:
            status = status_at(port)
            rows = status["partitions"]
            is_planned = rows or len(ports) > self.partitions
            if len(status["nodes"]) != len(ports) or status["plan"]["moving"] or not is_planned:
                return {}
            if not all(row["takes_part"] for row in rows):
                return {}
            for row in rows:
                if row["role"] == "leader" and row["replicas"][0] == row["leader"]:
                    leaders[row["partition"]] = port
        return leaders if len(leaders) == self.partitions else {}

    def _command(self, node: int) -> list[str]:
        return [*super()._command(node), "--processes", str(self.counts[node])]


def status_at(port: int) -> dict[str, Any]:
    """Raises as `ask` does."""
    answer = cast(ClusterStatus, ask(port, ClusterStatusRequest()))
    return cast("dict[str, Any]", json.loads(answer.document))
