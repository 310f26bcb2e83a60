"""The unanswered commands of one partition: queued here, or in the log."""

from collections import deque
from math import inf
from typing import TYPE_CHECKING, Final

from cluster.partition.expansions import EXPANSIONS
from cluster.partition.load import PartitionLoadStats
from cluster.partition.queue_limit import AdaptiveQueueLimit
from cluster.partition.reads import Waiter
from cluster.partition.staging import OVERTAKEN, StagedBatch
from cluster.primitives.table import announced_by, is_scripted, work_of
from cluster.raft.pending import PendingProposals
from cluster.raft.types import NotLeaderError
from cluster.state.commands import CODE_AT, SEQUENCE_AT, SESSION_AT
from cluster.util.byte_budget import LARGE_BYTES
from flo.wire.messages.redis import REDIS_TAKE, REDIS_WRITE
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.config.node import Limits
    from cluster.primitives.operation import Expansion
    from cluster.primitives.view import Result
    from cluster.raft.types import LogPosition, NodeId
    from cluster.state.commands import Command
    from cluster.util.byte_budget import ByteBudget
    from cluster.util.clock import Clock

_OVERHEAD_BYTES: Final = 64
"""Approximate overhead of a command in the log."""
_PACED_BYTES_MAX: Final = 384 << 10
"""The most bytes that one Redis request counts towards the partition's adaptive limit on queued
bytes. That limit may fall to 1 MiB, which one large request would otherwise fill."""
_SCRIPT_WAIT_FACTOR: Final = 4
"""How long a Redis script may stay queued before it is refused, as a multiple of the usual queueing
time limit `partition_wait_s`. By default this leaves a script one second to run before its request
times out."""
_LONG_WAIT_S: Final = 60.0
"""How long a Redis script may stay queued while its partition runs a slow script or entry. Request
deadlines are then extended by twice this time."""


def notify_refused(waiters: "list[Waiter]", error: Exception) -> None:
    """Tells waiters why nothing was appended: this node does not lead, or its log is full."""
    for waiter in waiters:
        if isinstance(error, NotLeaderError):
            waiter.on_not_leader(error.leader)
        else:
            waiter.on_result((Reason.WRITES_STOPPED,))


class CommandBatch:
    """Commands that become one log entry."""

    __slots__ = ("commands", "nbytes", "waiters")

    def __init__(self, commands: "list[Command]", waiters: "list[Waiter]", nbytes: int) -> None:
        self.commands = commands
        self.waiters = waiters
        self.nbytes = nbytes
        """The batch's weight for size limits: the commands' bytes, plus a surcharge for those that
        are slow to apply, such as a fixed amount per row touched; see `work_of`."""


class ScriptCommand:
    """A queued Redis command that waits for its scripts to run, or for a slow log entry to be
    applied."""

    __slots__ = ("at", "command", "size", "waiter")

    def __init__(self, command: "Command", size: int, waiter: "Waiter", at: float) -> None:
        self.at = at
        self.command = command
        self.size = size
        self.waiter = waiter


class ProposedCommands:
    """The commands of one log entry that this leader proposed."""

    __slots__ = ("at", "commands", "expansions", "nbytes", "waiters", "waiting", "waiting_bytes")

    def __init__(
        self,
        batch: CommandBatch,
        expansions: "list[Expansion | None] | None",
        nbytes: int,
        at: float,
        waiting: int,
        *,
        waiting_bytes: int,
    ) -> None:
        self.commands = batch.commands
        self.waiters = batch.waiters
        self.expansions = expansions
        """For each command, the function that builds the client's response from the state machine's
        compact result; None if no command has one."""
        self.nbytes = nbytes
        self.at = at
        self.waiting = waiting
        self.waiting_bytes = waiting_bytes
        """The bytes of proposed but unapplied commands when this entry was proposed, including its
        own."""


class _LargeCommandWaiter(Waiter):
    """Wraps the waiter of a large command, to count the command's bytes in a separate budget until
    its outcome is known."""

    def __init__(self, commands: "UnansweredCommands", size: int, waiter: Waiter) -> None:
        self._commands = commands
        self._size = size
        self.waiter = waiter
        commands.count_large(size)

    def on_result(self, result: "Result") -> None:
        self._commands.count_large(-self._size)
        self.waiter.on_result(result)

    def on_not_leader(self, leader: "NodeId") -> None:
        self._commands.count_large(-self._size)
        self.waiter.on_not_leader(leader)

    def on_unknown(self) -> None:
        self._commands.count_large(-self._size)
        self.waiter.on_unknown()


