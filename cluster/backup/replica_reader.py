"""Lets a backup read the snapshots and the committed log of this node's replicas."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.backup.node_calls import refused
from cluster.backup.streamed import StreamedSnapshots
from cluster.storage.wal_errors import WalDamaged, WalFailed
from flo.wire.crc import crc32
from flo.wire.messages.backup import RECORD_HEAD
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from typing import Any

    from cluster.backup.node_calls import Serve, Tell
    from cluster.partition.partition import Partition
    from cluster.primitives.view import Result
    from cluster.storage.snapshots import OutgoingSnapshot
    from cluster.storage.wal import Wal
    from cluster.upkeep.compaction import Compaction
    from cluster.util.clock import Clock
    from flo.wire.messages.backup import AtNode, LogRead, SnapshotRead, SnapshotTake

_PIECE_BYTES: Final = 256 << 10
_ENTRIES_MAX: Final = 512
_OPEN_MAX: Final = 4
_OPEN_S: Final = 30.0
"""A snapshot stays readable for so long after its last read, even if a newer one replaces it."""


def _has_state(partition: Partition) -> bool:
    """After a general rollback, an outdated replica may be the only source for a damaged one."""
    is_outdated = partition.group.members.is_outdated and not partition.group.leader
    return partition.serves or (is_outdated and not partition.is_stopped)


class ReplicaReader:
    """Call `tick` often."""

    def __init__(
        self, groups: Mapping[int, Partition], wal: Wal, compaction: Compaction, clock: Clock
    ) -> None:
        self._groups = groups
        self._wal = wal
        self._compaction = compaction
        self._clock = clock
        self._streamed = StreamedSnapshots(compaction.pins, clock)
        self._open: dict[tuple[int, bytes], tuple[OutgoingSnapshot, float]] = {}
        """By partition and digest, with the time of the last read; the oldest first."""

    def serving(self, read: Callable[[Partition, Any], Result]) -> Serve:
        """Serves one of the methods below, if the replica may be read."""

        def serve(asked: AtNode, tell: Tell) -> None:
            partition = self._groups.get(asked.partition)
            where = f"partition {asked.partition} on node {asked.node}"
            if partition is None or not _has_state(partition):
                result = refused(Reason.SHARD_BUSY, f"{where} has no working replica")
            else:
                try:
                    result = read(partition, asked)
                except (OSError, WalDamaged, WalFailed) as error:
                    result = refused(Reason.WRITES_STOPPED, f"{where}: {error}")
            tell(result)

        return serve

    def take(self, partition: Partition, asked: SnapshotTake) -> Result:
        latest, applied = partition.snapshots.latest, partition.replica.applied_index
        self._compaction.retention.note_snapshot_use(asked.partition)
        is_wanted = (0 if latest is None else latest.last_index) < asked.least <= applied
        if is_wanted and partition.applying.map_full:
            raise OSError("the state has outgrown its memory map: restart that node")
        if is_wanted and partition.disk_full:
            raise OSError("the disk is full: free space there")
        if partition.damage:
            raise OSError("the replica's state is damaged; run `flo doctor` for repair steps")
        if is_wanted and self._must_stream(partition):
            self._compaction.retention.note_backup(asked.partition, asked.least)
            latest = self._streamed.take(partition, asked.least)
        elif is_wanted and not self._compaction.want_snapshot(asked.partition, asked.least):
            raise OSError("the snapshot cannot be written; see the node's log for the cause")
        return (0, applied, 0, 0, 0, b"") if latest is None else (0, applied, *latest)

    def _must_stream(self, partition: Partition) -> bool:
        fits = self._compaction.disk_limits.fits_snapshot(partition, is_urgent=False)
        return not fits or self._streamed.prepares(partition.partition_id)

    def snapshot(self, partition: Partition, asked: SnapshotRead) -> Result:
        piece = self._streamed.read(asked.partition, asked.digest, asked.offset, _PIECE_BYTES)
        if piece is not None:
            return 0, piece
        key = (asked.partition, asked.digest)
        source = self._open.pop(key)[0] if key in self._open else _opened(partition, asked.digest)
        if source is None:
            return refused(
                Reason.NOT_FOUND,
                f"the requested snapshot is no longer available: node {asked.node} has replaced it",
            )
        if len(self._open) >= _OPEN_MAX:
            self._close(next(iter(self._open)))
        self._open[key] = source, self._clock.monotonic()
        self._compaction.retention.note_snapshot_use(asked.partition)
        self._compaction.retention.note_backup(asked.partition, source.info.last_index)
        size = source.info.size
        if asked.offset > size:
            message = f"offset {asked.offset} is out of range: the snapshot has {size} bytes"
            return refused(Reason.OUT_OF_RANGE, message)
        data = source.read(asked.offset, _PIECE_BYTES) if asked.offset < size else b""
        if asked.offset + len(data) >= size:
            self._close(key)
        return 0, data

    def log(self, partition: Partition, asked: LogRead) -> Result:
        log, first = self._wal.group(asked.partition), asked.first
        if asked.last < first:
            message = (
                f"invalid range of log entries {first} to {asked.last}: the last is before the "
                "first"
            )
            return refused(Reason.OUT_OF_RANGE, message)
        if first < log.first_index:
            return refused(
                Reason.NOT_FOUND,
                f"log entry {first} is no longer available: node {asked.node} has compacted its "
                "log",
            )
        self._compaction.retention.note_backup(asked.partition, first - 1)
        committed = min(partition.group.commit_index, log.last_index)
        end = min(asked.last, committed, first + _ENTRIES_MAX) + 1
        records: list[bytes] = []
        for entry in log.entries(first, max(first, end), _PIECE_BYTES):
            data = entry.data
            records += (RECORD_HEAD.pack(entry.term, len(data), crc32(data)), data)
        return 0, b"".join(records)

    def tick(self) -> None:
        self._streamed.tick()
        if self._open:
            oldest = next(iter(self._open))
            if self._clock.monotonic() > self._open[oldest][1] + _OPEN_S:
                self._close(oldest)

    def stop(self) -> None:
        self._streamed.stop()
        for key in list(self._open):
            self._close(key)

    def _close(self, key: tuple[int, bytes]) -> None:
        self._open.pop(key)[0].close()


def _opened(partition: Partition, digest: bytes) -> OutgoingSnapshot | None:
    """None unless it is the newest snapshot, which another thread may replace at any moment."""
    latest = partition.snapshots.latest
    if latest is None or latest.digest != digest:
        return None
    try:
        source = partition.snapshots.open()
    except FileNotFoundError:
        return None
    if source.info.digest == digest:
        return source
    source.close()
    return None
