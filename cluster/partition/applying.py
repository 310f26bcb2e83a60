"""Applies committed entries to a replica, and flushes the changes to its store."""

import logging
from typing import TYPE_CHECKING, Final

from cluster.partition.slices import TimeSlicer
from cluster.partition.storing import FlushPace
from cluster.state.errors import MapFull, StoreFull, StoreMerging
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.config.node import Limits
    from cluster.partition.replica import Replica
    from cluster.raft.group import RaftGroup
    from cluster.state.commands import Result
    from cluster.storage.group_log import GroupLog
    from cluster.storage.records import RaftLogEntry
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.partition")

_APPLY_S: Final = 0.02
"""Time limit for applying a partition's entries in one Raft loop iteration: heartbeats and other
partitions wait meanwhile."""
_FIRST_SLICES: Final = 3
"""How long applying entries may run before it first yields to the event loop, as a multiple of the
usual first time slice. It exceeds the time budget for applying in one loop iteration, so that
ordinary entries do not yield."""
LARGE_ENTRY_BYTES = 16 << 20
"""An entry counts as large if applying it takes more memory than this, by the estimate of
`MemoryMeter`. A node applies and flushes only one large entry at a time."""
BUFFERED_BYTES_MAX = 40 << 20
"""LMDB's page buffers are freed after a flush larger than this."""
_BUSY_BYTES: Final = 1 << 20
"""A partition with more unflushed changes applies nothing while a flush is behind schedule."""
FLUSH_SLICE_S = 0.001
"""Time limit for writing the rows of one commit, when a flush is split into several LMDB commits.
Committing takes about as long again."""
_CHECKPOINT_WAIT_S: Final = 3.0
_AGAIN_S: Final = 0.5
"""Delay before retrying a flush that found the disk full."""
_MERGE_AGAIN_S: Final = 0.01
_MAP_FULL: Final = (
    b"the partition has outgrown its memory map on the leader: restart that node, see `flo doctor`"
)


