"""Linearizable reads of one replica, from arrival to response.

A read requests a read index, waits until it is confirmed and applied, and is then answered from the
state. If it finds a key that has expired by the clock but not by the applied time, it waits for an
entry that carries the current time, and runs again. A read that exceeds its time slice also runs
again; see `long_reads.py`.
"""

import logging
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol, cast

from cluster.gate.refusals import MEMORY_FULL
from cluster.partition.long_reads import (
    FirstReadAttempt,
    LongRead,
    LongReadScheduler,
    ReadTooLongError,
    is_shared,
)
from cluster.partition.queue_limit import AdaptiveQueueLimit
from cluster.partition.transactions import MOVING, TRANSACT_TXN_AT
from cluster.primitives.redis.running import NOT_YET
from cluster.primitives.table import READS
from cluster.primitives.view import ClockBehindError, ReadView, Result, bytes_in
from cluster.raft.types import NodeId, NotLeaderError
from cluster.state.errors import CorruptState, StoreFull
from cluster.util.byte_budget import LARGE_BYTES
from flo.wire.messages.redis import REDIS_READ
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.config.node import Limits
    from cluster.partition.replica import Replica
    from cluster.partition.timestamps import LeaderTimestamps
    from cluster.partition.transactions import OpenTransactions
    from cluster.raft.group import RaftGroup
    from cluster.state.store import ReadTransaction
    from cluster.state.yield_points import YieldPoints
    from cluster.util.clock import Clock
    from cluster.util.memory_budget import MemoryBudget

logger = logging.getLogger("flo.partition")

TRANSACT: Final = 0x10100
"""The internal operation code that sends a transaction's request through the linearizable read
path. Even a write may need that: this replica must still lead, and its state must include every
acknowledged commit."""

BUGS: Final = (ArithmeticError, AttributeError, LookupError, TypeError, ValueError)
"""Exceptions that only a bug raises."""

DAMAGED_ROW: Final[Result] = (
    int(Reason.INTERNAL),
    b"this request needs stored data that is damaged, and no replica has an intact copy: run"
    b" `flo doctor` for repair steps",
)

_OVERLAY_BUGS: Final = (*BUGS, AssertionError, CorruptState, RuntimeError, StoreFull)

_READS_PER_TURN: Final = 512
"""Maximum number of reads that a partition answers in one Raft loop iteration."""
_BYTES_PER_TURN: Final = 4 << 20
_ANSWER_S: Final = 0.02
"""Time limit for answering a partition's reads in one Raft loop iteration, so that other partitions
and the sockets get to run."""


class Waiter(Protocol):
    """Receives the outcome of a command or read: exactly one of its methods is called."""

    __slots__ = ()

    def on_result(self, result: Result) -> None: ...

    def on_not_leader(self, leader: NodeId) -> None:
        """The command did not run here; `leader` is the node to try, 0 when unknown."""
        ...

    def on_unknown(self) -> None:
        """Leadership was lost while the command was in the log; it may still take effect."""
        ...


class CancellableResultWaiter(Waiter, Protocol):
    """A waiter whose call may end, by timeout or disconnect, before the result is there."""

    @property
    def finished(self) -> bool:
        """True once the caller was told that the call did not run: it must not run any more."""
        ...


class _PendingRead:
    __slots__ = ("args", "call", "code", "term", "waiter")

    def __init__(
        self,
        code: int,
        args: Sequence[object],
        waiter: Waiter,
        call: CancellableResultWaiter | None = None,
        term: int = 0,
    ) -> None:
        self.code = code
        self.args = args
        self.waiter = waiter
        self.call = call
        """The cancellable result callback of a transaction's request, which may run only in `term`;
        None for an ordinary read."""
        self.term = term

    @property
    def is_over(self) -> bool:
        return self.call is not None and self.call.finished


class _ConfirmedReads:
    """Reads that may be answered once the log index `read_index` is applied."""

    __slots__ = ("by_stamp", "read_index", "reads", "requested_at", "waiting")

    def __init__(
        self,
        read_index: int,
        reads: list[_PendingRead],
        by_stamp: bool,
        requested_at: float = 0.0,
        waiting: int = 0,
    ) -> None:
        self.read_index = read_index
        self.reads = reads
        self.by_stamp = by_stamp
        """Whether these reads judge key expiry by the last applied entry's timestamp instead of the
        clock. True if an entry with the current time was proposed for them."""
        self.requested_at = requested_at
        self.waiting = waiting
        """The number of unanswered reads when this batch requested its read index, used to adapt
        the read queue's limit to throughput; 0 if the batch is not sampled."""


