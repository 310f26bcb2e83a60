"""Decides what a node retains although its checkpoints make it unnecessary: entries that an absent
replica or a backup will ask for, snapshots that were used a moment ago, and the newest entries in
memory."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.partition.partition import Partition
    from cluster.raft.types import NodeId
    from cluster.storage.wal import Wal
    from cluster.util.clock import Clock

SNAPSHOT_S: Final = 60.0
"""How long a temporary snapshot is retained after its last use."""
BACKUP_S: Final = 900.0
"""How long log entries are retained for a backup after its last request."""
_FRESH_S: Final = 3.0
CACHED_S: Final = 15.0
"""Interval of log cache eviction. An applied entry stays in memory for one to two intervals."""


class Retention:
    def __init__(self, wal: Wal, partitions: Mapping[int, Partition], clock: Clock) -> None:
        self._wal = wal
        self._partitions = partitions
        self._clock = clock
        self._absent: dict[NodeId, int] = {}
        """For each unreachable node, the log's newest full segment when it became unreachable."""
        self._backed_up: dict[int, int] = {}
        """Maps each partition to the index of its last log entry that is backed up."""
        self._backup_until = 0.0
        self._used_at: dict[int, float] = {}
        self._evict_at = 0.0

    def evict_old_entries(self) -> None:
        """Periodically evicts old entries from the log's caches, which a light load would otherwise
        fill for hours with entries that nobody reads."""
        now = self._clock.monotonic()
        if now >= self._evict_at:
            self._evict_at = now + CACHED_S
            for number in self._partitions:
                self._wal.group(number).evict_old()

    def note_backup(self, number: int, index: int) -> None:
        """Records that a backup will ask for a partition's entries after `index`."""
        now = self._clock.monotonic()
        if now >= self._backup_until:
            self._backed_up.clear()
        self._backed_up[number], self._backup_until = index, now + BACKUP_S

    def note_snapshot_use(self, number: int) -> None:
        self._used_at[number] = self._clock.monotonic()

    def is_snapshot_unused(self, partition: Partition) -> bool:
        number, now = partition.partition_id, self._clock.monotonic()
        if partition.transfer.is_active:
            self._used_at[number] = now
        return now >= self._used_at.setdefault(number, now) + SNAPSHOT_S

    def needed_from(self, partition: Partition) -> int | None:
        """Returns the index after which log entries must be retained because a snapshot that ends
        there is being sent or about to be used; else None. Its receiver needs the later entries to
        catch up."""
        snapshots, sent = partition.snapshots, partition.transfer.needed_from
        latest = snapshots.latest
        if sent is not None or latest is None or snapshots.is_kept:
            return sent
        fresh_until = self._used_at.get(partition.partition_id, -_FRESH_S) + _FRESH_S
        is_fresh = snapshots.is_staged or self._clock.monotonic() < fresh_until
        return latest.last_index if is_fresh else None

    def wants_long_log(self, short_bytes: int, long_bytes: int) -> bool:
        """Whether a replica or a backup needs entries that a log limited to `short_bytes` would
        drop."""
        wal = self._wal
        if self._awaits_node():
            return True
        if wal.bytes_in_use <= short_bytes or long_bytes <= short_bytes:
            return False
        last = wal.last_sequence_before(keep_bytes=short_bytes - wal.segment_bytes)
        return any(self._is_needed(each, last) for each in self._partitions.values())

    def _awaits_node(self) -> bool:
        """Whether an unreachable node could still catch up from this log. Followers retain entries
        too, since they may lead when it returns. Once the entries that it missed are gone, it needs
        snapshots anyway."""
        wal = self._wal
        newest = wal.last_sequence_before(keep_bytes=0)
        absent: dict[NodeId, int] = {}
        for partition in self._partitions.values():
            members = partition.group.members
            for each in members.current.voters + members.current.learners:
                if each.node != members.own.node and each.node not in members.linked:
                    absent[each.node] = self._absent.get(each.node, newest)
        self._absent = absent
        segments = wal.bytes_in_use // wal.segment_bytes
        return any(newest - since < segments for since in absent.values())

    def _is_needed(self, partition: Partition, sequence: int) -> bool:
        group, log = partition.group, self._wal.group(partition.partition_id)
        index = log.compaction_index(sequence)
        if index is None or partition.is_stopped:
            return False
        backed_up = self._backed_up.get(partition.partition_id, index)
        if log.base_index <= backed_up < index and self._clock.monotonic() < self._backup_until:
            return True
        return group.is_leader and group.followers.any_lacks(index)
