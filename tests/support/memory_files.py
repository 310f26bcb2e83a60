"""A `Storage` in memory that simulates what a crash loses.

Each file has two images: what a reader sees (the page cache) and what has reached the disk, with
the ordered list of writes between them. `crash` decides how much of that list survives, so that a
simulation can try many power cuts within milliseconds.
"""

from __future__ import annotations

import enum
import errno
import os
from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from random import Random

    from cluster.storage.files import Bytes

SECTOR_BYTES = 512


class Crash(enum.Enum):
    """Which data survives a crash."""

    PROCESS = "process"  # the process dies, the machine does not: every write stays, still unsynced
    SYNCED = "synced"  # power cut: exactly the synced data survives
    SUBSET = "subset"  # power cut: any of the unsynced writes may survive too, whole or torn


class Operation(enum.Enum):
    """The operations that an injected failure counts."""

    WRITE = "write"
    SYNC = "sync"
    ANY = "any"  # all that change files or the directory


class _Write(NamedTuple):
    offset: int
    data: bytes


_zeros = lru_cache(maxsize=32)(bytes)


class _Image:
    """The bytes of a file. Zeros at its end take no memory, as they are most of a log segment."""

    __slots__ = ("_stored", "size")

    def __init__(self) -> None:
        self._stored = bytearray()
        self.size = 0

    def write(self, offset: int, data: bytes) -> None:
        self.size = max(self.size, offset + len(data))
        if offset >= len(self._stored):
            if data == _zeros(len(data)):
                return
            self._stored.extend(bytes(offset - len(self._stored)))
        self._stored[offset : offset + len(data)] = data

    def read(self, offset: int, nbytes: int) -> bytes:
        end = min(offset + nbytes, self.size)
        return bytes(self._stored[offset:end]).ljust(end - offset, b"\0")

    def copy(self) -> _Image:
        other = _Image()
        other._stored, other.size = self._stored.copy(), self.size
        return other


class _Inode:
    """One file: the image that readers see, the image on disk, and the writes in between, in
    order."""

    __slots__ = ("cached", "on_disk", "unsynced")

    def __init__(self) -> None:
        self.cached = _Image()
        self.on_disk = _Image()
        self.unsynced: list[_Write] = []

    def write(self, offset: int, data: bytes) -> None:
        self.cached.write(offset, data)
        self.unsynced.append(_Write(offset, data))

    def sync(self) -> None:
        for write in self.unsynced:
            self.on_disk.write(write.offset, write.data)
        self.unsynced.clear()

    def lose_power(self, rng: Random, mode: Crash) -> None:
        if mode is Crash.SUBSET:
            for write in self.unsynced:
                _apply_some(self.on_disk, write, rng)
        self.unsynced.clear()
        self.cached = self.on_disk.copy()


def _apply_some(image: _Image, write: _Write, rng: Random) -> None:
    """Apply nothing, everything, one end, or random sectors of a write."""
    offset, data = write
    kind = rng.randrange(5)
    cut = rng.randrange(len(data) + 1)
    if kind == 1:
        image.write(offset, data)
    elif kind == 2:
        image.write(offset, data[:cut])
    elif kind == 3:
        image.write(offset + cut, data[cut:])
    elif kind == 4:
        # Sectors are aligned to the file, not to the write.
        start = -(offset % SECTOR_BYTES)
        for begin in range(start, len(data), SECTOR_BYTES):
            if rng.random() < 0.5:
                first = max(begin, 0)
                image.write(offset + first, data[first : begin + SECTOR_BYTES])


