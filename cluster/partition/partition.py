"""One replica of a partition: its Raft group, its state, and the requests waiting for them.

All commands that arrive in one Raft loop iteration become one log entry, unless they wait for Redis
scripts to run. Each waiter gets exactly one of: `on_result`, `on_not_leader` (nothing was
appended), or `on_unknown` (the command may or may not be applied).
"""

import logging
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar

from cluster.gate.refusals import CLIENT_LEFT
from cluster.partition import defaults as partition_defaults
from cluster.partition.applying import EntryApplier
from cluster.partition.commits import TransactionCommitProposer
from cluster.partition.expansions import expand_all
from cluster.partition.fatal_errors import FATAL_ERRORS, log_stop
from cluster.partition.level_check import FeatureLevelCheckWaiter
from cluster.partition.proposing import Proposer
from cluster.partition.reads import TRANSACT, CancellableResultWaiter, PartitionReads, Waiter
from cluster.partition.reservations import KeyReservations
from cluster.partition.script_rounds import ScriptBatchScheduler
from cluster.partition.snapshot_transfer import SnapshotTransfer, TransferConfig
from cluster.partition.space_admission import DiskSpaceAdmission
from cluster.partition.status import (
    NO_CAUSE,
    TRANSITIONS,
    ReplicaStatus,
    StopCause,
    damage_cause,
    describe_stop,
)
from cluster.partition.timestamps import LeaderTimestamps
from cluster.partition.transactions import TXN_COMMIT_ASKED, OpenTransactions, TransactionBudget
from cluster.partition.waiting import BlockedCalls
from cluster.partition.waiting_commands import UnansweredCommands
from cluster.primitives.runs.forecasts import is_limited
from cluster.primitives.table import SINCE
from cluster.primitives.transaction.layouts import COMMITS
from cluster.raft.messages import SNAPSHOT_KINDS, MalformedMessageError
from cluster.raft.types import InvariantBrokenError, NodeId
from cluster.state.commands import CODE_AT, NAMES_END, NAMESPACE_AT
from cluster.state.errors import CorruptState
from cluster.state.store import verified_reads
from cluster.util.byte_budget import ByteBudget
from cluster.util.memory_budget import MemoryBudget
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.config.node import Limits
    from cluster.partition.replica import Replica
    from cluster.partition.write_throttle import WriteThrottle
    from cluster.primitives.kv.notifier import Batch
    from cluster.raft.group import RaftGroup
    from cluster.raft.types import Outgoing
    from cluster.state.commands import Command
    from cluster.state.store import ReadTransaction
    from cluster.storage.group_log import GroupLog
    from cluster.storage.snapshots import IncomingSnapshot, Snapshots
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.partition")

_FOLLOWER_BACKLOG_MAX: Final = 128
"""Committed entries that a follower may leave unapplied between two ticks."""
_HOUSEKEEPING_MS: Final = 1000
_AWAKE_MS: Final = 1200
"""This long before a key's expiry notification is due, an idle leader returns from one tick per
second to the full tick rate."""
_T = TypeVar("_T")


