"""The Raft loop, which orders a node's log syncs, Raft messages and responses to clients.

Each iteration, called a turn, handles everything that has arrived since the last one:

    1  propose               every partition with new commands or messages
    2  send early messages   they depend on nothing in this node's log
    3  one write, one sync   the records of all partitions
    4  count the own copy    towards the majority, now that it is durable
    5  send promises         acknowledgements, votes, vote requests: their records are synced
    6  apply                 only entries that are committed and synced here; see `Replica`
    7  answer clients

A turn is put off while more input is ready (`gathering.py`). Meanwhile, steps 4 to 7 run for the
entries that a majority has acknowledged, so that their callers' next commands can join the turn.

A fast disk is synced on the event loop. A slow one, or much data, is synced in a thread: steps 4
to 7 follow when it returns, and meanwhile turns continue with work that needs no disk.

Messages that do not depend on the log, such as node heartbeats, keep-alive probes (`ticking.py`)
and forwarded calls, are also sent outside of turns.
"""

import logging
from collections.abc import Callable
from concurrent.futures import Executor, Future
from math import inf
from typing import TYPE_CHECKING, Final, Protocol

from cluster.gate.counts import Histogram
from cluster.partition.gathering import InputGatherer
from cluster.peers.packing import pack_message
from cluster.storage.wal_errors import WalFull

if TYPE_CHECKING:
    from cluster.partition.partition import Partition
    from cluster.raft.timing import LatencyTracker
    from cluster.raft.types import NodeId, Outgoing
    from cluster.storage.wal import Wal
    from cluster.storage.wal_buffer import PendingWalSync
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.turn")


_STUCK_S: Final = 2.0
_WRITE_AGAIN_S: Final = 0.5
"""Delay before a write that failed for lack of space is tried again."""
LOOP_SYNC_BYTES_MAX: Final = 2 << 20
"""The largest write that is synced on the event loop. Larger writes use a thread on any disk, since
fast syncs of small writes do not predict their duration."""
_WORK_S: Final = 0.02
"""Time limit for starting Redis scripts in one Raft loop iteration, and separately for applying
entries. The remaining partitions follow in the next iteration."""


class PeerSender(Protocol):
    """The interface through which the Raft loop and the ticker send messages to other nodes."""

    def connected(self, node_id: "NodeId") -> bool: ...

    def send_packed(self, node_id: "NodeId", packed: bytes) -> bool:
        """Queues an encoded message until the next `flush`; false when the peer is not
        connected."""
        ...

    def flush(self) -> None:
        """Writes all queued messages, one write per peer."""
        ...


class SyncPolicy:
    """Decides whether to sync on the event loop or in a thread, by how long syncs take.

    A thread costs more than the sync of a fast disk (measured with 64 puts outstanding: 12,190
    puts/s on the loop, 7,600 with a thread; with one outstanding, 833 and 655), but a slow disk
    must not delay heartbeats and reads. The shortest sync of a window decides: a busy processor
    makes some syncs long on any disk, but only a slow disk makes all of them long.
    """

    SLOW_S = 0.001
    FAST_S = 0.0005
    WINDOW = 32
    STALL_S = 0.05
    HANG_S = 0.25

    def __init__(self) -> None:
        self._shortest_s = inf
        self._count = 0
        self._stalls = 0
        self.in_thread = False
        self.durations = Histogram()

    def took(self, seconds: float) -> None:
        """Notes the duration of a sync."""
        self.durations.add(seconds)
        self._stalls = self._stalls + 1 if seconds > self.STALL_S else 0
        if self._stalls == 2 or seconds > self.HANG_S:
            # Two stalls in a row are no accident, and a second hang would cost this node its
            # partitions: do not block the loop for the rest of the window.
            self.in_thread = True
        self._shortest_s = min(self._shortest_s, seconds)
        self._count += 1
        if self._count == self.WINDOW:
            is_slow = self._shortest_s > (self.FAST_S if self.in_thread else self.SLOW_S)
            self.in_thread = is_slow or self._stalls >= 2
            self._shortest_s, self._count = inf, 0


