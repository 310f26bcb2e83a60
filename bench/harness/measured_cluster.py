"""A cluster with node settings and measurements, whose nodes may run other releases."""

from pathlib import Path
from typing import TYPE_CHECKING

from bench.harness.cluster_view import leaders_of
from bench.harness.footprint import MemoryUsage, disk_mb, memory_of
from bench.harness.local_cluster import LocalCluster
from bench.harness.servers import children_of
from bench.load.connector import PLAIN
from bench.load.frames import OWN_SPACE

if TYPE_CHECKING:
    from bench.harness.releases import ReleaseInterpreter


class MeasuredCluster(LocalCluster):
    """`settings` are environment variables of the nodes, such as
    "FLO_LIMITS_LOG_BYTES_MAX=10MiB"."""

    space = OWN_SPACE
    entrance = PLAIN

    def __init__(
        self,
        nodes: int,
        partitions: int,
        parent_dir: Path | None = None,
        *,
        settings: tuple[str, ...] = (),
        keep: bool = False,
    ) -> None:
        self._settings = settings
        self.programs: dict[int, ReleaseInterpreter] = {}
        """What these nodes run from their next start on; the others run the present release."""
        self.prefixes: dict[int, tuple[str, ...]] = {}
        """Words before the commands of these nodes."""
        super().__init__(nodes, partitions, parent_dir, keep=keep)

    @property
    def addresses(self) -> dict[int, tuple[str, int]]:
        """Where clients connect."""
        return {node: ("127.0.0.1", port) for node, port in self.client_ports.items()}

    async def leaders(self) -> dict[int, int]:
        return await leaders_of(self)

    def data_dir(self, node: int) -> Path:
        return self.directory / f"node-{node}"

    def memory(self, node: int) -> MemoryUsage:
        return memory_of(self.processes[node].pid)

    def engines(self) -> dict[int, float]:
        """The process ids of the engines, each with its CPU seconds so far."""
        return children_of([process.pid for process in self.processes.values()])

    def engine_cpu_seconds(self) -> float:
        """`cpu_seconds` does not include them."""
        return sum(self.engines().values())

    def disk_mb(self, node: int) -> dict[str, float]:
        """See `footprint.disk_mb`."""
        return disk_mb(self.data_dir(node))

    def _python(self, node: int) -> list[str]:
        program = self.programs.get(node)
        return super()._python(node) if program is None else list(program.command)

    def _command(self, node: int) -> list[str]:
        return [*self.prefixes.get(node, ()), "env", *self._settings, *super()._command(node)]