def sender_of(waiter: Waiter) -> Waiter:
    """Returns the result callback that was submitted with a command, without the wrapper that
    accounts for a large command's memory."""
    return waiter.waiter if isinstance(waiter, _LargeCommandWaiter) else waiter


class UnansweredCommands:
    """Unanswered commands, limited by the partition's `AdaptiveQueueLimit` and the node's byte
    budget (`ByteBudget`)."""

    def __init__(self, limits: "Limits", clock: "Clock", room: "ByteBudget") -> None:
        self._limits = limits
        self._clock = clock
        self._byte_budget = room
        self._queue_limit = AdaptiveQueueLimit.of(limits)
        self.load = PartitionLoadStats()
        self._queue: list[Command] = []
        """The commands that are ready to be proposed, in order. `_waiters` and `_sizes` are
        parallel lists, and `_queue_bytes` is the sum of `_sizes`."""
        self._waiters: list[Waiter] = []
        self._sizes: list[int] = []
        self._queue_bytes = 0
        self.scripted: deque[ScriptCommand] = deque()
        """The commands with Redis scripts, in order of arrival. Each stays here until its whole
        batch of scripts has run."""
        self.defers = False
        """Whether new Redis writes are held back instead of proposed; true while a slow log entry
        is applied or flushed."""
        self.deferred: dict[Waiter, ScriptCommand] = {}
        """Redis commands that are held back while a slow log entry is applied. In the log they
        would wait as long, and could not be withdrawn. Other commands continue: a lease's renewal
        needs a prompt timestamp."""
        self._scripted_bytes = 0
        """The total size of the queued Redis scripts, and of the Redis commands held back while a
        slow log entry is applied."""
        self.long_work_at = -inf
        """The time of the last tick at which the partition was busy with a task that spans event
        loop iterations. Scripts queued behind such a task may wait longer before they are
        refused."""
        self._in_log: PendingProposals[ProposedCommands] = PendingProposals()
        """The batches that this leader has proposed and not applied yet. `_in_log_commands` and
        `_in_log_bytes` are their totals."""
        self._in_log_commands = 0
        self._in_log_bytes = 0
        self._large_bytes = 0
        """The total size of the large commands whose waiters have no outcome yet."""
        self.staging: StagedBatch | None = None
        """The oversized batch that is being appended to the log in chunks, or None."""

    def __len__(self) -> int:
        staged = 0 if self.staging is None else len(self.staging.batch.waiters)
        queued = len(self._queue) + len(self.scripted) + len(self.deferred)
        return queued + staged + self._in_log_commands

    @property
    def are_queued(self) -> bool:
        """Whether commands without scripts wait to be proposed."""
        return bool(self._queue)

    def has(self, session: int, sequence: int) -> bool:
        """Whether a command with this session and sequence number is queued or in the log."""
        staged = [] if self.staging is None else self.staging.batch.commands
        deferred = [each.command for each in self.deferred.values()]
        in_log = [each.commands for each in self._in_log.waiters]
        for commands in [self._queue, deferred, staged, *in_log]:
            for command in commands:
                if command[SEQUENCE_AT] == sequence and command[SESSION_AT] == session:
                    return True
        return False

    def announced(self) -> dict[bytes, int]:
        """Maps each wait key, such as a queue's name, to the number of queued commands that will
        probably add data for it. It is used to wake blocked consumers early."""
        return announced_by(self._queue)

    def add(self, command: "Command", size: int, waiter: "Waiter") -> bool:
        """Queues a command; false when the limits do not allow it."""
        if size > _PACED_BYTES_MAX and (size > LARGE_BYTES or command[CODE_AT] == REDIS_WRITE):
            paced = _OVERHEAD_BYTES if size > LARGE_BYTES else _PACED_BYTES_MAX
            if not self._allows_large(size, paced):
                return False
            size, waiter = paced, _LargeCommandWaiter(self, size, waiter)
        else:
            size += work_of(command) + _OVERHEAD_BYTES
            nbytes = self._queue_bytes + self._scripted_bytes + self._in_log_bytes + size
            if not self._queue_limit.allows(len(self), nbytes) or not self._byte_budget.has(size):
                return False
        self._byte_budget.take(size)
        if is_scripted(command):
            self.scripted.append(ScriptCommand(command, size, waiter, self._clock.monotonic()))
            self._scripted_bytes += size
            return True
        if self.defers and command[CODE_AT] in (REDIS_WRITE, REDIS_TAKE):
            self.deferred[sender_of(waiter)] = ScriptCommand(command, size, waiter, 0.0)
            self._scripted_bytes += size
            return True
        self._queue.append(command)
        self._waiters.append(waiter)
        self._sizes.append(size)
        self._queue_bytes += size
        return True

    def _allows_large(self, size: int, paced: int) -> bool:
        """Whether a large command of `size` bytes fits the partition's and the node's queue limits.
        Only `paced` bytes count towards the throughput-based limit, which would otherwise admit the
        command only to an idle partition, and then refuse all others."""
        fits = not self._large_bytes or self._large_bytes + size <= self._limits.partition_bytes_max
        nbytes = self._queue_bytes + self._scripted_bytes + self._in_log_bytes + paced
        return (
            fits
            and self._byte_budget.has_large(size)
            and self._queue_limit.allows(len(self), nbytes)
        )

    def count_large(self, nbytes: int) -> None:
        self._large_bytes += nbytes
        self._byte_budget.large_taken += nbytes

    def withdraw(self, waiter: "Waiter") -> bool:
        """Removes the queued command of `waiter`; false when it is not queued. A command that is in
        the log already will run."""
        return self.remove(waiter) is not None

    def remove(self, waiter: "Waiter") -> "Waiter | None":
        """Removes the queued command of `waiter`. Returns the waiter that the caller must notify,
        or None if the command is not queued."""
        deferred = self.deferred.pop(waiter, None) if self.deferred else None
        if deferred is not None:
            self._scripted_bytes -= deferred.size
            self._byte_budget.give(deferred.size)
            return deferred.waiter
        waiters = self._waiters
        senders = [sender_of(each) for each in waiters] if self._large_bytes else waiters
        try:
            place = senders.index(waiter)
        except ValueError:
            return None
        del self._queue[place]
        size = self._sizes.pop(place)
        self._queue_bytes -= size
        self._byte_budget.give(size)
        return waiters.pop(place)

    def queue_deferred(self) -> None:
        deferred, self.deferred = self.deferred, {}
        for each in deferred.values():
            self._queue.append(each.command)
            self._waiters.append(each.waiter)
            self._sizes.append(each.size)
            self._scripted_bytes -= each.size
            self._queue_bytes += each.size

    def waiter_at(self, index: int, place: int) -> "Waiter | None":
        """The waiter of command number `place` in entry `index`; None unless this leader proposed
        it."""
        proposed = self._in_log.peek(index)
        if proposed is None or place >= len(proposed.waiters):
            return None
        return sender_of(proposed.waiters[place])

    def next_batch(self) -> CommandBatch:
        """Takes the oldest commands of the queue, as many as fit in one entry."""
        limits = self._limits
        commands, waiters, nbytes = self._queue, self._waiters, self._queue_bytes
        is_long = nbytes > limits.batch_bytes_max or self._large_bytes > 0
        if is_long or len(commands) > limits.batch_commands_max:
            return self._cut_batch()
        self._queue, self._waiters, self._sizes, self._queue_bytes = [], [], [], 0
        return CommandBatch(commands, waiters, nbytes)

    def next_small_batch(self) -> CommandBatch:
        """Dequeues small commands for a single log entry. It skips large commands whose type allows
        later commands to run first, and stops at any other large command."""
        limits, batch = self._limits, CommandBatch([], [], 0)
        room = min(limits.batch_bytes_max, LARGE_BYTES // 2)
        passed: list[int] = []
        for place, size in enumerate(self._sizes):
            if isinstance(self._waiters[place], _LargeCommandWaiter):
                if self._queue[place][0] not in OVERTAKEN:
                    break
                passed.append(place)
            elif batch.nbytes + size > room or len(batch.commands) == limits.batch_commands_max:
                break
            else:
                batch.commands.append(self._queue[place])
                batch.waiters.append(self._waiters[place])
                batch.nbytes += size
        end = len(passed) + len(batch.commands)
        self._queue[:end] = [self._queue[place] for place in passed]
        self._waiters[:end] = [self._waiters[place] for place in passed]
        self._sizes[:end] = [self._sizes[place] for place in passed]
        self._queue_bytes -= batch.nbytes
        return batch

    def has_capacity_for(self, count: int, nbytes: int) -> bool:
        """Whether the next log entry, which already holds `nbytes` of writes from `count` Redis
        scripts, has room for one more script's writes, whose size is not yet known."""
        limits = self._limits
        return count < limits.batch_commands_max and 4 * nbytes < limits.batch_bytes_max

    def move_scripted(self, batch: CommandBatch, effects: "Command") -> None:
        """Dequeues the oldest Redis script request, and adds the writes that its scripts produced
        (`effects`) to the batch."""
        scripted = self.scripted.popleft()
        self._scripted_bytes -= scripted.size
        batch.commands.append(effects)
        batch.waiters.append(scripted.waiter)
        batch.nbytes += scripted.size

    def drop_scripted(self, place: int = 0) -> "Waiter":
        """Dequeues a Redis script request, by default the oldest. Returns its waiter, which the
        caller must notify."""
        scripted = self.scripted[place]
        del self.scripted[place]
        self._scripted_bytes -= scripted.size
        self._byte_budget.give(scripted.size)
        return scripted.waiter

    def refuse_overdue_scripts(self, now: float) -> None:
        """Refuses scripts that have been queued too long. `AdaptiveQueueLimit` cannot foresee how
        long scripts take, and the scripts of timed-out calls would delay all later calls until
        these time out too."""
        oldest = now - _SCRIPT_WAIT_FACTOR * self._limits.partition_wait_s
        if self.long_work_at > oldest:
            oldest = min(oldest, now - _LONG_WAIT_S)
        while self.scripted and self.scripted[0].at < oldest:
            code = self.scripted[0].command[CODE_AT]
            self.load.refuse(self.drop_scripted(), code, ())

    def fill(self, batch: CommandBatch, nbytes: int) -> None:
        """Adds all queued commands to a batch that holds `nbytes` of writes from Redis scripts, if
        together they stay within a log entry's size and count limits."""
        limits, count = self._limits, len(batch.commands) + len(self._queue)
        is_short = nbytes + self._queue_bytes <= limits.batch_bytes_max
        if is_short and count <= limits.batch_commands_max and not self._large_bytes:
            others = self.next_batch()
            batch.commands += others.commands
            batch.waiters += others.waiters
            batch.nbytes += others.nbytes

    def refused(self, batch: CommandBatch) -> None:
        """Returns the bytes of a batch that was not proposed to the node's memory budget for
        pending commands. The caller notifies its waiters."""
        self._byte_budget.give(batch.nbytes)

    def proposed(self, batch: CommandBatch, position: "LogPosition") -> None:
        """Notes a batch that is in the log now."""
        self._in_log_commands += len(batch.waiters)
        self._in_log_bytes += batch.nbytes
        now, waiting = self._clock.monotonic(), self._in_log_commands
        expansions = [EXPANSIONS.get(command[CODE_AT]) for command in batch.commands]
        proposed = ProposedCommands(
            batch,
            expansions if any(expansions) else None,
            batch.nbytes,
            now,
            waiting,
            waiting_bytes=self._in_log_bytes,
        )
        self._in_log.add(position, proposed)

    def applied(self, index: int, term: int) -> "ProposedCommands | None":
        """The commands proposed for the entry applied at `index`; None when another leader proposed
        it."""
        proposed = self._in_log.take(index, term)
        if proposed is None:
            return None
        self._in_log_commands -= len(proposed.waiters)
        self._in_log_bytes -= proposed.nbytes
        self._byte_budget.give(proposed.nbytes)
        took_s = self._clock.monotonic() - proposed.at
        self._queue_limit.done(proposed.waiting, proposed.waiting_bytes, took_s)
        self.load.answered += len(proposed.waiters)
        self.load.waited_s += len(proposed.waiters) * took_s
        return proposed

    def give_up(self) -> "tuple[list[Waiter], list[Waiter]]":
        """Removes everything when leadership ends; returns the waiters of commands in the log, and
        of queued ones."""
        self.queue_deferred()
        self._byte_budget.give(self._in_log_bytes + self._queue_bytes)
        in_log = [waiter for each in self._in_log.drop_all() for waiter in each.waiters]
        queued, self._waiters, self._queue, self._sizes = self._waiters, [], [], []
        self._in_log_commands = self._in_log_bytes = self._queue_bytes = 0
        staging, self.staging = self.staging, None
        if staging is not None:
            self.refused(staging.batch)
            queued = staging.batch.waiters + queued
        while self.scripted:
            queued.append(self.drop_scripted())
        return in_log, queued

    def _cut_batch(self) -> CommandBatch:
        limits = self._limits
        count, nbytes = 0, 0
        for size in self._sizes:
            full = nbytes + size > limits.batch_bytes_max or count == limits.batch_commands_max
            is_large = isinstance(self._waiters[count], _LargeCommandWaiter)
            if count and (full or is_large):
                break
            count += 1
            nbytes += size
            if is_large:
                break
        commands, self._queue = self._queue[:count], self._queue[count:]
        waiters, self._waiters = self._waiters[:count], self._waiters[count:]
        self._sizes = self._sizes[count:]
        self._queue_bytes -= nbytes
        return CommandBatch(commands, waiters, nbytes)
