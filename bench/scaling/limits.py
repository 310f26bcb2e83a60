"""Determines what limits a workload, and measures the sync time of the disk."""

import os
import statistics
import tempfile
import time
from pathlib import Path
from typing import Literal, NamedTuple

Limit = Literal["CPU", "one core", "fsync", "network"]
"""CPU: all cores of the machine. one core: that of one node or the load generator, which mostly use
one thread. fsync: operations mostly wait for disks. network: none of these, so round trips and the
turns of the nodes."""

_BUSY = 0.85
_BUSY_PROCESS = 0.9
_MOSTLY = 0.5
_SYNCS, _PROBE_S, _PROBE_BYTES = 300, 1.0, 4096


class ResourceUsage(NamedTuple):
    """The machine's usage during a window. Cores are averages."""

    cores: int
    """That there are."""
    used: float
    """Cores in use by any process."""
    busiest: float
    """Cores used by the busiest process, a node or the generator."""
    syncs: int
    """Sequential syncs before an operation is acknowledged; 0 for reads."""
    sync_ms: float
    p50_ms: float


def limit_of(use: ResourceUsage) -> Limit:
    """The first limit that applies."""
    if use.used >= _BUSY * use.cores:
        return "CPU"
    if use.busiest >= _BUSY_PROCESS:
        return "one core"
    if use.syncs and use.syncs * use.sync_ms >= _MOSTLY * use.p50_ms:
        return "fsync"
    return "network"


def measure_sync_ms(directory: Path | None) -> float:
    """The median time of an fdatasync after a write of 4 KiB; takes about a second at most."""
    block = os.urandom(_PROBE_BYTES)
    waited: list[float] = []
    with tempfile.TemporaryFile(dir=directory) as file:
        # Like the write-ahead log: syncs do not change the file's size.
        os.posix_fallocate(file.fileno(), 0, _SYNCS * _PROBE_BYTES)
        os.fsync(file.fileno())
        until = time.perf_counter() + _PROBE_S
        for number in range(_SYNCS):
            begun = time.perf_counter()
            os.pwrite(file.fileno(), block, number * _PROBE_BYTES)
            os.fdatasync(file.fileno())
            waited.append(time.perf_counter() - begun)
            if time.perf_counter() > until:
                break
    return 1000 * statistics.median(waited)