class Partition:
    """One replica of a partition: accepts commands and reads, drives its Raft group, and reports
    each outcome to the request's waiter."""

    takes_part = True
    """Whether the replica participates in its Raft group. False while the node may have lost votes
    or entries that it once acknowledged, as after a disk replacement: the replica then exchanges no
    messages, and its state is not read."""
    is_stopped = False
    """True unless `status` is RUNNING or DEGRADED; an attribute, since every request reads it."""
    damage = ""
    """A description of the corruption found in the replica's state. It is always empty in status
    RUNNING, and never empty in DEGRADED."""
    log_full = False
    """Whether the write-ahead log has no space. Set by `LogSizeGuard`."""
    log_too_long = False
    """Whether the write-ahead log is so far above its limit that commands are refused. Set by
    `LogSizeGuard`."""
    is_held = False
    """True while a backup's write barrier (`cluster/backup/write_barriers.py`) pauses proposals;
    commands stay queued."""
    awaits_identity = False
    """The same until a new cluster has its identity."""
    is_asleep = False
    """Whether the replica skips most ticks, because only a message, a request or a change in the
    node heartbeats can give it work."""
    commands_applied = 0
    """Commands applied since the node started, for the status document."""
    _status = ReplicaStatus.RUNNING
    """The replica's status. Only `transition` changes it, and never back to RUNNING."""
    _stop_cause = NO_CAUSE
    _apply_due = True
    """Whether a follower should apply its committed entries at the next opportunity. Followers
    apply in batches: every tick sets this flag."""
    _is_flush_pending = False
    """Whether a requested flush is postponed or unfinished; each Raft loop iteration then continues
    it."""
    _before_ms = 0
    """The state's timestamp before the entries that are being applied."""
    _before_revision = 0
    _led_term = 0
    """`group.leads_term` as of the last leadership check; 0 if not the leader. Unanswered commands,
    blocked calls and open transactions end when it changes."""
    _leader_seen: "NodeId" = 0
    """The leader that was last reported to `on_leader`; 0 for none."""

    def __init__(
        self,
        partition_id: int,
        *,
        group: "RaftGroup",
        log: "GroupLog",
        replica: "Replica",
        snapshots: "Snapshots",
        clock: "Clock",
        limits: "Limits",
        has_capacity: Callable[[NodeId], bool] = lambda _peer: True,
        transfer_config: TransferConfig | None = None,
        byte_budget: ByteBudget | None = None,
        transaction_budget: TransactionBudget | None = None,
        memory: MemoryBudget | None = None,
    ) -> None:
        """`byte_budget` limits the waiting commands of all partitions of the node together."""
        self.partition_id = partition_id
        self.group = group
        self.replica = replica
        self.snapshots = snapshots
        self.on_snapshot: Callable[[int, IncomingSnapshot], None] = (
            partition_defaults.ignore_snapshot
        )
        """Called with (partition, snapshot) when a snapshot from the leader is complete."""
        self.transfer = SnapshotTransfer(
            group,
            log,
            snapshots,
            clock=clock,
            has_capacity=has_capacity,
            on_complete=lambda incoming: self.on_snapshot(partition_id, incoming),
            config=transfer_config,
        )
        self.on_leader: Callable[[int, NodeId], None] = partition_defaults.ignore_leader_change
        """Called with (partition, leader) when this replica learns of a leader, or of none (0)."""
        self.refuse_new = partition_defaults.refuse_nothing
        """Called with (partition, command); returns a refusal if the partition's feature level does
        not allow the command yet."""
        self.on_events: Callable[[list[Batch], int], None] = partition_defaults.drop_events
        """Called with the keyspace events of applied entries, and the number of dropped events."""
        self._clock = clock
        self._limits = limits
        self.stamps = LeaderTimestamps(clock)
        memory = memory or MemoryBudget(limits.answers_bytes_max)
        self.applying = EntryApplier(
            partition_id,
            group=group,
            log=log,
            replica=replica,
            clock=clock,
            limits=limits,
            large_entries=memory.large_entries,
        )
        byte_budget = byte_budget or ByteBudget(limits.calls_bytes_max)
        self._commands = UnansweredCommands(limits, clock, byte_budget)
        self.withdraw = self._commands.withdraw
        self.load = self._commands.load
        self.waiting = BlockedCalls(limits.partition_waiting_max, self._is_limited)
        """The requests that wait for data, such as a blocking dequeue on an empty queue."""
        transaction_budget = transaction_budget or TransactionBudget()
        self.transactions = OpenTransactions(partition_id, clock, transaction_budget)
        self._reserved = KeyReservations(clock, self.submit)
        self._reads = PartitionReads(
            partition_id,
            group,
            replica,
            transactions=self.transactions,
            stamps=self.stamps,
            clock=clock,
            limits=limits,
            memory=memory,
        )
        self._rounds = ScriptBatchScheduler(self._commands, group, replica, clock, memory)
        self.space = DiskSpaceAdmission(group, replica, self._commands, self.read)
        self._rounds.space = self.space
        self._proposing = Proposer(self._rounds, self._reads, self.stamps, self.applying, replica)

    # --- requests ---

    def submit(self, command: "Command", size: int, waiter: Waiter) -> None:
        """Queues a command; `size` is its approximate size in the log."""
        # A new leader may not have applied the entry that raised the level yet.
        is_early = command[CODE_AT] in SINCE and not self.group.is_ready
        if is_early or not self.group.accepts_proposals or self.is_stopped:
            # During a leadership transfer the next leader is not known yet.
            nobody = self.is_stopped or self.group.is_leader
            waiter.on_not_leader(0 if nobody else self.group.leader)
        elif self.applying.disk_full or self.log_too_long:
            waiter.on_result(self.applying.refusal if self.disk_full else (Reason.SHARD_BUSY,))
        elif (self._reserved.is_active or command[CODE_AT] in COMMITS) and self._reserved.takes(
            command, size, waiter
        ):
            pass
        elif command[CODE_AT] in SINCE and self.refuse_new(self, command):
            FeatureLevelCheckWaiter(partial(self.refuse_new, self, command), waiter).confirm(
                self.read
            )
        elif self.space.budget.full or size > self.space.budget.left or self.space.has_limits:
            self.space.submit(command, size, waiter)
        elif self._commands.add(command, size, waiter):
            self.space.budget.left -= size
        else:
            self.load.refuse(waiter, command[CODE_AT], command[NAMESPACE_AT:NAMES_END])

    def read(self, code: int, args: Sequence[object], waiter: Waiter) -> None:
        """Queues a linearizable read."""
        if not self.group.is_leader or self.is_stopped:
            waiter.on_not_leader(self.group.leader if not self.is_stopped else 0)
        elif not self._reads.has_capacity:
            self.load.refuse(waiter, code, args)
        else:
            self._reads.add(code, args, waiter)

    def abandon(self, waiter: Waiter) -> bool:
        """Cancels the request of a client that has left, if it is an unproposed command or a slow
        read that runs in time slices. Returns whether it was cancelled."""
        found = self._commands.remove(waiter) or self._rounds.withdraw(waiter)
        if found is None and not self._reads.cancel_long(waiter):
            return False
        (found or waiter).on_result((int(CLIENT_LEFT.reason), CLIENT_LEFT.message.encode()))
        return True

    def transact(
        self,
        code: int,
        triple: tuple[int, int, int],
        args: Sequence[object],
        waiter: CancellableResultWaiter,
    ) -> None:
        """Handles a client's transaction request (begin, read, write, commit or rollback) on the
        leader; see `cluster.partition.transactions`."""
        if code == TXN_COMMIT_ASKED:
            waiter = TransactionCommitProposer(self.transactions, args, triple, self.submit, waiter)
        args = (code, *triple[:2], *args)
        # Until a turn notices a change of leadership, the open transactions belong to an old term.
        may_answer = not self.is_stopped and self._led_term == self.group.leads_term
        may_answer = may_answer and not self.applying.is_suspended
        if not may_answer or not self._reads.transact_at_once(args, waiter):
            self.read(TRANSACT, args, waiter)

    def read_stale(self, code: int, args: Sequence[object], waiter: Waiter) -> None:
        """Answers from the applied state of this replica, however old it is."""
        result = self.read_applied(partial(self._reads.read_applied, code, args))
        if result is None:
            waiter.on_not_leader(0)
        elif result:
            waiter.on_result(result)
        elif self._reads.has_capacity:
            self._reads.add_long(code, args, waiter)
            self.is_asleep = False
        else:
            self.load.refuse(waiter, code, args)

    def read_applied(self, read: "Callable[[ReadTransaction], _T]") -> _T | None:
        """Calls `read` on the applied state. Returns None if the replica must not be read, as while
        an entry is half applied."""
        return None if self.is_changing else self.read_flushed(read)

    def read_flushed(self, read: "Callable[[ReadTransaction], _T]") -> _T | None:
        """Calls `read` on the applied state. While time-sliced applying or flushing is suspended
        midway, it uses the state on disk instead, which is a few seconds older. Returns None if the
        replica is not serving, or the read meets damage."""
        if not self.serves:
            return None
        try:
            if self.is_changing:
                with self.replica.backing.read() as stored:
                    return read(verified_reads(stored))
            with self.replica.view(whole=False) as (txn, _):
                return read(txn)
        except Exception as error:
            if self.replica.tolerates(error):
                return None
            if self.replica.failure is None and not isinstance(error, CorruptState):
                raise
            self._fail(error)
            return None

    def digest(self) -> str | None:
        """The digest of the applied state; None if the replica is stopped or in the middle of an
        entry or its flush."""
        try:
            return None if self.is_stopped or self.is_changing else self.replica.digest()
        except Exception as error:
            if not self.replica.tolerates(error):
                self._fail_or_raise(error)
            return None

    # --- a turn, in this order ---

    def step(self, sender: NodeId, message: list[object]) -> bool:
        """Handles a Raft or snapshot message from a peer; true if the Raft loop must then process
        this partition."""
        self.is_asleep = False
        if self.is_stopped:
            return False
        try:
            if message[0] in SNAPSHOT_KINDS:
                self.transfer.step(sender, message)
            else:
                return self.group.step(sender, message)
        except MalformedMessageError as malformed:
            where = (self.partition_id, sender, malformed)
            logger.warning("partition %d: node %d sent a bad message, dropped: %s", *where)
        except FATAL_ERRORS as error:
            self._fail(error)
        return True

    def tick(self) -> bool:
        """Runs Raft's timers, the timeouts of calls, and work that a follower has postponed; true
        if the Raft loop must then process this partition."""
        self._apply_due, is_idle = True, False
        if not self.is_stopped:
            try:
                is_idle = self.group.tick()
            except FATAL_ERRORS as error:
                self._fail(error)
        if self.disk_full:
            self.flush()
        self.waiting.tick(self._clock.monotonic())
        self.transactions.end_idle()
        if self._reserved.is_active:
            self._reserved.end_due()
        watched = self.replica.recent.watched
        if watched.count and not self.is_changing:
            watched.sweep(self._clock.monotonic(), self.waiting.has_any)
        if self._has_long_work:
            self._commands.long_work_at = self._clock.monotonic()
        is_due = self.schedule_time_entry()
        has_work = self.disk_full or self._is_flush_pending or self.applying.has_long_work
        is_idle = is_idle and not (is_due or self.unanswered or has_work)
        self.is_asleep = is_idle and not (
            len(self.waiting) or len(self.transactions) or watched.count or self._reserved.is_active
        )
        if self.is_asleep and self.replica.notifier.flags and self.group.is_leader:
            self.is_asleep = self.replica.events_due_ms > self.stamps.now_ms() + _AWAKE_MS
        return not is_idle

    def before_sync(self, *, may_propose: bool = True) -> None:
        """Proposes queued commands and lets the Raft group decide what to send."""
        self.is_asleep = False
        if self.is_stopped:
            return
        try:
            self._notice_leadership()
            if self._reads.waiting:
                self._reads.request_read_index()
            if may_propose and self._needs_entry():
                self._propose()
            self.group.advance()
            self.transfer.advance()
        except Exception as error:
            self._fail_or_raise(error)

    def take_early(self) -> "list[Outgoing]":
        """Messages that depend on nothing in this node's log: they are sent before the sync."""
        early = self.group.take_early()
        return early + self.transfer.take() if self.transfer.outgoing else early

    def count_durable(self) -> None:
        """Tells the Raft group that the log was synced, so that this node's own copy counts."""
        if self.group.is_leader and not self.is_stopped:
            try:
                self.group.after_sync()
            except FATAL_ERRORS as error:
                self._fail(error)

    def apply_and_answer(self) -> bool:
        """Applies committed entries and answers their commands and due reads; true when there is
        more to do at once."""
        if self.is_stopped:
            return False
        try:
            more = self._apply()
            commands = self._commands
            commands.defers = self.applying.has_long_work
            if commands.deferred and not commands.defers:
                commands.queue_deferred()
            self._notice_leadership()
            if self._reads.waiting:
                more = self._serve_reads() or more
            if self._is_flush_pending:
                self.flush()
                more = more or self._is_flush_pending
        except Exception as error:
            self._fail_or_raise(error)
            return False
        return more or self._needs_entry()

    def _serve_reads(self) -> bool:
        reads, may_read = self._reads, not self.applying.has_long_work
        more = may_read and reads.serve(self.applying.refusal if self.disk_full else None)
        if reads.long.count:
            reads.serve_long(may_begin=may_read)
        return more or reads.long.can_advance or self.group.reads_can_start

    @property
    def is_changing(self) -> bool:
        """Whether applying or flushing a slow entry has yielded to the event loop halfway, so that
        the applied state must not be read."""
        return self.applying.is_suspended

    @property
    def leads_long_work(self) -> bool:
        """Whether this replica is the leader, and is running a slow task in time slices, such as a
        script or a large entry, which delays requests."""
        return not self.is_asleep and self.group.is_leader and self._has_long_work

    def long_work_cause(self) -> tuple[Waiter, int] | None:
        """Identifies the slow request that is delaying writes: its waiter, and the index of the
        running Redis command within the request. None if there is no such request."""
        if self._rounds.is_suspended:
            return self._rounds.cause()
        if not self.applying.is_in_entry:
            return None
        yield_points = self.replica.yield_points
        waiter = self._commands.waiter_at(self.replica.applied_index + 1, yield_points.command)
        return None if waiter is None else (waiter, yield_points.position)

    @property
    def _has_long_work(self) -> bool:
        is_proposing = self._rounds.is_suspended or self._commands.staging is not None
        is_proposing = is_proposing or self._rounds.awaits_memory
        return self.is_changing or is_proposing or self._reads.long.count > 0

    @property
    def level(self) -> int:
        return self.replica.level

    @property
    def serves(self) -> bool:
        """Whether the replica's state may be read, and the replica is kept informed of the current
        leader. A newly added replica has to catch up first."""
        return self.takes_part and not self.is_stopped and self.group.is_named

    @property
    def disk_full(self) -> bool:
        """True while a flush lacks space; committed entries then wait to be applied."""
        return self.applying.disk_full

    @property
    def unanswered(self) -> int:
        """Number of commands and reads that have no response yet."""
        return len(self._commands) + self._reads.waiting

    @property
    def is_idle(self) -> bool:
        """True when no call is waiting and no entry is unapplied: nothing needs the next tick."""
        is_behind = self.group.commit_index > self.group.applied_index
        is_busy = (
            is_behind or self.is_changing or self._is_flush_pending or self._reserved.is_active
        )
        return not (self.unanswered or len(self.waiting) or is_busy)

    @property
    def reads_served(self) -> int:
        """Reads answered since the node started; only a leader answers reads."""
        return self._reads.served

    # --- proposing ---

    @property
    def throttle(self) -> "WriteThrottle":
        return self._proposing.throttle

    @property
    def is_copied(self) -> bool:
        """Whether the state is pinned, or a follower has received a part of a snapshot."""
        return self.throttle.is_on or any(done > 0 for done, _ in self.transfer.sent.values())

    @property
    def has_scripts(self) -> bool:
        """Whether the next proposal would first run Redis scripts."""
        return bool(self._commands.scripted) and self._needs_entry()

    @property
    def repeats_scripts(self) -> bool:
        """Whether the leader is rerunning Redis scripts, because another log entry was appended
        before their writes could be proposed and may have changed what they read."""
        return self._rounds.is_repeating

    def _needs_entry(self) -> bool:
        return not (self.is_held or self.awaits_identity) and self._proposing.is_needed

    def _is_limited(self, topic: bytes) -> bool:
        return self.read_applied(partial(is_limited, topic)) is True

    def _propose(self) -> None:
        if len(self.waiting) and not self._rounds.is_suspended:  # Or each slice would wake more.
            self.waiting.wake_early(self._commands.announced())
        self._proposing.run()

    # --- applying ---

    def _apply(self) -> bool:
        group, applying = self.group, self.applying
        behind = group.commit_index - group.applied_index
        is_due = group.is_leader or self._apply_due or behind > _FOLLOWER_BACKLOG_MAX
        was_long = applying.has_long_work
        if not (behind and is_due) and not was_long:
            # No client waits for a follower's state, so it catches up only once per tick.
            return False
        if applying.awaits_flush and not was_long:
            return True
        self._apply_due = False
        if not applying.is_suspended:
            self._rounds.drop()  # Its state is about to change.
            self.replica.listen(listening=bool(len(self.waiting)))
            self.replica.ends.is_counting = group.is_ready
            self._before_ms = self.replica.stamp_ms
            self._before_revision = self.replica.recent.last
        applied = applying.run()
        if not applied:
            self._apply_due = was_long and not applying.disk_full
            return self._apply_due or applying.has_long_work
        if group.is_leader or self.replica.stamp_ms == self._before_ms:
            self.stamps.follow(self.replica.stamp_ms)
        else:
            self.stamps.adopt(self.replica.stamp_ms)
        if self.replica.notifier.flags or self.replica.notifier.batches:
            self._send_events()
        for entry, outcomes in applied:
            self.commands_applied += len(outcomes)
            proposed = self._commands.applied(entry.index, entry.term)
            if proposed is not None:
                try:
                    answers = expand_all(self.replica, proposed.expansions, outcomes)
                except Exception as error:
                    for waiter in proposed.waiters:
                        waiter.on_unknown()
                    self.replica.fail_at(entry.index, error)
                assert len(answers) == len(proposed.waiters), (
                    "expected exactly one result per command"
                )
                if self.space.budget.full or self.replica.quotas.namespaces:
                    self.space.note_applied(proposed.commands, answers)
                for place, waiter in enumerate(proposed.waiters):
                    waiter.on_result(answers[place])
        # After the responses: an entry may have data for a call that an earlier one left waiting.
        self.waiting.wake(self.replica.take_touched())
        if self._has_backlog():
            self.request_entry()
        self._apply_due = group.commit_index > group.applied_index
        return self._apply_due or applying.has_long_work

    def _has_backlog(self) -> bool:
        """Whether due timers or expired keys remain that calls may wait for. One entry handles a
        limited number of them, so the next entry must follow at once."""
        replica = self.replica
        if replica.timers_due_ms <= replica.stamp_ms:
            return True
        has_advanced = replica.recent.last > self._before_revision
        return has_advanced and replica.events_due_ms <= replica.stamp_ms

    def _send_events(self) -> None:
        notifier = self.replica.notifier
        batches, lost = notifier.batches, notifier.lost
        if batches or lost:
            notifier.batches, notifier.lost = [], 0
            self.on_events(batches, lost)

    @property
    def can_flush(self) -> bool:
        """Whether applied changes can be written to the store now: no script, entry or large flush
        is in the way, and neither a stop, a full disk nor damage prevents it."""
        is_busy = self._rounds.is_suspended or self.applying.has_long_work
        return not (is_busy or self.is_stopped or self.disk_full or self.replica.is_unflushable)

    def flush(self) -> None:
        """Flushes the applied changes to the store, now or after a suspended script or entry has
        finished. A large flush is split into several commits, one per Raft loop iteration. If a
        flush is in progress, only that one is finished: check `flushed_index` for the result."""
        self._is_flush_pending = not self.is_stopped and (
            self._rounds.is_suspended or self.is_changing
        )
        if not self.is_stopped and not self._is_flush_pending:
            self._flush()
            self._is_flush_pending = self.replica.sliced is not None and self.can_flush
        elif self._is_flush_pending and self.replica.sliced is not None and self.replica.can_slice:
            self._flush(may_end=False)  # The end would close a round's scans.
        self.is_asleep = self.is_asleep and not self._is_flush_pending

    def flush_slice(self) -> None:
        """Commits the next portion of the applied changes to the store; the caller schedules the
        rest. Requires `can_flush`."""
        self._flush()
        self._is_flush_pending = self._is_flush_pending and self.replica.sliced is not None

    def _flush(self, *, may_end: bool = True) -> None:
        try:
            self.applying.flush(may_end=may_end)
        except Exception as error:
            self._fail_or_raise(error)

    def request_entry(self) -> None:
        """Makes a leader propose an entry in the next Raft loop iteration, even an empty one."""
        self._proposing.time_due = self.group.accepts_proposals and self.group.is_ready

    def schedule_time_entry(self, *, is_urgent: bool = False) -> bool:
        """Schedules an empty log entry to advance the state machine's clock, if a timer or key
        expiry is due. Returns whether any is due.

        Unless `is_urgent` is set or a client is waiting or watching, the entry is delayed by
        `_HOUSEKEEPING_MS`, since any command advances that clock too.
        """
        self._proposing.time_due = False
        if self.is_stopped or not self.group.accepts_proposals or not self.group.is_ready:
            return False
        if self.is_changing:
            return True
        now_ms = self.stamps.now_ms()
        behind_ms = now_ms - self.replica.due_ms
        is_urgent = is_urgent or len(self.waiting) > 0 or self.replica.events_due_ms <= now_ms
        self._proposing.time_due = behind_ms >= (0 if is_urgent else _HOUSEKEEPING_MS)
        return behind_ms >= 0

    # --- leadership ---

    def _notice_leadership(self) -> None:
        """Detects a change of leadership, ends the requests of the former term, and calls
        `on_leader`."""
        if self.group.leads_term != self._led_term:
            self._reads.refuse_lost()
            self._led_term = self.group.leads_term
            if self._led_term:
                self.replica.notifier.lead(self._led_term)
            self.stamps.follow(self.replica.stamp_ms)
            self._give_up_all()
        # Last: calls that `on_leader` starts again must not be ended above.
        if self.group.leader != self._leader_seen:
            self._leader_seen = self.group.leader
            self.on_leader(self.partition_id, self._leader_seen)

    def _give_up_all(self) -> None:
        leader = self.group.leader
        self._rounds.drop()
        in_log, queued = self._commands.give_up()
        delayed = self._reserved.give_up()
        for waiter in in_log:
            waiter.on_unknown()
        self.transactions.forget_all()
        for call in self.waiting.take_all():
            call.on_not_leader(leader)
        for waiter in [*queued, *delayed]:
            waiter.on_not_leader(leader)
        # Confirmed reads stay valid. An entry that other reads wait for may never be committed.
        self._reads.refuse_waiting_for_entry()

    # --- status ---

    @property
    def status(self) -> ReplicaStatus:
        return self._status

    @property
    def stop_cause(self) -> StopCause:
        return self._stop_cause

    @property
    def stop_reason(self) -> str | None:
        """Status and cause as a sentence for reports; None unless the replica is stopped."""
        return describe_stop(self._status, self._stop_cause) if self.is_stopped else None

    def transition(
        self, status: ReplicaStatus, cause: StopCause = NO_CAUSE, *, damage: str = ""
    ) -> None:
        """Changes the status, and ends all requests if that stops the replica.

        Raises InvariantBrokenError unless `TRANSITIONS` allows the change. A CLOSED replica ignores
        it, since a background job may finish after the replica's deletion.
        """
        if self._status is ReplicaStatus.CLOSED:
            return
        if status not in TRANSITIONS[self._status]:
            raise InvariantBrokenError(
                f"partition {self.partition_id}: a replica cannot go from {self._status.name} to "
                f"{status.name}"
            )
        self._status, self._stop_cause, self.damage = status, cause, damage or self.damage
        if status is not ReplicaStatus.DEGRADED and not self.is_stopped:
            self._stop_serving()

    def _stop_serving(self) -> None:
        self.is_stopped, self.is_asleep = True, False  # The next node heartbeat must omit it.
        self.transfer.close()
        self.applying.drop()
        self.replica.thaw()  # Another thread may close its store next.
        self.replica.unpin()
        self._reads.refuse_all()
        self._give_up_all()

    def stop_damaged(self, damage: str) -> None:
        """Stops this replica for damage that another component has found in its state."""
        self._report_fault(damage_cause(damage), damage)

    def stop(self) -> None:
        """Ends snapshot transfers and suspended time-sliced tasks at shutdown, since they hold
        files or store transactions."""
        self.transfer.close()
        if self._has_long_work:
            self.transition(ReplicaStatus.CLOSED, StopCause("the node is stopping"))

    def _fail(self, error: BaseException) -> None:
        """Stops this replica after an error; the node and its other partitions continue."""
        cause = log_stop(self.partition_id, error, self.replica.failure)
        self._report_fault(cause, str(error) if isinstance(error, CorruptState) else "")

    def _report_fault(self, cause: StopCause, damage: str) -> None:
        """Stops the replica for a fault. A replica that is stopped already keeps its status, so
        that its repair continues; only damage overrides FAILED, since damage can be repaired."""
        self.damage = damage or self.damage
        is_damage = cause.error_type is CorruptState
        if not self.is_stopped or (is_damage and self._status is ReplicaStatus.FAILED):
            self.transition(ReplicaStatus.DAMAGED if is_damage else ReplicaStatus.FAILED, cause)
        else:
            self._stop_serving()  # The code that failed may have continued after the first stop.

    def _fail_or_raise(self, error: Exception) -> None:
        """Stops this replica, or raises an error of the disk or of unknown origin again, which
        stops the node."""
        if self.replica.failure is None and not isinstance(error, FATAL_ERRORS):
            raise error
        self._fail(error)