class WalSyncAndSendLoop:
    """Runs the iterations (turns) of a node's Raft loop: propose, send, sync the log, apply,
    respond. Other code asks for a turn with `request`."""

    def __init__(
        self,
        *,
        wal: "Wal",
        network: PeerSender,
        clock: "Clock",
        call_soon: Callable[[Callable[[], None]], object],
        call_soon_threadsafe: Callable[[Callable[[], None]], object],
        on_failure: Callable[[BaseException], None],
        executor: Executor,
        timing: "LatencyTracker",
    ) -> None:
        self._timing = timing
        self._wal = wal
        self._network = network
        self._clock = clock
        self._call_soon_threadsafe = call_soon_threadsafe
        self._on_failure = on_failure
        self._requested: dict[Partition, None] = {}
        """The partitions that the next loop iteration will process, in order of request."""
        self._covered: dict[Partition, None] = {}
        """Partitions whose records are in the sync in progress."""
        self._waiting: dict[Partition, None] = {}
        """Partitions whose records wait for the next sync."""
        self._stopped = False
        """Set by `stop` or by a failure, and never cleared: the loop runs no further iteration."""
        self._in_flight: PendingWalSync | None = None
        """The sync that is running in a thread, or None. No other sync begins meanwhile, and
        `_found_no_space` is None."""
        self._in_flight_since = 0.0
        self._found_no_space: PendingWalSync | None = None
        """Records that could not be written for lack of space; they must be written before any
        others."""
        self._write_again_at = 0.0
        self._preparing = False
        self._executor = executor
        self.policy = SyncPolicy()
        self.on_answered: Callable[[], None] | None = None
        """Called at the end of each iteration, to write its client responses before the event loop
        polls again."""
        self.after_turn: Callable[[], None] | None = None
        """A callback for work that no client waits for. It runs at the end of each Raft loop
        iteration, after the responses."""
        self.count = 0
        """The number of Raft loop iterations since the node started."""
        self.gatherer = InputGatherer(call_soon, clock, self._run, self._answer_committed)

    def request(self, partition: "Partition") -> None:
        """Notes that `partition` has work for the next iteration of the Raft loop."""
        self._requested[partition] = None
        if not self._stopped:
            self.gatherer.add()

    def tick(self) -> None:
        """Retries log writes and the creation of the next segment after a full disk. Nothing else
        may trigger a loop iteration then, as the node refuses writes."""
        if not self._stopped:
            self._prepare_segment()
        if self._found_no_space is not None and self._clock.monotonic() >= self._write_again_at:
            for partition in self._waiting:
                self.request(partition)

    @property
    def disk_is_stuck(self) -> bool:
        """True when a sync takes so long that this node should lead no partition. If all disks
        are slow, another leader is no better."""
        if self._in_flight is None:
            return False
        stuck_s = _STUCK_S + 2 * self._timing.fastest_peer_sync_s()
        return self._clock.monotonic() - self._in_flight_since > stuck_s

    def stop(self) -> None:
        """Prevents further loop iterations. A sync in progress ends in its thread, and its result
        is ignored."""
        self._stopped = True

    def _run(self) -> None:
        if self._stopped:
            return
        self.count += 1
        requested, self._requested = self._requested, {}
        until = self._clock.monotonic() + _WORK_S
        try:
            for partition in requested:
                is_late = partition.has_scripts and self._clock.monotonic() > until
                if is_late:
                    self.request(partition)  # Now, so that it comes before those that have run.
                partition.before_sync(may_propose=not is_late)
                # At once, so that the next partition sees how much data its connections already
                # have to send.
                early = partition.take_early()
                if early:
                    self._queue(early, partition)
            self._network.flush()
            self._sync(requested)
            self._finish(requested)
            self._prepare_segment()
        except Exception as error:
            # A failed sync may have dropped the data, so never sync again: stop. Any other
            # exception is a bug that lost work of this turn: stop as well.
            self._fail(error)
        self._end_turn()

    def _answer_committed(self) -> None:
        if self._stopped:
            return
        committed: dict[Partition, None] = {}
        try:
            for partition in list(self._requested):
                group = partition.group
                if group.is_leader and group.applied_index < group.last_index:
                    partition.count_durable()
                    is_ready = group.applied_index < group.commit_index
                    if is_ready and not partition.applying.has_long_work:
                        committed[partition] = None
            if not committed:
                return
            self._finish(committed)
        except Exception as error:
            self._fail(error)
        self._end_turn()

    def _end_turn(self) -> None:
        if self.on_answered is not None:
            self.on_answered()
        try:
            if self.after_turn is not None and not self._stopped:
                self.after_turn()
        except Exception as error:
            self._fail(error)

    def _finish(self, partitions: "dict[Partition, None]") -> None:
        for partition in partitions:
            partition.count_durable()
            synced = partition.group.take_synced()
            if synced:
                self._queue(synced, partition)
        self._network.flush()
        again: list[Partition] = []
        until = self._clock.monotonic() + _WORK_S
        is_late = False
        for partition in partitions:
            if is_late:
                self.request(partition)
            elif partition.apply_and_answer():
                again.append(partition)
            is_late = self._clock.monotonic() > until
        # Last, so that partitions which did not get to run come first in the next turn.
        for partition in again:
            self.request(partition)

    def _queue(self, outgoing: "list[Outgoing]", partition: "Partition") -> None:
        if partition.is_stopped:
            return
        last: object = None
        packed = b""
        for node, message in outgoing:
            if message is not last:
                packed = pack_message(message)
                last = message
            self._network.send_packed(node, packed)

    def _sync(self, requested: "dict[Partition, None]") -> None:
        """Syncs buffered records, on the event loop or in a thread."""
        if self._in_flight is not None:
            self._waiting.update(requested)
            return
        again = self._found_no_space
        if again is not None and self._clock.monotonic() < self._write_again_at:
            self._waiting.update(requested)
            return
        ticket = again or self._wal.seal()
        if ticket is None:
            return
        is_long = ticket.nbytes > LOOP_SYNC_BYTES_MAX or self._wal.waits_for_segment(ticket)
        if self.policy.in_thread or again is not None or is_long:
            self._in_flight, self._found_no_space = ticket, None
            self._in_flight_since = self._clock.monotonic()
            self._timing.sync_begins(self._in_flight_since)
            self._covered = {**self._waiting, **requested}
            # A ticket that is tried again lacks the records that have come since.
            self._waiting = dict(self._covered) if self._wal.has_unwritten else {}
            future = self._executor.submit(self._timed_sync, ticket)
            future.add_done_callback(self._synced_in_thread)
            return
        try:
            seconds = self._timed_sync(ticket)
        except WalFull:
            self._keep(ticket, requested)
        else:
            self.policy.took(seconds)
            self._timing.sync_ended(self._clock.monotonic(), seconds)
            self._wal.complete(ticket)

    def _keep(self, ticket: "PendingWalSync", covered: "dict[Partition, None]") -> None:
        """Saves log records that could not be written because the disk is full, so that a later
        tick retries the write."""
        self._found_no_space = ticket
        self._write_again_at = self._clock.monotonic() + _WRITE_AGAIN_S
        self._waiting = {**covered, **self._waiting}

    def _timed_sync(self, ticket: "PendingWalSync") -> float:
        begun = self._clock.monotonic()
        self._wal.write_and_sync(ticket)
        return self._clock.monotonic() - begun

    def _synced_in_thread(self, future: "Future[float]") -> None:
        self._call_soon_threadsafe(lambda: self._complete(future))

    def _complete(self, future: "Future[float]") -> None:
        ticket, self._in_flight = self._in_flight, None
        if ticket is None or self._stopped:
            return
        now = self._clock.monotonic()
        self._timing.sync_ended(now, now - self._in_flight_since)
        covered, self._covered = self._covered, {}
        error = future.exception()
        if isinstance(error, WalFull):
            self._keep(ticket, covered)
            return
        if error is not None:
            self._fail(error)
            return
        waiting, self._waiting = self._waiting, {}
        try:
            self.policy.took(future.result())
            self._wal.complete(ticket)
            self._finish(covered)
        except Exception as failure:
            self._fail(failure)
            return
        for partition in waiting:
            self.request(partition)
        self._end_turn()

    def _prepare_segment(self) -> None:
        if not self._wal.needs_segment() or self._preparing:
            return
        self._preparing = True
        future = self._executor.submit(self._wal.prepare_next_segment)
        future.add_done_callback(
            lambda done: self._call_soon_threadsafe(lambda: self._prepared(done))
        )

    def _prepared(self, future: "Future[None]") -> None:
        self._preparing = False
        error = future.exception()
        if error is not None and not self._stopped:
            # A full disk raises no error here. Any other error means that the log is unusable.
            self._fail(error)

    def _fail(self, error: BaseException) -> None:
        self._stopped = True
        logger.critical("this node stops: %s", error, exc_info=error)
        self._on_failure(error)