class _UnconfirmedReads:
    """Reads that wait for one read index."""

    __slots__ = ("at", "reads", "waiting")

    def __init__(self, reads: list[_PendingRead], at: float, waiting: int) -> None:
        self.reads = reads
        self.at = at
        self.waiting = waiting


class PartitionReads:
    """Queues the reads of one partition, confirms them with a read index, and answers them."""

    def __init__(
        self,
        partition_id: int,
        group: "RaftGroup",
        replica: "Replica",
        *,
        transactions: "OpenTransactions",
        stamps: "LeaderTimestamps",
        clock: "Clock",
        limits: "Limits",
        memory: "MemoryBudget",
    ) -> None:
        self._memory = memory
        self.waiting = 0
        """The number of unanswered reads. Each is in exactly one of `_new`, `_unconfirmed`,
        `_confirmed`, `_behind_clock` and `long`."""
        self._transactions = transactions
        self.served = 0
        """Reads answered since the node started, for the status document."""
        self._partition_id = partition_id
        self._group = group
        self._replica = replica
        self._stamps = stamps
        self._clock = clock
        self._queue_limit = AdaptiveQueueLimit.of(limits)
        self._new: list[_PendingRead] = []
        """Reads for which no read index has been requested yet."""
        self._unconfirmed: dict[int, _UnconfirmedReads] = {}
        """Reads that wait for a quorum to confirm their read index, by request token."""
        self._confirmed: list[_ConfirmedReads] = []
        """Reads with a confirmed read index, which wait until an entry is applied."""
        self._behind_clock: list[_PendingRead] = []
        """Reads that found data which has expired by the clock, but not yet by the log's
        timestamps. They need an entry with the current time, which has not been proposed yet."""
        self._first_try = FirstReadAttempt(clock)
        self.long = LongReadScheduler(clock, self._run_long, memory)
        self._token = 0
        """The token of the latest read index request. It only increases."""
        self._calls: Counter[object] = Counter()
        """Maps each transaction id to the number of its requests that wait in the read path. Later
        requests must not overtake them."""

    @property
    def has_capacity(self) -> bool:
        """Whether one more read may wait."""
        return self._queue_limit.allows(self.waiting)

    def add(self, code: int, args: Sequence[object], waiter: Waiter) -> None:
        self.waiting += 1
        if code == TRANSACT:
            call, term = cast("CancellableResultWaiter", waiter), self._group.leads_term
            self._new.append(_PendingRead(code, args, waiter, call, term))
            self._calls[args[TRANSACT_TXN_AT]] += 1
        else:
            self._new.append(_PendingRead(code, args, waiter))

    def transact_at_once(self, args: Sequence[object], waiter: CancellableResultWaiter) -> bool:
        """Answers a transaction's request at once if the response does not depend on stored data,
        as for a begin. Returns false if it must take the linearizable read path instead."""
        if not self._group.is_ready or not self._transactions.needs_no_read(args):
            return False
        if self._calls[args[TRANSACT_TXN_AT]]:
            return False  # Calls of one transaction keep their order.
        read = _PendingRead(TRANSACT, args, waiter, waiter, self._group.leads_term)
        try:
            with self._replica.view(whole=False) as (txn, stamp_ms):
                view = self._view(txn, stamp_ms, self._stamps.now_ms())
                result = self._transact(view, read)
        except (ClockBehindError, CorruptState):
            return False  # A read index solves the first; the second stops the replica.
        except Exception:
            if self._replica.failure is None:
                raise
            return False  # The turn of the read stops the replica.
        self.served += 1
        _notify_call(waiter, result)
        return True

    @property
    def need_entry(self) -> bool:
        """Whether a read has met an expired key, and waits for a new log entry whose timestamp
        commits that expiry."""
        return bool(self._behind_clock)

    def wait_for_entry(self, index: int) -> None:
        """Notes that an entry with the current time was proposed at `index`."""
        behind, self._behind_clock = self._behind_clock, []
        self._confirmed.append(_ConfirmedReads(index, behind, by_stamp=True))

    def take_needing_entry(self) -> list[Waiter]:
        """Removes the reads that need a new log entry to commit a key's expiry, and returns their
        waiters. The caller answers them, having failed to propose that entry."""
        reads, self._behind_clock = self._behind_clock, []
        for read in reads:
            self._end(read)
        return [read.waiter for read in reads]

    def request_read_index(self) -> None:
        """Requests one read index for all new reads."""
        if not self._new:
            return
        reads, self._new = self._new, []
        self._token += 1
        try:
            self._group.read(self._token)
        except NotLeaderError:
            self._refuse(reads)
            return
        self._unconfirmed[self._token] = _UnconfirmedReads(
            reads, self._clock.monotonic(), self.waiting
        )

    def serve(self, stopped: Result | None) -> bool:
        """Answers reads whose index is confirmed and applied; true when some are left for the next
        call. `stopped` is the refusal while nothing can be applied."""
        for ready in self._group.take_reads():
            for token in ready.tokens:
                asked = self._unconfirmed.pop(token)
                confirmed = _ConfirmedReads(
                    ready.index, asked.reads, False, asked.at, asked.waiting
                )
                self._confirmed.append(confirmed)
        if not self._confirmed:
            return False
        applied = self._group.applied_index
        # On a full disk, entries of this term that are not applied were not acknowledged to any
        # client either.
        answers_all = stopped is not None and self._group.is_ready
        due: list[_ConfirmedReads] = []
        later: list[_ConfirmedReads] = []
        for each in self._confirmed:
            is_due = each.read_index <= applied or (answers_all and not each.by_stamp)
            (due if is_due else later).append(each)
        remainder: list[_ConfirmedReads] = []
        new = len(self._new)  # A response adds one if the level forbids a transaction's commit.
        if due:
            self._confirmed = later
            remainder = self._answer(due)
        if stopped is not None:
            # The other reads need entries that cannot be applied now, so no linearizable answer is
            # possible.
            behind, self._confirmed = self._confirmed, []
            for each in behind:
                self._notify(each.reads, partial(_notify_call, result=stopped))
        self._confirmed = remainder + self._confirmed
        return bool(remainder) or len(self._new) > new

    def serve_long(self, *, may_begin: bool) -> None:
        """Runs one time slice of a slow read. `may_begin` allows a new read to start; one that has
        started has its own copy of the state, and continues regardless."""
        read = self.long.advance(may_begin=may_begin)
        if read is None:
            return
        if read.result is None:
            self._behind_clock.append(_PendingRead(read.code, read.args, read.waiter))
            return
        self.waiting -= 1
        self.served += 1
        read.waiter.on_result(read.result)

    def cancel_long(self, waiter: Waiter) -> bool:
        """Cancels the time-sliced read of `waiter`, and returns whether it had one. The caller
        sends the response."""
        is_cancelled = self.long.cancel(waiter)
        if is_cancelled:
            self.waiting -= 1
        return is_cancelled

    def _run_long(self, read: LongRead, yield_points: "YieldPoints") -> None:
        with self._replica.copy(yield_points) as txn, suppress(ClockBehindError):
            now_ms = None if read.by_stamp else self._stamps.now_ms()
            view = self._view(txn, self._replica.stamp_ms, now_ms)
            view.yield_points = yield_points
            read.result = self.query(view, read.code, read.args)

    def refuse_lost(self) -> None:
        """Refuses reads that were not confirmed before leadership ended; clients may retry them
        elsewhere."""
        for token in self._group.take_lost_reads():
            self._refuse(self._unconfirmed.pop(token).reads)

    def refuse_waiting_for_entry(self) -> None:
        """Refuses the reads that wait for a log entry to commit a key's expiry. After a loss of
        leadership, that entry may never be committed."""
        waiting = [each for each in self._confirmed if each.by_stamp]
        self._confirmed = [each for each in self._confirmed if not each.by_stamp]
        behind, self._behind_clock = self._behind_clock, []
        self._refuse([read for each in waiting for read in each.reads] + behind)

    def refuse_all(self) -> None:
        """Refuses every read, since the replica stops."""
        lost = [read for asked in self._unconfirmed.values() for read in asked.reads]
        lost += [read for each in self._confirmed for read in each.reads]
        lost += self._new + self._behind_clock
        lost += [_PendingRead(each.code, each.args, each.waiter) for each in self.long.take_all()]
        self._unconfirmed, self._confirmed, self._new, self._behind_clock = {}, [], [], []
        self._refuse(lost)

    def read_applied(self, code: int, args: Sequence[object], txn: "ReadTransaction") -> Result:
        """Reads the applied state of this replica, however old it is. Raises CorruptState. Returns
        `()` if the read takes too long; pass it to `add_long` then."""
        self._first_try.until = None
        try:
            return self.query(self._view(txn, self._replica.stamp_ms, None), code, args)
        except ReadTooLongError:
            return ()

    def add_long(self, code: int, args: Sequence[object], waiter: Waiter) -> None:
        self.waiting += 1
        self.long.add(LongRead(code, args, waiter, True))

    def _view(self, txn: "ReadTransaction", stamp_ms: int, now_ms: int | None) -> ReadView:
        replica = self._replica
        due_ms = replica.timers_due_ms
        view = ReadView(txn, stamp_ms, now_ms, due_ms, level=replica.level, recent=replica.recent)
        view.partition, view.partition_count = self._partition_id, replica.partition_count
        view.yield_points = self._first_try.yield_points
        view.meter, view.quotas = replica.meter, replica.quotas
        view.applied_index = replica.applied_index
        return view

    def query(self, view: ReadView, code: int, args: Sequence[object]) -> Result:
        """Runs one query. Reads change nothing, so a bug costs only this response, not the
        replica."""
        try:
            run = READS[code].run
            return cast("Result", run(view, args))
        except BUGS:
            logger.exception("partition %d: query 0x%x failed", self._partition_id, code)
            return (Reason.INTERNAL,)
        except Exception as error:
            if not self._replica.tolerates(error):
                raise
            return DAMAGED_ROW

    def _transact(self, view: ReadView, read: _PendingRead) -> Result:
        if self._group.leads_term != read.term:
            # A leader of a term in between may have committed changes that this transaction did not
            # see.
            return MOVING
        try:
            return self._transactions.run(view, read.term, read.args, self._replica.recall)
        except Exception as error:
            if self._replica.tolerates(error):
                return DAMAGED_ROW
            if not isinstance(error, _OVERLAY_BUGS):
                raise
            # An error in the overlay concerns this transaction only; damage to the state itself
            # will also stop the next read or command.
            logger.exception(
                "partition %d: an operation in a transaction failed", self._partition_id
            )
            return (Reason.INTERNAL,)

    def _answer(self, due: list[_ConfirmedReads]) -> list[_ConfirmedReads]:
        """Answers confirmed reads up to a limit of time, count and bytes; returns the remaining
        reads."""
        now_ms = self._stamps.now_ms()
        until: float = self._clock.monotonic() + _ANSWER_S
        reads_left, bytes_left = _READS_PER_TURN, _BYTES_PER_TURN
        has_begun = False
        monotonic = self._clock.monotonic
        with self._replica.view(whole=False) as (txn, stamp_ms):
            for place, each in enumerate(due):
                view_ms = None if each.by_stamp else now_ms
                view = self._view(txn, stamp_ms, view_ms)
                for number, read in enumerate(each.reads):
                    is_full = reads_left <= 0 or bytes_left <= 0
                    if is_full or (has_begun and monotonic() > until):
                        each.reads = each.reads[number:]
                        return due[place:]
                    has_begun = True
                    reads_left -= 1
                    if read.is_over:
                        self._end(read)
                        continue
                    try:
                        if read.call is None:
                            self._first_try.until = None
                            result = self.query(view, read.code, read.args)
                        else:
                            result = self._transact(view, read)
                    except ClockBehindError:
                        self._behind_clock.append(read)
                    except ReadTooLongError:
                        self.long.add(LongRead(read.code, read.args, read.waiter, each.by_stamp))
                    except Exception:  # The replica stops, and refuses the reads that are left.
                        each.reads = each.reads[number:]
                        self._confirmed += due[place:]
                        raise
                    else:
                        nbytes = bytes_in(result)
                        bytes_left -= nbytes
                        if nbytes > LARGE_BYTES and self._defers(read, nbytes, each.by_stamp):
                            continue
                        self._end(read)
                        self.served += 1
                        _notify_call(read.waiter, result)
                if each.waiting:
                    self._queue_limit.done(
                        each.waiting, 0, self._clock.monotonic() - each.requested_at
                    )
        return []

    def _defers(self, read: _PendingRead, nbytes: int, by_stamp: bool) -> bool:
        """Postpones or refuses a read whose large result cannot be delivered now; false if it can.
        Only Redis clients wait for memory: other clients retry after a refusal."""
        if is_shared(read.code, read.args):
            self._notify([read], partial(_notify_call, result=NOT_YET))
        elif read.call is not None or self._memory.has_capacity_for_reply(nbytes):
            return False
        elif read.code == REDIS_READ:
            later = LongRead(read.code, read.args, read.waiter, by_stamp)
            later.wanted = later.reply_bytes = nbytes
            self.long.add(later)
        else:
            self._memory.refused += 1
            self._notify([read], partial(_notify_call, result=MEMORY_FULL))
        return True

    def _refuse(self, reads: list[_PendingRead]) -> None:
        leader = self._group.leader
        self._notify(reads, lambda waiter: waiter.on_not_leader(leader))

    def _notify(self, reads: list[_PendingRead], notify: Callable[[Waiter], None]) -> None:
        for read in reads:
            self._end(read)
        for read in reads:
            notify(read.waiter)

    def _end(self, read: _PendingRead) -> None:
        """Removes a read from the counts of unanswered reads."""
        self.waiting -= 1
        if read.call is not None:
            number = read.args[TRANSACT_TXN_AT]
            self._calls[number] -= 1
            if not self._calls[number]:
                del self._calls[number]


def _notify_call(waiter: Waiter, result: Result) -> None:
    if result is MOVING:
        waiter.on_not_leader(0)
    else:
        waiter.on_result(result)
