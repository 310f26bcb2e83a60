"""Records on their way into the log: collects them from all groups and assigns their positions.

All of this runs in the loop thread and does no I/O. The positions of batches are assigned here, in
order, so that the writer can follow in another thread.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.storage.records import COMMIT, COMMIT_KIND, HEAD, HEAD_KIND
from cluster.storage.wal_errors import WalFailed
from cluster.storage.wal_format import BATCH_HEADER, SEGMENT_HEADER
from cluster.storage.wal_index import WalLocation

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.storage.group_log import GroupLog
    from cluster.storage.wal_config import WalConfig

_HEADER_BYTES: Final[int] = BATCH_HEADER.size
_COMMIT_BYTES: Final[int] = COMMIT.size


class WritePosition:
    """Position of the next batch. Before the first segment, the sequence and capacity are 0."""

    __slots__ = ("capacity", "number", "offset", "sequence")

    def __init__(self, sequence: int, offset: int, capacity: int, number: int) -> None:
        self.sequence = sequence
        self.offset = offset
        self.capacity = capacity
        self.number = number


class WriteBatch:
    """A batch of records for one write to the WAL, with its position; `parts` are its payload."""

    __slots__ = (
        "capacity",
        "number",
        "offset",
        "opens_segment",
        "parts",
        "previous_end",
        "sequence",
    )

    def __init__(
        self,
        number: int,
        sequence: int,
        offset: int,
        previous_end: int,
        opens_segment: bool,
        *,
        parts: list[bytes],
        capacity: int,
    ) -> None:
        self.capacity = capacity
        self.number = number
        self.sequence = sequence
        self.offset = offset
        self.previous_end = previous_end
        self.opens_segment = opens_segment
        self.parts = parts


class PendingWalSync:
    """The batches that one call of `Wal.seal` hands to the writer, to be written and synced."""

    __slots__ = ("batches", "groups", "lsn", "nbytes", "written")

    def __init__(
        self, batches: list[WriteBatch], groups: list[GroupLog], lsn: int, nbytes: int
    ) -> None:
        self.batches = batches
        self.groups = groups
        self.lsn = lsn
        self.nbytes = nbytes
        self.written = 0

    @property
    def is_synced(self) -> bool:
        """Whether every batch is written and synced."""
        return self.written == len(self.batches)


class LogBuffer:
    """Collects the WAL records of all groups until they are handed to the writer, and assigns their
    positions."""

    def __init__(
        self,
        config: WalConfig,
        groups: Mapping[int, GroupLog],
        position: WritePosition,
        ends: dict[int, int],
    ) -> None:
        self.lsn = 0
        """The log sequence number: the count of records added since the log was opened."""
        self.durable_lsn = 0
        """The last synced record. It never decreases, and is at most `lsn`."""
        self.failed = False
        """Whether a disk error has made the log unusable. It is never cleared."""
        self.position = position
        self._config = config
        self._groups = groups
        self._ends = ends
        self._batch_bytes_max = config.batch_bytes_max
        self._parts: list[bytes] = [b""]  # the first part is space for the heads
        self._bytes = 0
        self._closed: list[WriteBatch] = []
        self._closed_bytes = 0
        self._touched: list[GroupLog] = []
        self._noted: list[GroupLog] = []

    @property
    def has_unwritten(self) -> bool:
        return len(self._parts) > 1 or bool(self._closed)

    @property
    def free_bytes(self) -> int:
        """Free space of the current segment after the buffered records."""
        return self.position.capacity - self.position.offset - _HEADER_BYTES - self._bytes

    def check(self) -> None:
        """Raise `WalFailed` after a failed sync."""
        if self.failed:
            raise WalFailed

    def add(self, group: GroupLog, record: bytes, data: bytes = b"") -> int:
        """Buffer one record of `group`. The group must update its in-memory state only after this
        returns.

        Returns the offset of `data` among the records of its batch, not counting group headers.
        Raises `WalFailed`, and `ValueError` for a record that is too large for a batch.
        """
        if self.failed:
            raise WalFailed
        nbytes = len(record) + len(data)
        if self._bytes + nbytes > self._batch_bytes_max:
            self._start_batch_for(nbytes)
        self._parts.append(record)
        if data:
            self._parts.append(data)
        self._bytes += nbytes
        self.lsn += 1
        if not group.touched:
            group.touched = True
            self._touched.append(group)
        return self._bytes - len(data)

    @property
    def batch_bytes_max(self) -> int:
        return self._batch_bytes_max

    def keep_together(self, nbytes: int) -> None:
        """Ensure that the next `nbytes` of records go into a single batch. Raises as `add` does."""
        self.check()
        if self._bytes + nbytes > self._batch_bytes_max:
            self._start_batch_for(nbytes)

    def note_commit(self, group: GroupLog) -> None:
        """Record the commit index of `group` in the next batch that is written for other
        records."""
        if not group.commit_noted:
            group.commit_noted = True
            self._noted.append(group)

    def seal(self) -> PendingWalSync | None:
        """Take all buffered records; `None` if there are none."""
        if len(self._parts) > 1:
            self._close_batch()
        if not self._closed:
            return None
        ticket = PendingWalSync(self._closed, self._touched, self.lsn, self._closed_bytes)
        for group in self._touched:
            group.touched = False
            group.on_sealed()
        self._closed, self._closed_bytes = [], 0
        self._touched = []
        return ticket

    def _start_batch_for(self, nbytes: int) -> None:
        if nbytes > self._batch_bytes_max:
            raise ValueError(
                f"a record of {nbytes} bytes is over batch_bytes_max {self._batch_bytes_max}"
            )
        self._close_batch()

    def _close_batch(self) -> None:
        parts, nbytes = self._parts, self._bytes + self._add_commits()
        self._parts, self._bytes = [b""], 0
        position = self.position
        sequence, capacity, number = position.sequence, position.capacity, position.number
        offset = previous_end = position.offset
        opens_segment = offset + _HEADER_BYTES + nbytes > capacity
        if opens_segment:
            heads = self._pack_heads()
            sequence, offset = sequence + 1, SEGMENT_HEADER.size
            parts[0] = heads
            nbytes += len(heads)
            capacity = max(self._config.size_of(sequence), offset + _HEADER_BYTES + nbytes)
        records = WalLocation(sequence, offset + _HEADER_BYTES + len(parts[0]))
        for group in self._touched:
            group.on_placed(records)
        self._closed.append(
            WriteBatch(
                number,
                sequence,
                offset,
                previous_end,
                opens_segment,
                parts=parts,
                capacity=capacity,
            )
        )
        self._closed_bytes += nbytes
        end = offset + _HEADER_BYTES + nbytes
        self._ends[sequence] = end
        self.position = WritePosition(sequence, end, capacity, number + 1)

    def _add_commits(self) -> int:
        if not self._noted:
            return 0
        for group in self._noted:
            self._parts.append(COMMIT.pack(COMMIT_KIND, group.group_id, group.commit))
            group.commit_noted = False
            if not group.touched:
                group.touched = True
                self._touched.append(group)
        nbytes = len(self._noted) * _COMMIT_BYTES
        self._noted.clear()
        return nbytes

    def _pack_heads(self) -> bytes:
        # The state up to the batches before this one, without buffered records: a start that begins
        # with this segment reads this batch next.
        pack = HEAD.pack
        heads = [group.head for group in self._groups.values()]
        return b"".join(pack(HEAD_KIND, *head) for head in heads if head[0] >= 0)
