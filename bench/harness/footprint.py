"""Measures memory and disk usage of a node."""

from pathlib import Path
from typing import NamedTuple

_FOLDERS = {"log": "wal", "state": "state", "snapshots": "snapshots"}
_BLOCK_BYTES = 512
_MB = 1_000_000


class MemoryUsage(NamedTuple):
    """Private memory in MiB."""

    private: float
    """Includes mapped pages of the state, which the system can reclaim at any time."""
    heap: float
    """Excludes them."""


def memory_of(pid: int) -> MemoryUsage:
    """Raises OSError when the process has ended."""
    text = Path(f"/proc/{pid}/smaps_rollup").read_text()
    kib = {
        name: int(rest.split()[0])
        for name, _, rest in (line.partition(":") for line in text.splitlines()[1:])
    }
    private = kib["Private_Clean"] + kib["Private_Dirty"]
    return MemoryUsage(private / 1024, kib["Anonymous"] / 1024)


class ResidentMemory(NamedTuple):
    """Resident memory in MiB."""

    anonymous: float = 0.0
    mapped: float = 0.0
    """Pages of files, which the system can reclaim at any time."""
    peak: float = 0.0
    """Of both together, since the process began."""


def resident_of(pid: int) -> ResidentMemory:
    """Zeros for a process that has ended. Unlike `memory_of` it walks no page tables, so frequent
    calls do not delay the process."""
    try:
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    except OSError:
        return ResidentMemory()
    mib = {line.split(":")[0]: int(line.split()[1]) / 1024 for line in lines if line[-3:] == " kB"}
    if "VmHWM" not in mib:
        return ResidentMemory()
    return ResidentMemory(mib["RssAnon"], mib["RssFile"] + mib["RssShmem"], mib["VmHWM"])


def disk_mb(data_dir: Path) -> dict[str, float]:
    """Log, state and snapshots of a node, in MB of blocks in use."""
    return {kind: allocated_mb(data_dir / folder) for kind, folder in _FOLDERS.items()}


def allocated_mb(folder: Path) -> float:
    return sum(map(_allocated, folder.rglob("*"))) / _MB


def snapshots_in(data_dir: Path) -> set[Path]:
    """Those of the data partitions, by partition and name, which has the entry, the term and a
    digest."""
    folder = data_dir / _FOLDERS["snapshots"]
    return {path.relative_to(folder) for path in folder.glob("????/*.snapshot")}


def distrust_states(data_dir: Path) -> None:
    """Makes the states look as after a crash of the operating system; the node must be stopped."""
    for boot in (data_dir / _FOLDERS["state"]).glob("*/boot"):
        boot.write_text("another boot")


def written_mb(pid: int) -> float:
    """MB that the process has written to disks since its start."""
    fields = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return int(fields["write_bytes"]) / _MB


def _allocated(path: Path) -> int:
    try:
        return path.stat().st_blocks * _BLOCK_BYTES
    except FileNotFoundError:  # The file was deleted or renamed meanwhile.
        return 0
