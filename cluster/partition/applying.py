"""Applies committed entries to a replica, and stores the changes on disk from time to time."""

import logging
from typing import TYPE_CHECKING, Final

from cluster.partition.replica import WHOLE_FLUSH_BYTES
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
"""Time limit for applying in one turn: heartbeats and other partitions wait meanwhile."""
_FIRST_SLICES: Final = 3
"""Longer than that, so that ordinary entries do not rest."""
LARGE_ENTRY_BYTES = 16 << 20
"""A node applies and stores one entry at a time whose `MemoryMeter` is above this."""
BUFFERED_BYTES_MAX = 40 << 20
"""After a store of more changes, LMDB's buffers are freed."""
FLUSH_SLICE_S = 0.0015
"""Time for the rows of one slice of a store; their commit takes about as long."""
_CHECKPOINT_WAIT_S: Final = 3.0
_AGAIN_S: Final = 0.5
"""Delay before storing is tried again after the disk was full."""
_MERGE_AGAIN_S: Final = 0.01
_MAP_FULL: Final = (
    b"the partition has outgrown its memory map on the leader: restart that node, see `flo doctor`"
)


class EntryApplier:
    """Applies the entries of one partition. While the disk is full, it applies nothing and loses
    nothing.

    A long entry, and the store of its changes, run in slices. While they rest, the state is half
    changed: nothing may read it.
    """

    disk_full = False
    """True while the state cannot be stored; committed entries then wait to be applied."""
    map_full = False
    """Whether the cause is the state's memory map, and not the disk."""
    _again_at = 0.0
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
        """`large_entries` is that of the node's `MemoryBudget`."""
        self._large_entries = [] if large_entries is None else large_entries
        self.pace = FlushPace()
        """Replaced by that of the node."""
        self._is_large = False
        self._has_buffers = False
        self._partition_id = partition_id
        self._group = group
        self._log = log
        self._replica = replica
        self._clock = clock
        self._bytes_max = limits.apply_bytes_per_turn
        self._slices = TimeSlicer(clock, _FIRST_SLICES)
        replica.yield_points.maybe_yield = self._maybe_yield
        self._entries: list[RaftLogEntry] = []
        self._results: list[list[Result]] = []
        self._until = 0.0
        self._has_time = lambda: not self._slices.was_suspended and clock.monotonic() < self._until
        self._replay_end = log.last_index if log.last_index > replica.applied_index else 0
        """The last entry that the log had at the start; 0 once that index is applied."""
        replica.progress.note_replay(is_on=self._replay_end > 0)
        log.note_applied(replica.applied_index)

    @property
    def is_suspended(self) -> bool:
        return self._slices.is_suspended

    @property
    def refusal(self) -> "Result":
        """For calls that cannot run while the state cannot be stored."""
        return (Reason.WRITES_STOPPED, _MAP_FULL) if self.map_full else (Reason.WRITES_STOPPED,)

    @property
    def is_in_entry(self) -> bool:
        """Whether the suspended work is an entry, and not a long store."""
        return self._slices.is_suspended and bool(self._entries)

    @property
    def has_long_work(self) -> bool:
        """Whether `run` has to continue with it in the next turn."""
        return self._slices.is_suspended or (self._replica.has_long_flush and not self._must_wait)

    @property
    def awaits_flush(self) -> bool:
        """Whether to apply nothing in this turn, so that a store of any partition catches up."""
        return self.pace.is_late and self._replica.unflushed_bytes > WHOLE_FLUSH_BYTES

    def run(self) -> "list[tuple[RaftLogEntry, list[Result]]]":
        """Applies as many committed entries as fit in a turn; returns them with their results. Long
        work comes first, and its entries are returned after its last slice."""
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
        """Ends suspended work. The replica is unusable then, and its log has the entries."""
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
                self._has_buffers = True  # Also if the store raises.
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
        """Buffers can be freed only at a checkpoint, and the next large entry needs the memory."""
        until = self._clock.monotonic() + _CHECKPOINT_WAIT_S
        while self._replica.awaits_checkpoint and self._clock.monotonic() < until:
            self._slices.pause()

    def flush(self, *, may_end: bool = True) -> None:
        """Stores applied changes, or a slice of them if they are many; unless the disk was full a
        moment ago, or that is for `run`. `may_end` is for `Replica.flush_slice`."""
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
