"""What is measured."""

from dataclasses import dataclass

from bench.backup.commands import MemoryPeaks
from bench.harness.tables import Row

MEMORY = {
    "peak_mib": "peak MiB",
    "anonymous_mib": "anonymous",
    "mapped_mib": "mapped",
    "nodes_growth_mib": "nodes +MiB",
}


@dataclass(frozen=True)
class BackupPlan:
    keys: int = 1_000_000
    value_bytes: int = 100
    rate: int = 5_000
    repetitions: int = 3
    window_s: float = 6.0
    """Of each quiet window."""
    cuts: int = 30
    """Of `flo backup follow`, after its first."""
    repartition: bool = True


def memory_cells(watched: list[MemoryPeaks]) -> Row:
    """The highest of these periods."""
    return {
        "peak_mib": round(max(each.command.peak for each in watched)) or None,
        "anonymous_mib": round(max(each.command.anonymous for each in watched)) or None,
        "mapped_mib": round(max(each.command.mapped for each in watched)) or None,
        "nodes_growth_mib": round(max(each.nodes_growth_mib for each in watched), 1),
    }
