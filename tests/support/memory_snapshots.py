"""Snapshots in memory, for simulated disks."""

from __future__ import annotations

import errno
import os
from hashlib import blake2b
from typing import TYPE_CHECKING

from cluster.state.machine import read_applied_index, read_level
from cluster.storage.snapshots import SnapshotDamaged, SnapshotInfo, ignore_level
from tests.support.memory_store import MemoryStore

if TYPE_CHECKING:
    from collections.abc import Callable


class MemorySnapshots:
    """`Snapshots` of the store that `state` returns. Published ones survive every simulated
    crash."""

    def __init__(
        self, state: Callable[[], MemoryStore], note_level: Callable[[int], None] = ignore_level
    ) -> None:
        self._state = state
        self.note_level = note_level
        self.latest: SnapshotInfo | None = None
        self.content = b""
        self.is_kept = True
        self.refused: SnapshotInfo | None = None
        self.is_staged = False
        self.failures = 0
        """Number of next operations that fail because the disk is full."""
        self.flips = 0
        """Number of next reads that return a flipped bit."""

    def take(self) -> MemoryCopy:
        self.use_disk()
        return MemoryCopy(self, self._state().dump())

    def open(self) -> MemorySource:
        assert self.latest is not None, "there is no snapshot"
        return MemorySource(self, self.latest, self.content)

    def receive(self, info: SnapshotInfo) -> MemoryIncoming:
        self.use_disk()
        return MemoryIncoming(self, info)

    def lacking_bytes(self, margin: int = 0) -> int:
        return 0

    def stage(self) -> None:
        self.use_disk()
        self.is_staged = True

    def check(self) -> None:
        """Memory is never damaged."""

    def unstage(self) -> None:
        self.is_staged = False

    def remove(self) -> None:
        self.latest, self.content, self.is_staged = None, b"", False

    def adopt(self, info: SnapshotInfo, content: bytes) -> None:
        """Makes this the newest snapshot."""
        self.latest, self.content = info, content
        self.is_staged = False

    def use_disk(self) -> None:
        """Raises OSError if a failure was injected."""
        if self.failures:
            self.failures -= 1
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def restored(self) -> MemoryStore:
        """A store with the content of the newest snapshot."""
        self.is_staged = False
        return MemoryStore.from_dump(self.content)


class MemoryCopy:
    """See `cluster.storage.snapshots.PendingSnapshot`."""

    def __init__(self, snapshots: MemorySnapshots, content: bytes) -> None:
        self._snapshots = snapshots
        self._content = content
        self.applied_index = _applied_index(content)

    def publish(self, term: int) -> SnapshotInfo:
        self._snapshots.use_disk()
        content = self._content
        info = SnapshotInfo(self.applied_index, term, len(content), _digest(content))
        self._snapshots.adopt(info, content)
        return info

    def discard(self) -> None:
        """Does nothing: there is no file to delete."""


class MemorySource:
    """See `cluster.storage.snapshots.OutgoingSnapshot`."""

    def __init__(self, snapshots: MemorySnapshots, info: SnapshotInfo, content: bytes) -> None:
        self.info = info
        self._snapshots = snapshots
        self._content = content

    def read(self, offset: int, count: int) -> bytes:
        piece = self._content[offset : offset + count]
        if self._snapshots.flips:
            self._snapshots.flips -= 1
            piece = bytes((piece[0] ^ 1,)) + piece[1:]
        return piece

    def close(self) -> None:
        """Does nothing: there is no file to close."""


class MemoryIncoming:
    """See `cluster.storage.snapshots.IncomingSnapshot`."""

    def __init__(self, snapshots: MemorySnapshots, info: SnapshotInfo) -> None:
        self.info = info
        self._snapshots = snapshots
        self.content = b""

    @property
    def received(self) -> int:
        return len(self.content)

    def write(self, data: bytes) -> None:
        self._snapshots.use_disk()
        self.content += data

    def publish(self) -> None:
        self._snapshots.use_disk()
        if _digest(self.content) != self.info.digest:
            raise SnapshotDamaged("a received snapshot does not match its digest")
        if _applied_index(self.content) != self.info.last_index:
            raise SnapshotDamaged("a received snapshot is of another entry than it says")
        with MemoryStore.from_dump(self.content).read() as txn:
            self._snapshots.note_level(read_level(txn)[0])
        self._snapshots.adopt(self.info, self.content)

    def discard(self) -> None:
        """Does nothing: there is no file to delete."""


def _digest(content: bytes) -> bytes:
    return blake2b(content, digest_size=16).digest()


def _applied_index(content: bytes) -> int:
    with MemoryStore.from_dump(content).read() as txn:
        return read_applied_index(txn)