class MemoryFile:
    """An open file of a `MemoryStorage`; `crash` invalidates it."""

    __slots__ = ("_inode", "_lifetime", "_storage")

    def __init__(self, storage: MemoryStorage, inode: _Inode, lifetime: int) -> None:
        self._storage = storage
        self._inode: _Inode | None = inode
        self._lifetime = lifetime

    def _live(self) -> _Inode:
        if self._inode is None or self._lifetime != self._storage.lifetime:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        return self._inode

    def write_at(self, offset: int, data: Bytes) -> None:
        inode = self._live()
        whole = bytes(data)
        code = self._storage.failure(Operation.WRITE)
        if code is not None:
            inode.write(offset, whole[: len(whole) // 2])
            raise OSError(code, os.strerror(code))
        allowed = self._storage.take_space(offset + len(whole) - inode.cached.size, len(whole))
        if allowed:
            inode.write(offset, whole[:allowed])
        if allowed < len(whole):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def reserve(self, nbytes: int) -> bool:
        self.write_at(0, _zeros(nbytes))
        return True

    def read_at(self, offset: int, nbytes: int) -> bytes:
        return self._live().cached.read(offset, nbytes)

    def size(self) -> int:
        return self._live().cached.size

    def sync(self) -> None:
        inode = self._live()
        code = self._storage.failure(Operation.SYNC)
        if code is not None:
            # As on Linux: the pages count as clean from now on and never reach the disk.
            inode.unsynced.clear()
            raise OSError(code, os.strerror(code))
        inode.sync()

    def close(self) -> None:
        self._inode = None


class MemoryStorage:
    """A `Storage` in memory with crashes and injected failures. Not for use by several threads."""

    def __init__(self) -> None:
        self.lifetime = 0
        self.space_bytes: int | None = None
        """Bytes by which the files may still grow in total, then ENOSPC; `None` for no limit."""
        self._names: dict[str, _Inode] = {}
        # The directory on disk, then its state after each operation that is not synced yet.
        self._images: list[dict[str, _Inode]] = [{}]
        self._failures: list[tuple[Operation, int, int]] = []

    def open(self, name: str) -> MemoryFile:
        return MemoryFile(self, self._inode(name), self.lifetime)

    def create(self, name: str) -> MemoryFile:
        self._check_directory_failure()
        inode = self._names[name] = _Inode()
        self._images.append(dict(self._names))
        return MemoryFile(self, inode, self.lifetime)

    def list(self) -> list[str]:
        return sorted(self._names)

    def rename(self, old: str, new: str) -> None:
        self._check_directory_failure()
        self._inode(old)
        self._names[new] = self._names.pop(old)
        self._images.append(dict(self._names))

    def remove(self, name: str) -> None:
        self._check_directory_failure()
        inode = self._inode(name)
        if self.space_bytes is not None:
            self.space_bytes += inode.cached.size
        del self._names[name]
        self._images.append(dict(self._names))

    def sync_directory(self) -> None:
        code = self.failure(Operation.SYNC)
        if code is not None:
            raise OSError(code, os.strerror(code))
        self._images = [dict(self._names)]

    def crash(self, rng: Random, mode: Crash) -> None:
        """End the process that uses this storage: open files become invalid, injected failures are
        dropped.

        After a power cut, the synced bytes remain and, with `Crash.SUBSET`, any of the unsynced
        writes. The directory keeps any number of its unsynced operations, but in order: a later one
        never survives without the earlier ones.
        """
        self.lifetime += 1
        self._failures.clear()
        if mode is Crash.PROCESS:
            return
        survived = rng.randrange(len(self._images)) if mode is Crash.SUBSET else 0
        self._names = self._images[survived]
        self._images = [dict(self._names)]
        for inode in self._names.values():
            inode.lose_power(rng, mode)

    def fail(self, operation: Operation, *, after: int = 0, code: int = errno.EIO) -> None:
        """Make one `operation` fail with `code`, after `after` successful ones.

        A failing write leaves half of its bytes; a failing sync loses the unsynced writes.
        """
        self._failures.append((operation, after, code))

    def failure(self, operation: Operation) -> int | None:
        """Count `operation`; return the error number it must fail with, if any."""
        code: int | None = None
        left: list[tuple[Operation, int, int]] = []
        for counted, after, armed in self._failures:
            if counted is not operation and counted is not Operation.ANY:
                left.append((counted, after, armed))
            elif after > 0:
                left.append((counted, after - 1, armed))
            else:
                code = armed
        self._failures = left
        return code

    def take_space(self, growth: int, nbytes: int) -> int:
        """Return how many of `nbytes` may be written when all of them grow a file by `growth`."""
        if self.space_bytes is None or growth <= 0:
            return nbytes
        missing = max(0, growth - self.space_bytes)
        self.space_bytes -= growth - min(missing, growth)
        return max(0, nbytes - missing)

    def _inode(self, name: str) -> _Inode:
        inode = self._names.get(name)
        if inode is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), name)
        return inode

    def _check_directory_failure(self) -> None:
        code = self.failure(Operation.ANY)
        if code is not None:
            raise OSError(code, os.strerror(code))
