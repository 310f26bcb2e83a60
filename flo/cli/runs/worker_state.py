"""The memory that `flo worker` shares with one of its processes.

Each field has one writer, so there are no locks, and neither side ever waits for the other. The
supervisor can read it while the process is blocked, and after it was killed.
"""

import mmap
import os
import signal
import tempfile
from contextlib import suppress
from enum import IntEnum
from math import inf
from struct import Struct
from typing import NamedTuple, Self
from zlib import crc32

import msgpack  # type: ignore[import-untyped]

from flo.wire.messages.run import Lease, Task
from flo.wire.messages.worker import WorkerProcess, WorkerRegister

TICK_S = 0.1
"""How often each side looks at the other's fields."""
OVERDUE_AFTER_S = 5.0
"""Timed-out code gets so long to return before its process is replaced."""
PASSED_SIGNALS = [each for each in signal.Signals if each.name in ("SIGHUP", "SIGUSR1", "SIGUSR2")]
"""The supervisor passes them on if the app handles them."""


class SharedMemoryField(IntEnum):
    # Written by the supervisor:
    SUPERVISOR_HEARTBEAT = 0
    ORDER = 1
    IS_LISTED = 2
    IS_FIRST = 3
    """No other process has imported this code."""
    # Written by the process:
    HEARTBEAT = 4
    """Rises while its event loop runs."""
    IS_LOADED = 5
    """It has imported the app."""
    SIGNALS = 6
    """A bit for each signal that the app handles itself."""
    LEAVES = 7
    """Why it stops of its own accord: an `ExitCause`."""
    HAS_FAILED = 8
    """It has printed an error that a restart would not cure."""
    IS_FROZEN = 9
    LOAD = 10
    ROWS = 11
    """The rows of the lease table that were ever used."""
    PROFILE_BYTES = 12
    PROGRESS = 13
    """Rises when a step ends or a task begins, also while the event loop is blocked."""
    BLOCKER = 14
    """The `tag_of` the run whose code blocks the event loop; 0 if that is not known."""
    ENDS_PROGRAMS = 15
    """The programs that it has started must not outlive it when it is ended with running code."""


class SupervisorCommand(IntEnum):
    WORK = 0
    RETIRE = 1
    DRAIN = 2
    STOP = 3


class ExitCause(IntEnum):
    NONE = 0
    SIGNAL = 1
    RUNS = 2
    MEMORY = 3
    ORDER = 4
    TIMEOUT = 5
    CANCEL = 6


class LeaseRow(NamedTuple):
    """A row of the lease table: a task, or stopped code that has outlived its task. Times are
    those of `time.monotonic`, which processes share."""

    run: bytes
    task: int
    """0 in a free row."""
    lease_ms: int
    taken_at: float
    is_cancelled: bool
    """Its run has ended, and the lease is that of a concurrency slot."""
    scope: bytes
    """The prefix of the markers of its timed-out code; empty if it needs none."""
    overdue_at: float
    """When its timeout ends; infinite without one."""

    @property
    def lease(self) -> Lease:
        return Lease(self.run, self.task)


def tag_of(run: bytes) -> int:
    """A run's id in the size of a field; never 0."""
    return 1 + crc32(run)


class AppRegistrationInfo(NamedTuple):
    """What the supervisor, which does not import the app, needs to know of it."""

    registration: WorkerRegister
    functions: tuple[bytes, ...]
    partitions: tuple[int, ...]


_ROW = Struct("16sQQd?47pd")
_FREE = bytes(_ROW.size)
_NEVER = Struct("d").pack(inf)
_ROWS_MAX = 1 << 16
_PROFILE_AT = 256
_TABLE_AT = 4 << 20
_BYTES = _TABLE_AT + _ROWS_MAX * _ROW.size
"""Pages that are never written take no memory."""


class WorkerSharedMemory:
    def __init__(self, descriptor: int, path: str | None = None) -> None:
        self._descriptor = descriptor
        self._path = path
        self._memory = mmap.mmap(descriptor, _BYTES)
        self.fields = memoryview(self._memory)[:_PROFILE_AT].cast("q")
        self._free: list[int] = []

    @classmethod
    def create(cls) -> Self:
        """Linux needs no writable directory for it. Raises OSError."""
        path = None
        if hasattr(os, "memfd_create"):
            descriptor = os.memfd_create("flo worker")
        else:
            descriptor, path = tempfile.mkstemp(prefix="flo-worker-")
        os.ftruncate(descriptor, _BYTES)
        return cls(descriptor, path)

    @classmethod
    def open(cls, address: int | str) -> Self:
        if isinstance(address, int):
            os.set_inheritable(address, False)
            return cls(address)
        state = cls(os.open(address, os.O_RDWR))
        with suppress(OSError):  # Windows removes no open file.
            os.unlink(address)
        return state

    @property
    def address(self) -> int | str:
        """For `open` in the child: a path, or a descriptor that it must inherit."""
        return self._path or self._descriptor

    def close(self) -> None:
        self.fields.release()
        self._memory.close()
        os.close(self._descriptor)
        if self._path is not None:
            with suppress(OSError):
                os.unlink(self._path)

    def add(
        self, task: Task, now: float, scope: bytes, overdue_at: float, *, is_cancelled: bool = False
    ) -> int:
        """Returns the place of the new row, or 0 if the table is full."""
        if self._free:
            at = self._free.pop()
        elif (rows := self.fields[SharedMemoryField.ROWS]) < _ROWS_MAX:
            at, self.fields[SharedMemoryField.ROWS] = _TABLE_AT + rows * _ROW.size, rows + 1
        else:
            return 0
        row = _ROW.pack(task.run, task.task, task.lease_ms, now, is_cancelled, scope, overdue_at)
        self._memory[at : at + _ROW.size] = row
        return at

    def remove(self, at: int) -> None:
        if at:
            self._memory[at : at + _ROW.size] = _FREE
            self._free.append(at)

    def excuse(self, at: int) -> None:
        """Takes the timeout from a row."""
        if at:
            self._memory[at + _ROW.size - len(_NEVER) : at + _ROW.size] = _NEVER

    def held(self) -> list[LeaseRow]:
        end = _TABLE_AT + self.fields[SharedMemoryField.ROWS] * _ROW.size
        return [LeaseRow(*row) for row in _ROW.iter_unpack(self._memory[_TABLE_AT:end]) if row[1]]

    def publish(self, profile: AppRegistrationInfo) -> None:
        data = msgpack.packb(profile)
        self._memory[_PROFILE_AT : _PROFILE_AT + len(data)] = data
        self.fields[SharedMemoryField.PROFILE_BYTES] = len(data)

    def profile(self) -> AppRegistrationInfo | None:
        if not (size := self.fields[SharedMemoryField.PROFILE_BYTES]):
            return None
        data = self._memory[_PROFILE_AT : _PROFILE_AT + size]
        fields, functions, partitions = msgpack.unpackb(data, use_list=False)
        registration = WorkerRegister(*fields)
        served = tuple(WorkerProcess(*each) for each in registration.processes)
        return AppRegistrationInfo(registration._replace(processes=served), functions, partitions)
