"""The write-ahead log of a node. All its Raft groups share it, so one write and one sync serve them
all.

DESIGN.md describes the format, and how a start reads it.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from cluster.storage.files import NO_SPACE
from cluster.storage.records import ENTRY, GROUP_ID_MAX, BadRecord
from cluster.storage.restored_log import WalReplayGroupLog
from cluster.storage.wal_buffer import LogBuffer, PendingWalSync, WritePosition
from cluster.storage.wal_errors import WalDamaged, WalFull
from cluster.storage.wal_format import BATCH_HEADER, UNFINISHED_SUFFIX, segment_name
from cluster.storage.wal_reader import LogReader
from cluster.storage.wal_recovery import check_end, list_segments, recover, settle_tail, trim_unused
from cluster.storage.wal_replay import WalReplayer
from cluster.storage.wal_segments import SegmentPool
from cluster.storage.wal_writer import SegmentWriter

if TYPE_CHECKING:
    from cluster.storage.files import File, Storage
    from cluster.storage.group_log import GroupLog
    from cluster.storage.log_marks import WalSyncPositions
    from cluster.storage.wal_buffer import WriteBatch
    from cluster.storage.wal_config import WalConfig
    from cluster.storage.wal_recovery import RecoveryResult

_LOG = logging.getLogger("flo.storage")

# Part of a segment that is reserved for votes and truncations while the disk is full, as these
# cannot wait.
_RESERVED_FRACTION = 16
_STALE_SUFFIX = ".stale"


class Wal:
    """The log of a node. `open` creates it; `seal`, `write_and_sync` and `complete` make records
    durable.

    Use it in the loop thread, except for `write_and_sync`, `prepare_next_segment` and `release`:
    these block, and may run in helper threads, one of each at a time. After a failed sync, every
    method that writes raises `WalFailed`, since only a restart can tell what is on disk.
    """

    def __init__(
        self,
        storage: Storage,
        config: WalConfig,
        where: str,
        marks: WalSyncPositions | None,
        marked_sequence: int,
    ) -> None:
        """Read the log in `storage`; use `open`."""
        self.holds_back = False
        """Back-pressure for an overlong log: while `LogSizeGuard` sets this flag, `has_capacity`
        returns false although the disk has space."""
        self.segment_bytes = config.segment_bytes
        self._storage = storage
        self._config = config
        self._where = where
        self._marks = marks
        self._found_no_space = False  # by the batch that must be written next
        self._groups: dict[int, WalReplayGroupLog] = {}
        self._ends: dict[int, int] = {}
        """The end offset of each segment in use, by ascending sequence number without gaps."""
        self._ticket: PendingWalSync | None = None
        """The batches that are being written and synced, from `seal` until `complete`; else None.
        At most one such write is in progress."""
        self._synced_sequence = 0  # the segment of the newest batch that is durable
        self._stale: list[int] = []
        """The segments before the log's first, which recovery has skipped."""
        self._warned = False
        self.written_lsn = 0
        """The last record that was written, synced or not. Invariant: durable_lsn <= written_lsn <=
        lsn."""
        self._reader = LogReader(storage)
        self._buffer = LogBuffer(config, self._groups, WritePosition(0, 0, 0, 1), self._ends)
        storage.sync_directory()
        self._recover(marked_sequence if marks is None else marks.sequence)

    @classmethod
    def open(
        cls,
        storage: Storage,
        config: WalConfig,
        *,
        where: str = "its directory",
        marks: WalSyncPositions | None = None,
        marked_sequence: int = 0,
    ) -> Wal:
        """Open the log in `storage`, creating it if there is none. Blocks, as it reads the whole
        log.

        The records found are durable when this returns; a batch torn by a crash is cut off. `where`
        is the directory, for messages. Raises `OSError`, and `WalDamaged` with nothing changed on
        disk. With `marks`, a log that has provably lost its end is damaged too. Stale segments are
        skipped only before the one that `marks` names, or without them `marked_sequence`.
        """
        return cls(storage, config, where, marks, marked_sequence)

    def set_stale_aside(self) -> None:
        """Rename the segments that `open` has skipped. They are not deleted: if a node has run on
        this copy between two updates, only they have its writes. Raises `OSError`."""
        if not self._stale:
            return
        taken = set(self._storage.list())
        for sequence in self._stale:
            name = target = segment_name(sequence)
            while target in taken:
                target += _STALE_SUFFIX
            self._storage.rename(name, target)
        self._storage.sync_directory()
        _LOG.warning(
            "%s: the log is complete without the segments up to %s, and does not continue them. "
            "They are now named *%s, and can be deleted. This is usual in a copy that was updated "
            "without deleting files; otherwise check the disk",
            *(self._where, segment_name(self._stale[-1]), _STALE_SUFFIX),
        )
        self._stale = []

    @property
    def damage(self) -> str:
        """The damage that a read has found since the log was opened; empty if none."""
        damage = self._reader.damage
        return "" if damage is None else damage.describe(self._where)

    @property
    def last_batch(self) -> int:
        """The number of the newest batch, synced or not."""
        return self._buffer.position.number - 1

    def group(self, group_id: int) -> GroupLog:
        """Return the log of a group, the same object each time; a new group's log is empty."""
        return self._groups.get(group_id) or self._new_group(group_id)

    @property
    def used_groups(self) -> list[int]:
        """The groups that have entries, a snapshot or a term."""
        return [at for at, log in self._groups.items() if log.last_index or log.hard_state.term]

    @property
    def lsn(self) -> int:
        """Number of records buffered since the log was opened."""
        return self._buffer.lsn

    @property
    def durable_lsn(self) -> int:
        """Number of records that were made durable since the log was opened; at most `lsn`."""
        return self._buffer.durable_lsn

    @property
    def has_unwritten(self) -> bool:
        """Whether buffered records wait to be written; a new commit index alone does not count."""
        return self._buffer.has_unwritten

    def seal(self) -> PendingWalSync | None:
        """Take the buffered records of all groups, `None` when there are none.

        Pass the returned write to `write_and_sync` and then to `complete`; only one may be in
        progress.
        """
        self._buffer.check()
        assert self._ticket is None, "the previous log write is not complete"
        self._ticket = self._buffer.seal()
        return self._ticket

    def write_and_sync(self, ticket: PendingWalSync) -> None:
        """Write and sync the batches that `seal` returned. Blocks; may run in any thread, while the
        loop thread buffers more.

        Raises `WalFull` for lack of space, and `OSError`. After a failed write nothing is lost, and
        the call may be repeated with the same argument. After a failed sync, the log is unusable.
        """
        self._buffer.check()
        assert ticket is self._ticket, "this log write is not the one in progress"
        for batch in ticket.batches[ticket.written :]:
            file, crc = self._write(batch)
            if batch is ticket.batches[-1]:
                self.written_lsn = ticket.lsn
            try:
                file.sync()
            except OSError as error:
                # The kernel may have dropped the pages and marked them clean: a second sync would
                # report success wrongly.
                self._buffer.failed = True
                message = f"the log could not be synced: {error.strerror}. Check the disk"
                raise OSError(error.errno, message, self._where) from error
            self._writer.batch_synced(crc)
            ticket.written += 1
            marks = self._marks
            if marks is not None:
                marks.note_synced(batch.number, batch.sequence, batch.capacity)

    def _write(self, batch: WriteBatch) -> tuple[File, int]:
        try:
            written = self._writer.write(batch)
        except OSError as error:
            if error.errno not in NO_SPACE:
                raise
            if not self._found_no_space:
                _LOG.error(
                    "no space to write the log in %s: refusing writes."
                    " Free space on this disk; the node then recovers by itself",
                    self._where,
                )
            self._found_no_space = True
            raise WalFull(error.errno, f"no space to write the log in {self._where}") from error
        self._found_no_space = False
        return written

    def complete(self, ticket: PendingWalSync) -> None:
        """Advance the durable positions of all groups after `write_and_sync` returned."""
        self._buffer.check()
        assert ticket is self._ticket, "this log write is not the one in progress"
        assert ticket.is_synced, "this log batch is not written and synced yet"
        self._ticket = None
        self._buffer.durable_lsn = ticket.lsn
        self._synced_sequence = ticket.batches[-1].sequence
        for group in ticket.groups:
            group.on_synced()
        self._warn_when_large()

    def sync_now(self) -> None:
        """Make all records durable, at a start. Blocks; raises what `write_and_sync` raises."""
        ticket = self.seal()
        if ticket is not None:
            self.write_and_sync(ticket)
            self.complete(ticket)

    def has_capacity(self, nbytes: int) -> bool:
        """Whether an entry of `nbytes` may be appended: false while the disk is full.

        It becomes true again when `prepare_next_segment` finds space and the failed batch is
        written.
        """
        self._buffer.check()
        if self._found_no_space or self.holds_back:
            return False
        if self._pool.has_spare or not self._pool.disk_full:
            return True
        reserved = self._config.segment_bytes // _RESERVED_FRACTION
        needed = nbytes + ENTRY.size + BATCH_HEADER.size
        return self._buffer.free_bytes - reserved >= needed

    def needs_segment(self) -> bool:
        """Whether to call `prepare_next_segment`; cheap enough to ask in each Raft loop iteration.

        True when the current segment is more than half full and no other one is ready or being
        created. While the disk is full, it is true only from time to time.
        """
        position = self._buffer.position
        return position.offset * 2 >= position.capacity and self._pool.wants_segment()

    def waits_for_segment(self, ticket: PendingWalSync) -> bool:
        """Whether writing `ticket` would have to wait for the successor of a small first segment,
        which can be full before that is ready."""
        is_small = self._synced_sequence == 1 and self._config.first_segment_bytes > 0
        return is_small and ticket.batches[-1].sequence > 1 and not self._pool.has_spare

    def prepare_next_segment(self) -> None:
        """Create the next segment unless one is ready. Blocks; may run in any thread.

        A full disk raises nothing, but makes `has_capacity` false. After any other `OSError` the
        log is unusable.
        """
        self._buffer.check()
        try:
            self._pool.prepare()
        except OSError:
            self._buffer.failed = True
            raise

    @property
    def bytes_in_use(self) -> int:
        """Size of the segments in use, without spares. A small first one counts in full."""
        return len(self._ends) * self._config.segment_bytes

    @property
    def bytes_on_disk(self) -> int:
        """Size of all segment files, including spares and segments that wait to be released."""
        return self._pool.nbytes

    @property
    def has_oversized_segment(self) -> bool:
        """Whether the oldest segment exceeds the configured segment size, so that `bytes_in_use`
        and `bytes_on_disk` are too low."""
        return next(iter(self._ends.values()), 0) > self.segment_bytes

    def keep_one_spare(self, *, is_on: bool) -> None:
        """Sets whether only one freed WAL segment is kept for reuse and the others are deleted, to
        leave more disk space to the state files."""
        self._pool.keeps_one_spare = is_on

    def last_sequence_before(self, *, keep_bytes: int) -> int:
        """Return the newest segment to delete so that `bytes_in_use` is at most `keep_bytes`.

        Returns 0 when none must be deleted; never the segment of the newest synced batch. Pass the
        result to `GroupLog.compaction_index` of each group. Once the records of the compactions are
        durable, `plan_release` finds the segments.
        """
        excess = len(self._ends) - keep_bytes // self._config.segment_bytes
        if excess <= 0:
            return 0
        oldest = next(iter(self._ends))
        last = min(oldest + excess, self._synced_sequence) - 1
        return last if last >= oldest else 0

    @property
    def oldest_sequence(self) -> int:
        return next(iter(self._ends), 0)

    def plan_release(self) -> bool:
        """Mark the oldest segments that no group needs for release; return whether `release` has
        work.

        It checks every group, so call it from a timer and not in each Raft loop iteration. A
        segment can only go after a later one has a synced batch, and the records that freed it are
        durable.
        """
        self._buffer.check()
        needed = (group.needed_sequence for group in self._groups.values())
        below = min(filter(None, needed), default=self._synced_sequence)
        below = min(below, self._synced_sequence)
        for sequence in [sequence for sequence in self._ends if sequence < below]:
            del self._ends[sequence]
        self._reader.forget_before(below)
        return self._pool.give_up_before(below)

    def release(self) -> None:
        """Reuse or delete the segments that `plan_release` gave up. Blocks; may run in any thread.

        It may run at the same time as `write_and_sync` and `prepare_next_segment`. Up to two
        segments become the next ones, which makes `has_capacity` true on a full disk; the others
        are deleted, oldest first. A full disk postpones the rest; after any other `OSError` the log
        is unusable.
        """
        self._buffer.check()
        try:
            self._pool.release()
        except OSError:
            self._buffer.failed = True
            raise

    def close(self) -> None:
        """Close the files without a sync: records that are not durable yet may be lost."""
        self._writer.close()
        self._reader.close()

    def _new_group(self, group_id: int) -> WalReplayGroupLog:
        if not 0 <= group_id <= GROUP_ID_MAX:
            raise ValueError(f"group {group_id} is not in 0..{GROUP_ID_MAX}")
        if len(self._groups) >= self._config.groups_max:
            raise ValueError(
                f"Raft group {group_id} would exceed groups_max {self._config.groups_max}: raise "
                "that limit"
            )
        group = WalReplayGroupLog(
            group_id, self._buffer, self._reader, tail_bytes_max=self._config.tail_bytes
        )
        self._groups[group_id] = group
        return group

    def _replay(self, marked_sequence: int) -> RecoveryResult:
        """Rebuild the groups from the segments after the last break in the log. These must begin
        no later than the marked segment, and have every entry after each group's base."""
        found = sequences = list_segments(self._storage)
        last_break: WalDamaged | None = None
        while True:
            self._groups.clear()
            replay = WalReplayer(self._groups, self._new_group)
            try:
                recovered = recover(self._storage, sequences, replay)
                replay.finish()
            except WalDamaged as damage:
                last_break = damage
                sequences = [each for each in sequences if segment_name(each) > damage.file]
                if not sequences or sequences[0] > marked_sequence:
                    raise
            except BadRecord as error:
                raise last_break or WalDamaged(segment_name(sequences[0]), 0, str(error)) from error
            else:
                self._stale = found[: len(found) - len(sequences)]
                return recovered

    def _recover(self, marked_sequence: int) -> None:
        storage, config = self._storage, self._config
        recovered = self._replay(marked_sequence)
        if self._marks is not None:
            check_end(storage, recovered, self._marks)
            if recovered.torn is not None:
                _LOG.warning(
                    "%s/%s: dropped an incomplete batch at byte %d, as is usual after a crash",
                    *(self._where, segment_name(recovered.torn.sequence), recovered.torn.offset),
                )
        settle_tail(storage, recovered, config)
        if self._marks is not None and self._marks.sequence < recovered.tail.sequence:
            trim_unused(storage, recovered, config)  # No mark has the size of these segments.
        for name in storage.list():
            if name.endswith(UNFINISHED_SUFFIX):
                storage.remove(name)
        tail = recovered.tail
        self._ends.update(recovered.ends)
        self._synced_sequence = tail.sequence
        file = storage.open(segment_name(tail.sequence)) if tail.sequence else None
        capacity = file.size() if file else 0
        if self._marks is not None:
            self._marks.note_synced(tail.number, tail.sequence, capacity)
        self._buffer.position = WritePosition(tail.sequence, tail.end, capacity, tail.number + 1)
        self._pool = SegmentPool(
            storage,
            config,
            oldest=min(recovered.ends, default=1),
            spares=recovered.spares,
            last=max([tail.sequence, *recovered.spares]),
            where=self._where,
        )
        self._writer = SegmentWriter(
            self._pool, file=file, sequence=tail.sequence, previous_crc=tail.crc
        )
        if file is None:
            self._pool.prepare()
        self._warn_when_large()

    def _warn_when_large(self) -> None:
        is_large = self.bytes_in_use > self._config.warn_bytes
        if is_large and not self._warned:
            _LOG.warning(
                "the log has %d segments, %d bytes, over warn_bytes %d, and a start reads all of "
                "it: look for partitions without a majority, or without space for a snapshot",
                len(self._ends),
                self.bytes_in_use,
                self._config.warn_bytes,
            )
        self._warned = is_large
