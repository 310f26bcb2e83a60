"""Simulated devices of a node: clocks, disk threads, log files, data directory."""

import errno
from collections import Counter, deque
from collections.abc import Callable, Mapping
from concurrent.futures import Executor, Future
from pathlib import Path
from random import Random
from threading import Lock
from typing import NamedTuple, ParamSpec, TypeVar

from cluster.control import local_replicas
from cluster.control.bootstrap_config import BootstrapConfig
from cluster.control.data_directory import DataDirectory
from cluster.gate.grants import ApiKeyTable
from cluster.storage.files import Storage
from cluster.storage.sealed_files import DataDirectoryError
from cluster.storage.wal_format import segment_sequence, unpack_segment_header
from tests.support.memory_files import Crash, MemoryStorage, Operation
from tests.support.memory_snapshots import MemorySnapshots
from tests.support.memory_store import MemoryStore

P = ParamSpec("P")
T = TypeVar("T")

RIGHT_OFFSET_MS = 1_700_000_000_000
"""That of a wall clock which has not jumped."""


class SimClock:
    """Advances only on request, except for a tick at each reading."""

    def __init__(self) -> None:
        self.now = 1000.0

    def monotonic(self) -> float:
        self.now += 1e-6
        return self.now


class NodeClock:
    """The clock of one machine, whose wall-clock time may jump."""

    def __init__(self, world: SimClock) -> None:
        self.monotonic = world.monotonic
        self.wall_offset_ms = RIGHT_OFFSET_MS

    def wall_ms(self) -> int:
        return self.wall_offset_ms + int(self.monotonic() * 1000)


class StepExecutor(Executor):
    """Replaces the disk's threads. If `slow` is set, jobs run only on request."""

    def __init__(self) -> None:
        self.slow = False
        self._jobs: deque[Callable[[], None]] = deque()

    @property
    def has_jobs(self) -> bool:
        return bool(self._jobs)

    @property
    def waiting(self) -> int:
        return len(self._jobs)

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> "Future[T]":
        future: Future[T] = Future()

        def job() -> None:
            try:
                result = fn(*args, **kwargs)
            except Exception as error:
                future.set_exception(error)
            else:
                future.set_result(result)

        if self.slow:
            self._jobs.append(job)
        else:
            job()
        return future

    def run_next(self) -> None:
        """Runs the oldest job, if any."""
        if self._jobs:
            self._jobs.popleft()()


class PowerCut(OSError):
    """The machine has stopped; the code that gets this error must do nothing more."""


class SimStorage(MemoryStorage):
    """The files of the log. Counts the faults that took effect."""

    def __init__(self, faults: Counter[str]) -> None:
        super().__init__()
        self.faults = faults
        self._until_power_cut: int | None = None

    def cut_power(self, *, after: int) -> None:
        """Cuts the power after this many writes and syncs. Unsynced data is then at risk; `crash`
        decides what is left."""
        self._until_power_cut = after

    def failure(self, operation: Operation) -> int | None:
        if self._until_power_cut is not None:
            if not self._until_power_cut:
                raise PowerCut
            self._until_power_cut -= 1
        code = super().failure(operation)
        if code is not None:
            self.faults[f"{operation.value} failed"] += 1
        return code

    def crash(self, rng: Random, mode: Crash) -> None:
        before = [
            (inode, inode.on_disk.copy(), list(inode.unsynced)) for inode in self._names.values()
        ]
        super().crash(rng, mode)
        self._until_power_cut = None
        if mode is Crash.PROCESS:
            return
        for inode, old, unsynced in before:
            for offset, data in unsynced:
                left = inode.on_disk.read(offset, len(data))
                lost = left != data
                self.faults["unsynced bytes lost"] += lost
                self.faults["write torn"] += lost and left != old.read(offset, len(data))

    def heal(self) -> None:
        """Ends all faults, and frees space."""
        self.space_bytes = self._until_power_cut = None
        self._failures.clear()


def flip_bit(storage: Storage, rng: Random) -> bool:
    """Flips one bit of the log, in a segment that is not the last, where it is always damage and
    never a torn tail. Returns false if the log has no such segment."""
    used: list[str] = []
    for name in storage.list():
        sequence = segment_sequence(name)
        file = storage.open(name)
        header = unpack_segment_header(file.read_at(0, file.size()))
        if header is not None and header.sequence == sequence:
            used.append(name)
        file.close()
    if len(used) < 2:
        return False
    file = storage.open(rng.choice(used[:-1]))
    offset = rng.randrange(file.size())
    (byte,) = file.read_at(offset, 1)
    file.write_at(offset, bytes((byte ^ 1 << rng.randrange(8),)))
    file.sync()
    file.close()
    return True


class SimDirectory(DataDirectory):
    """Founding configuration, identity and known peers, with the rules of the real directory, but
    without files."""

    def __init__(
        self, founding: BootstrapConfig, node_id: int, *, generation: int, storage: SimStorage
    ) -> None:
        self.path = Path("simulated")
        self.founding = founding
        self.node_id = node_id
        self.generation = 0
        self.incarnation = f"{node_id:016x}{generation:016x}"
        self.replaces_one = generation > 0
        self.held = local_replicas.of_founder(founding, node_id)
        self._held_lock = Lock()
        self._peers = {}
        self._has_holdings = False
        self._storage = storage
        self._level_lock = Lock()

    def close(self) -> None:
        """Does nothing, as no file is open."""

    def _write_founding(self, level: int) -> None:
        self._write("founding.json", {})

    def _write(self, name: str, content: Mapping[str, object]) -> None:
        space = self._storage.space_bytes
        if space is not None and space <= 0:
            raise DataDirectoryError(f"cannot write {name}: {errno.errorcode[errno.ENOSPC]}")


class Disk(NamedTuple):
    """Everything that a node stores; states and snapshots are by partition."""

    storage: SimStorage
    directory: SimDirectory
    stores: dict[int, MemoryStore]
    snapshots: dict[int, MemorySnapshots]
    keys: ApiKeyTable
