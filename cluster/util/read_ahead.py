"""Turns the kernel's read-ahead off during a replay, and for states that exceed memory. Linux only.

With it, a cold row reads hundreds of kilobytes, which evict pages that are needed. Without it,
copies, large values and warming the cache are ten times slower. LMDB's own flag is fixed when a
file is opened, so this advises the kernel about LMDB's map directly.
"""

import ctypes
import mmap
import os
import time
from collections.abc import Generator
from contextlib import contextmanager, suppress
from functools import lru_cache
from pathlib import Path
from threading import Lock
from typing import Final

from cluster.util.system_memory import memory_bytes

_LOOK_EVERY_S: Final = 2
_LARGE_ROW_BYTES: Final = 32 << 10
_QUICK_BYTES: Final = 512 << 20
"""Smaller states are read whole sooner than row by row."""


class ReadAhead:
    """For one mapped file. The node's other states have the same name, in folders beside its."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._lock = Lock()
        self._is_replay = False
        self.member_count = 1
        """So many nodes share the memory, with states of about the same size."""
        self._period = -1
        self._rows = self._bytes = self._sequential = 0
        self._is_off = self._harms = False

    def note(self, rows: int, nbytes: int) -> None:
        """Counts rows that were read or written, and decides anew every few seconds."""
        self._rows += rows
        self._bytes += nbytes
        period = int(time.monotonic() / _LOOK_EVERY_S)
        if period == self._period:
            return
        are_small = self._bytes < self._rows * _LARGE_ROW_BYTES
        self._period, self._rows, self._bytes = period, 0, 0
        with suppress(OSError):
            file = self._file
            state_bytes = self.member_count * _state_bytes(file.parent.parent, file.name, period)
            is_slow = self._is_replay and state_bytes > _QUICK_BYTES
            self._harms = are_small and (is_slow or state_bytes > _cache_bytes(period))
        self._update(0)

    def note_replay(self, *, is_on: bool) -> None:
        """A replay touches rows all over a cold file, so with read-ahead it would read the whole
        state. After it, a replica needs a warm cache to keep up with its leader."""
        self._is_replay, self._period = is_on, -1

    def note_new_map(self) -> None:
        """A new map of the file has the kernel's default."""
        with self._lock:
            self._is_off = False
        self._update(0)

    @contextmanager
    def sequential(self) -> Generator[None]:
        """Keeps it on while the whole file is read, in any thread."""
        self._update(1)
        try:
            yield
        finally:
            self._update(-1)

    def _update(self, sequential: int) -> None:
        with self._lock, suppress(OSError):
            self._sequential += sequential
            is_off = self._harms and not self._sequential
            if is_off != self._is_off:
                _advise(self._file, mmap.MADV_RANDOM if is_off else mmap.MADV_NORMAL)
                self._is_off = is_off


@lru_cache(maxsize=8)
def _state_bytes(folder: Path, name: str, _period: int) -> int:
    return sum([each.stat().st_size for each in folder.glob(f"*/{name}")])


@lru_cache(maxsize=1)
def _cache_bytes(_period: int) -> int:
    """A quarter is left for the process and the log."""
    return memory_bytes() * 3 // 4


def _advise(file: Path, advice: int) -> None:
    """The advice changes no content, so it is harmless if the map has just been closed."""
    ending = b" " + os.fsencode(file.resolve())
    for line in Path("/proc/self/maps").read_bytes().splitlines():
        if line.endswith(ending):
            start, end = [int(each, 16) for each in line.split()[0].split(b"-")]
            ctypes.CDLL(None).madvise(ctypes.c_void_p(start), ctypes.c_size_t(end - start), advice)