class EntryApplier:
    """Applies the entries of one partition. While the disk is full, it applies nothing and loses
    nothing.

    A slow entry, and the flush of its changes, run in time slices. While they are suspended, the
    state is half changed: nothing may read it.
    """

    disk_full = False
    """True while a flush lacks space; committed entries then wait to be applied."""
    map_full = False
    """Whether the flush lacks space in LMDB's memory map, not on the disk. Implies `disk_full`."""
    _again_at = 0.0
    """While `disk_full`, nothing is applied or flushed before this time."""
    _retried_at = 0.0

    def __init__(
        self,
        partition_id: int,
        *,
        group: "RaftGroup",
        log: "GroupLog",
        replica: "Replica",
        clock: "Clock",
        limits: "Limits",
        large_entries: list[object] | None = None,
    ) -> None:
        """`large_entries` is a node-wide queue in which partitions wait to apply an entry that
        needs much memory, so that only one does so at a time."""
        self._large_entries = [] if large_entries is None else large_entries
        self.pace = FlushPace()
        """Tracks whether flushing to disk lags behind, in which case applying pauses. The node
        replaces this default with one `FlushPace` for all its partitions."""
        self._is_large = False
        """Whether this applier is in the node's queue for entries that need much memory
        (`_large_entries`). Only the first in that queue may run."""
        self._has_buffers = False
        """Whether LMDB's page buffers of a large flush still have to be freed."""
        self._partition_id = partition_id
        self._group = group
        self._log = log
        self._replica = replica
        self._clock = clock
        self._bytes_max = limits.apply_bytes_per_turn
        self._slices = TimeSlicer(clock, _FIRST_SLICES)
        replica.yield_points.maybe_yield = self._maybe_yield
        self._entries: list[RaftLogEntry] = []
        """The committed entries being applied. Empty while only a flush is running."""
        self._results: list[list[Result]] = []
        self._until = 0.0
        self._has_time = lambda: not self._slices.was_suspended and clock.monotonic() < self._until
        self._replay_end = log.last_index if log.last_index > replica.applied_index else 0
        """The log's last index at startup, where replay ends; 0 once that index is applied."""
        replica.progress.note_replay(is_on=self._replay_end > 0)
        log.note_applied(replica.applied_index)

    @property
    def is_suspended(self) -> bool:
        return self._slices.is_suspended

    @property
    def refusal(self) -> "Result":
        """The error result for requests that cannot run while a flush lacks space."""
        return (Reason.WRITES_STOPPED, _MAP_FULL) if self.map_full else (Reason.WRITES_STOPPED,)

    @property
    def is_in_entry(self) -> bool:
        """Whether applying has yielded to the event loop in the middle of an entry, as opposed to a
        flush."""
        return self._slices.is_suspended and bool(self._entries)

    @property
    def has_long_work(self) -> bool:
        """Whether `run` must be called again soon, to resume a suspended entry or flush, or to
        begin a large flush."""
        return self._slices.is_suspended or (self._replica.has_long_flush and not self._must_wait)

    @property
    def awaits_flush(self) -> bool:
        """Whether applying must pause, because this partition has many unflushed changes and the
        node's current flush is behind schedule."""
        return self.pace.is_late and self._replica.unflushed_bytes > _BUSY_BYTES

    def run(self) -> "list[tuple[RaftLogEntry, list[Result]]]":
        """Applies as many committed entries as its time limit allows; returns them with their
        results. A suspended entry or flush is resumed first. Entries are returned only once they
        are fully applied."""
        slices = self._slices
        if not slices.is_suspended and not self._take_work():
            return []
        try:
            is_done = slices.resume() if slices.is_suspended else slices.start(self._work)
        except StoreFull as error:
            # Nothing was applied; a later tick tries again.
            self._note_full(error)
            self._end_large()
            return []
        if not is_done:
            return []
        if self._is_large and not self._replica.has_long_flush:
            self._end_large()
        entries, results, self._entries, self._results = self._entries, self._results, [], []
        if self.disk_full:
            self._note_space()
        applied_index = self._replica.applied_index
        self._log.note_applied(applied_index)
        self._group.note_applied(applied_index)
        if 0 < self._replay_end <= applied_index:
            self._replay_end = 0
            self._replica.progress.note_replay(is_on=False)
        return [(entries[place], each) for place, each in enumerate(results)]

    def drop(self) -> None:
        """Aborts a suspended entry or flush. That leaves the replica unusable; its log still has
        the entries."""
        self._slices.drop()
        self._end_large()

    def _maybe_yield(self) -> None:
        slices = self._slices
        is_large = self._replica.yield_points.meter.nbytes > LARGE_ENTRY_BYTES
        if is_large and not self._is_large and slices.is_inside:
            self._is_large = True
            self._large_entries.append(self)
            while self._large_entries[0] is not self:
                slices.pause()
        slices.maybe_yield()

    def _end_large(self) -> None:
        if self._is_large:
            self._is_large = False
            self._large_entries.remove(self)

    def _take_work(self) -> bool:
        if self._must_wait:
            return False
        if self._replica.has_long_flush:
            self._entries = []
            return True
        self._entries = self._group.take_committed(self._bytes_max)
        if len(self._entries) > 1:
            self._until = self._clock.monotonic() + _APPLY_S
        return bool(self._entries)

    def _work(self) -> None:
        entries, replica = self._entries, self._replica
        replica.yield_points.meter.nbytes = 0 if entries else replica.unflushed_bytes
        if self.disk_full or not entries:
            nbytes = replica.unflushed_bytes
            if nbytes > BUFFERED_BYTES_MAX:
                self._has_buffers = True  # Also if the flush raises.
            self._retried_at = self._clock.monotonic()
            replica.flush()
            if nbytes > BUFFERED_BYTES_MAX:
                self._await_checkpoint()
                self._has_buffers = not replica.free_buffers()
        if entries:
            nbytes, begun = replica.unflushed_bytes, self._clock.monotonic()
            self._results = replica.apply(entries, self._log.durable_index, self._has_time)
            replica.unflushed_apply_s += self._clock.monotonic() - begun
            self.pace.grown_bytes += max(0, replica.unflushed_bytes - nbytes)

    def _await_checkpoint(self) -> None:
        """Yields until a checkpoint covers the flush, or a timeout. LMDB's buffers can be freed
        only then, and the next large entry needs the memory."""
        until = self._clock.monotonic() + _CHECKPOINT_WAIT_S
        while self._replica.awaits_checkpoint and self._clock.monotonic() < until:
            self._slices.pause()

    def flush(self, *, may_end: bool = True) -> None:
        """Flushes the applied changes to the store; if they are many, commits only the next
        portion.

        Does nothing shortly after a full disk, or while `run` has an entry or a large flush to
        finish. Without `may_end`, the last of several commits is postponed.
        """
        if self._must_wait or self.has_long_work:
            return
        if self._has_buffers:
            self._has_buffers = not self._replica.free_buffers()
        self._retried_at = self._clock.monotonic()
        try:
            if not self._replica.needs_slices:
                self._replica.flush()
            else:
                until = self._retried_at + FLUSH_SLICE_S
                self._replica.flush_slice(lambda: self._clock.monotonic() < until, may_end=may_end)
        except StoreFull as error:
            self._note_full(error)
        else:
            self._note_space()

    @property
    def _must_wait(self) -> bool:
        return self.disk_full and self._clock.monotonic() < self._again_at

    def _note_full(self, error: StoreFull) -> None:
        was_full = self.disk_full
        if not was_full:
            logger.error("partition %d stops applying log entries: %s", self._partition_id, error)
        self.disk_full, self.map_full = True, isinstance(error, MapFull)
        delay_s = _MERGE_AGAIN_S if isinstance(error, StoreMerging) else _AGAIN_S
        # Checkpoints and hole punching, which make the space, get at least as much time.
        now = self._clock.monotonic()
        self._again_at = now + max(delay_s, now - self._retried_at if was_full else 0.0)

    def _note_space(self) -> None:
        if self.disk_full:
            logger.info("partition %d has resumed applying log entries", self._partition_id)
        self.disk_full = self.map_full = False
