"""Restores the groups from the records of the log, batch by batch."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.storage.records import (
    BadRecord,
    CommitRecord,
    EntryRecord,
    HardState,
    HardStateRecord,
    LogCompactedRecord,
    LogResetRecord,
    RaftGroupHeader,
    ReplicaDroppedRecord,
    TruncateRecord,
    decode_records,
)
from cluster.storage.wal_format import BATCH_HEADER, SEGMENT_HEADER
from cluster.storage.wal_index import WalLocation

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.storage.restored_log import WalReplayGroupLog


class WalReplayer:
    """Rebuilds the group logs from the WAL. Called with each batch, oldest first; raises
    `BadRecord` if records contradict each other."""

    def __init__(
        self, groups: dict[int, WalReplayGroupLog], new_group: Callable[[int], WalReplayGroupLog]
    ) -> None:
        self._groups = groups
        self._new_group = new_group
        self._is_first = True

    def __call__(self, location: WalLocation, payload: memoryview) -> None:
        touched: dict[int, WalReplayGroupLog] = {}
        heads: list[RaftGroupHeader] = []
        known = len(self._groups)
        for record in decode_records(payload):
            group = self._groups.get(record.group_id) or self._new_group(record.group_id)
            touched[record.group_id] = group
            if isinstance(record, RaftGroupHeader):
                heads.append(record)
                self._take_head(group, record)
            else:
                _restore(group, record)
        if location.offset == SEGMENT_HEADER.size and not self._is_first and len(heads) != known:
            raise BadRecord(
                f"the segment begins with {len(heads)} Raft hard states, but the log has {known} "
                "groups"
            )
        self._is_first = False
        records = WalLocation(location.sequence, location.offset + BATCH_HEADER.size)
        for group in touched.values():
            group.on_restored_batch(records)

    def finish(self) -> None:
        """Finish after the last batch; raises `BadRecord` when entries are missing."""
        for group in self._groups.values():
            group.finish_restore()

    def _take_head(self, group: WalReplayGroupLog, head: RaftGroupHeader) -> None:
        if self._is_first:
            group.restore_head(head)
        else:
            group.restore_next_head(head)


def _restore(
    group: WalReplayGroupLog,
    record: EntryRecord
    | TruncateRecord
    | LogCompactedRecord
    | LogResetRecord
    | ReplicaDroppedRecord
    | HardStateRecord
    | CommitRecord,
) -> None:
    match record:
        case EntryRecord() if record.is_copy:
            group.restore_copy(record.entry_index, record.term, bytes(record.data), record.offset)
        case EntryRecord():
            group.restore_entry(record.entry_index, record.term, bytes(record.data), record.offset)
        case HardStateRecord():
            group.restore_hard_state(HardState(record.term, record.voted_for, record.commit))
        case CommitRecord():
            group.restore_commit(record.commit)
        case TruncateRecord():
            group.restore_truncation(record.from_index)
        case LogCompactedRecord():
            group.restore_compaction(record.base_index, record.base_term)
        case LogResetRecord():
            group.restore_reset(record.base_index, record.base_term)
        case ReplicaDroppedRecord():
            group.restore_drop()
