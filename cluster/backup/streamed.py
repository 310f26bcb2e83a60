"""Snapshots for backups that the disk has no space for: they are read straight from the state."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.state.errors import CorruptState
from cluster.storage.lmdb_store import LmdbStore
from cluster.storage.snapshots import SnapshotInfo

if TYPE_CHECKING:
    from cluster.partition.partition import Partition
    from cluster.storage.pinned_state import PinnedLmdbSnapshot
    from cluster.storage.wal import Wal
    from cluster.util.clock import Clock

_IDLE_S: Final = 30.0
_FINISHED_S: Final = 2.0
"""For a repeated read of the last piece."""


class _SnapshotStream:
    def __init__(self, partition: Partition, state: PinnedLmdbSnapshot, term: int) -> None:
        self.partition = partition
        self.state = state
        self.index, self.term = partition.replica.flushed_index, term
        self.measured = state.measure()
        self.info: SnapshotInfo | None = None
        self.offset, self.piece = 0, b""
        """Of the last read."""
        self.until = 0.0

    @property
    def is_finished(self) -> bool:
        return self.info is not None and self.offset + len(self.piece) == self.info.size


class StreamedSnapshots:
    """One for each partition, which is read once and in order. Call `tick` often."""

    def __init__(self, wal: Wal, clock: Clock) -> None:
        self._wal = wal
        self._clock = clock
        self._streams: dict[int, _SnapshotStream] = {}

    def prepares(self, number: int) -> bool:
        return number in self._streams and self._streams[number].info is None

    def take(self, partition: Partition, least: int) -> SnapshotInfo | None:
        """A snapshot with this entry; None while it is prepared, or another one is being read.
        Raises OSError."""
        number = partition.partition_id
        stream = self._streams.get(number) or self._begin(partition, least)
        if stream is None or stream.piece or stream.index < least:
            return None
        stream.until = self._clock.monotonic() + _IDLE_S
        if stream.measured.done():
            try:
                stream.info = SnapshotInfo(stream.index, stream.term, *stream.measured.result())
            except (OSError, CorruptState) as error:
                self._close(number)
                if isinstance(error, CorruptState) and stream.partition is partition:
                    partition.stop_damaged(str(error))
                raise OSError(f"the replica's state cannot be copied: {error}") from error
        return stream.info

    def read(self, number: int, digest: bytes, offset: int, count: int) -> bytes | None:
        """None for another snapshot, or out of order. Raises OSError."""
        stream = self._streams.get(number)
        if stream is None or stream.info is None or stream.info.digest != digest:
            return None
        if offset == stream.offset + len(stream.piece) and not stream.is_finished:
            stream.offset, stream.piece = offset, stream.state.read(count)
        elif offset != stream.offset:
            return None
        stream.until = self._clock.monotonic() + (_FINISHED_S if stream.is_finished else _IDLE_S)
        return stream.piece

    def tick(self) -> None:
        """A state that cannot be stored needs the pinned pages more than the backup does."""
        for number, stream in list(self._streams.items()):
            partition = stream.partition
            if (
                partition.is_stopped
                or partition.disk_full
                or self._clock.monotonic() > stream.until
            ):
                self._close(number)

    def stop(self) -> None:
        for number in list(self._streams):
            self._close(number)

    def _begin(self, partition: Partition, least: int) -> _SnapshotStream | None:
        replica = partition.replica
        if replica.flushed_index < least or replica.sliced is not None:
            partition.flush()
        store, index = replica.backing, replica.flushed_index
        term = self._wal.group(partition.partition_id).term_at(index)
        if (
            partition.is_stopped
            or index < least
            or term is None
            or not isinstance(store, LmdbStore)
        ):
            return None
        if not store.is_complete:
            return None
        stream = self._streams[partition.partition_id] = _SnapshotStream(
            partition, store.pin(), term
        )
        return stream

    def _close(self, number: int) -> None:
        self._streams.pop(number).state.close()
