"""Refuses commands that grow the data while a partition's disks are nearly full, or their namespace
is at its quota.

A refusal says "not applied", which must also be true of earlier copies of the command. So the
leader first makes a read, which shows that it knows all committed entries, and then looks the
command up in its client session. A retry of an applied command is proposed as usual: it gets the
stored result and adds nothing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.gate.refusals import NO_SPACE, TOO_MANY_DELETES
from cluster.levels import LARGE_REDIS, PENDING_CHANGES
from cluster.partition.cluster_usage import ClusterUsage
from cluster.partition.reads import Waiter
from cluster.primitives.growth import DATA, NONE, WORK, growth_of
from cluster.primitives.kv.queries import EXISTS
from cluster.primitives.redis import growth as redis
from cluster.primitives.redis.layouts import (
    EFFECTS_COMMANDS_AT,
    REDIS_COMMANDS_AT,
    REDIS_FLAGS_AT,
    REDIS_WATCHED_AT,
)
from cluster.primitives.redis.running import NOT_YET, decode
from cluster.primitives.redis.scripts.rounds import EFFECTS
from cluster.primitives.redis.waits import without_ticket
from cluster.state.commands import (
    CODE_AT,
    CONTENT_AT,
    NAMES_END,
    NAMESPACE_AT,
    REPLIES,
    SEQUENCE_AT,
    SESSION_AT,
    STATUS_AT,
)
from cluster.state.packing import pack
from flo.wire.messages.redis import ATOMIC, REDIS_TAKE, REDIS_WRITE, SCRIPTED

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.partition.replica import Replica
    from cluster.partition.waiting_commands import UnansweredCommands
    from cluster.primitives.redis.command import Words
    from cluster.primitives.view import Result
    from cluster.raft.group import RaftGroup
    from cluster.raft.types import NodeId
    from cluster.state.commands import Command
    from cluster.state.commands import Result as Refused

_CREDIT_PER_TAKE: Final = 1024
_CREDIT_MAX: Final = 4 << 20
_WORD_BYTES: Final = 16
_PAGE_BYTES: Final = 4096
_DELETES_MIN: Final = 1024
_EMPTY_REPLIES: Final = (b"$-1", b"*-1", b"*0", b"~0", b"_", b":0", b"-")


class DiskBudget:
    """The disk space available for new data, shared by a node's partitions;
    `cluster.upkeep.reserve` updates it."""

    __slots__ = ("full", "left", "withheld")

    def __init__(self) -> None:
        self.left = 1 << 60
        """Bytes of new data that may be admitted before the disk is measured again."""
        self.withheld = 0
        """The part of `left` that handlers cannot use, so that runs can still store results."""
        self.full: dict[NodeId, int] = {}
        """Maps each node whose disk is nearly full to the writes that it still allows: those that
        consumers need to finish existing jobs (`WORK`), or only those that add no data (`NONE`)."""


class DiskSpaceAdmission:
    """Admits or refuses the commands of one partition, by free disk space and quotas."""

    def __init__(
        self,
        group: RaftGroup,
        replica: Replica,
        commands: UnansweredCommands,
        read: Callable[[int, Sequence[object], Waiter], None],
    ) -> None:
        self.budget = DiskBudget()
        self.usage = ClusterUsage(1)
        self.number = 0
        self.group = group
        self._replica = replica
        self._commands = commands
        self._read = read
        self._credit: dict[bytes, int] = {}
        """Maps each namespace to the bytes that Redis consumers may write despite a full disk or
        quota, earned by popping data."""
        self._queued_deletes = 0
        """The approximate number of keys and elements that queued Redis delete commands list as
        arguments. It is limited because deleting needs disk space for copied pages."""

    def growth_max(self, size: int = 0) -> int:
        """Which commands a reachable majority has disk space for: all (`DATA`), those that
        consumers need to finish existing jobs, such as leases and results (`WORK`), or only those
        that add no data (`NONE`)."""
        budget, members = self.budget, self.group.members
        own, most = members.own.node, DATA
        if budget.full:
            nodes = [node for node in members.voters if node == own or node in members.linked]
            limits = sorted([budget.full.get(node, DATA) for node in nodes], reverse=True)
            most = min([DATA, *limits[: len(members.voters) // 2 + 1]])
        return min(most, WORK) if size > budget.left and own not in budget.full else most

    @property
    def has_limits(self) -> bool:
        return bool(self._replica.quotas.namespaces) or bool(self.usage.full_queues)

    def judge(self, command: Command, size: int) -> tuple[int, Refused]:
        """What disk space and quotas allow a command to add: anything (`DATA`), what consumers need
        to finish existing jobs (`WORK`), or nothing (`NONE`). Also returns the refusal to send if
        it adds more."""
        most = self.growth_max(size)
        if most == DATA and self.has_limits:
            refusal = self.usage.admit(self.number, self._replica.quotas, command, size)
            if refusal is not None:
                fields: Any = command
                is_redis = command[CODE_AT] == REDIS_WRITE
                is_over = is_redis and self.usage.is_over_ceiling(fields[NAMESPACE_AT])
                return NONE if is_over else WORK, refusal
        return most, NO_SPACE

    def submit(self, command: Command, size: int, waiter: Waiter) -> None:
        """Queues a command, or the first commands of a Redis pipeline, or refuses it."""
        most, refusal = self.judge(command, size)
        fields: Any = command
        if most == DATA or (most == WORK and self._has_credit(command, size, waiter)):
            self.budget.left -= size
            self.add(command, size, waiter)
        elif command[CODE_AT] == REDIS_WRITE and not fields[REDIS_FLAGS_AT] & SCRIPTED:
            self._submit_redis(command, size, waiter, most, refusal=refusal)
        elif growth_of(command) <= most:
            self.add(command, size, waiter)
        else:
            self._refuse(command, size, waiter, refusal)

    def _has_credit(self, command: Command, size: int, waiter: Waiter) -> bool:
        """Whether a handler may add this data despite a full disk or namespace."""
        # Only the waiters of clients' calls have the attribute.
        if not getattr(waiter, "from_handler", False) or growth_of(command) != DATA:
            return False
        if size > self.budget.left - self.budget.withheld:
            return False
        quotas = self._replica.quotas
        return self.usage.admit(self.number, quotas, command, size, on_credit=True) is None

    def add(self, command: Command, size: int, waiter: Waiter) -> None:
        if not self._commands.add(command, size, waiter):
            self._commands.load.refuse(waiter, command[CODE_AT], command[NAMESPACE_AT:NAMES_END])

    def may_have_run(self, command: Sequence[Any]) -> bool:
        """Whether an earlier attempt of this command has run or still may, or its session cannot
        rule that out."""
        session, sequence = command[SESSION_AT], command[SEQUENCE_AT]
        if not session:
            return False
        is_known = self._replica.recall(session, sequence) is not None
        return is_known or self._commands.has(session, sequence)

    def note_applied(self, commands: Sequence[Any], results: Sequence[Any]) -> None:
        """Credits a namespace with the bytes that applied Redis commands have popped. Its consumers
        may write that much despite a full disk or quota, since many record a job elsewhere after
        popping it."""
        for command, result in zip(commands, results, strict=True):
            is_redis = command[CODE_AT] in (REDIS_WRITE, REDIS_TAKE, EFFECTS)
            if not is_redis or result[:CONTENT_AT] != (0, REPLIES):
                continue
            namespace = command[NAMESPACE_AT]
            if not (self.budget.full or self.usage.is_full(self._replica.quotas, namespace)):
                self._credit.pop(namespace, None)
            elif command[CODE_AT] == EFFECTS:
                effects = command[EFFECTS_COMMANDS_AT]
                if effects and redis.is_consuming(decode(effects) or ()):
                    self._add_credit(namespace, sum([len(reply) for reply in result[CONTENT_AT]]))
            else:
                packed = without_ticket(command[REDIS_FLAGS_AT], command[REDIS_COMMANDS_AT])
                for words, reply in zip(decode(packed) or (), result[CONTENT_AT], strict=False):
                    if redis.is_consuming((words,)) and not reply.startswith(_EMPTY_REPLIES):
                        self._add_credit(namespace, len(reply))

    def _add_credit(self, namespace: bytes, nbytes: int) -> None:
        credit = min(self._credit.get(namespace, 0), _CREDIT_MAX)
        self._credit[namespace] = credit + nbytes + _CREDIT_PER_TAKE

    def forget_credit(self) -> None:
        self._credit.clear()

    def _submit_redis(
        self, command: tuple[Any, ...], size: int, waiter: Waiter, most: int, *, refusal: Refused
    ) -> None:
        """Queues the leading commands of a Redis pipeline, or refuses them for lack of disk space
        or quota. A pipeline may mix several clients' commands, so each is judged separately. The
        sending node resubmits those that get no reply."""
        namespace, commands = command[NAMESPACE_AT], decode(command[REDIS_COMMANDS_AT]) or ()
        flags = command[REDIS_FLAGS_AT]
        units = [commands] if flags & ATOMIC else [(words,) for words in commands]
        count, storable = 0, self._flushable(units)
        while count < storable and self._admits(namespace, units[count], most, pays=True):
            count += 1
        self._queued_deletes += sum([redis.named_deletes(each) for each in units[:count]])
        if units and not storable and self._queued_deletes:
            self._refuse(command, size, waiter, NOT_YET)
        elif units and not storable:
            first = (0, REPLIES, (redis.reply_of(TOO_MANY_DELETES),))
            self._refuse(command, size, waiter, TOO_MANY_DELETES if len(units) == 1 else first)
        elif count == len(units):
            if flags & ATOMIC and self._must_take(namespace, commands):
                command = (
                    *command[:REDIS_FLAGS_AT],
                    flags | SCRIPTED,
                    *command[REDIS_COMMANDS_AT:],
                )
            self.add(command, size, waiter)
        elif count:
            before, after = command[:REDIS_COMMANDS_AT], command[REDIS_WATCHED_AT:]
            self.add((*before, pack(commands[:count]), *after), size, waiter)
        else:
            while count < len(units) and not self._admits(namespace, units[count], most):
                count += 1
            replies = (0, REPLIES, (redis.reply_of(refusal),) * count)
            self._refuse(command, size, waiter, refusal if count == len(units) else replies)

    def _flushable(self, units: Sequence[Sequence[Words]]) -> int:
        """Returns how many of `units` (Redis commands or transactions) the next log entry may hold
        without its flush overfilling the disk. Each deleted row may copy a page, and a flush that
        does not fit stops the partition. Partitions upgraded to `PENDING_CHANGES` can split such a
        flush, and have no limit."""
        if self._replica.level >= PENDING_CHANGES:
            return len(units)
        if not (self._commands.are_queued or self._commands.deferred):
            self._queued_deletes = 0
        left = max(0, max(_DELETES_MIN, self.budget.left // _PAGE_BYTES) - self._queued_deletes)
        for count, commands in enumerate(units):
            left -= redis.named_deletes(commands)
            if left < 0:
                return count
        return len(units)

    def _must_take(self, namespace: bytes, commands: Sequence[Words]) -> bool:
        """Whether a Redis transaction is admissible on a full disk or quota only if its pop frees
        data to offset its writes. The pop may find nothing, so the leader first runs such a
        transaction like a script, and admits it by its actual effects."""
        if self._replica.level < LARGE_REDIS or not redis.is_consuming(commands):
            return False
        others = [words for words in commands if redis.name_of(words) not in redis.TAKES]
        return not self._admits(namespace, others, WORK, pays=True)

    def _admits(
        self, namespace: bytes, commands: Sequence[Words], most: int, *, pays: bool = False
    ) -> bool:
        if redis.growth_of_all(commands) <= most:
            return True
        credit = self._credit.get(namespace, 0)
        if most == NONE or not credit or redis.has_any(commands, redis.PUSHES):
            return False
        cost = sum([len(word) + _WORD_BYTES for words in commands for word in words])
        if pays and cost <= credit:
            self._credit[namespace] = credit - cost
        return cost <= credit

    def _refuse(self, command: Command, size: int, waiter: Waiter, refusal: Result) -> None:
        self._read(
            EXISTS, (b"", b""), _DuplicateCheckWaiter(self, command, size, waiter, refusal=refusal)
        )


class _DuplicateCheckWaiter(Waiter):
    """Waits for a linearizable read, then refuses a command for lack of space, unless an earlier
    attempt of it may have run."""

    def __init__(
        self,
        admission: DiskSpaceAdmission,
        command: Command,
        size: int,
        waiter: Waiter,
        *,
        refusal: Result,
    ) -> None:
        self._admission = admission
        self._term = admission.group.leads_term
        self._command = command
        self._size = size
        self._waiter = waiter
        self._refusal = refusal

    def on_result(self, result: Result) -> None:
        if result[STATUS_AT] != 0:
            self._waiter.on_result(result)
        elif self._admission.group.leads_term != self._term:
            self.on_not_leader(0)
        elif self._admission.may_have_run(self._command):
            self._admission.add(self._command, self._size, self._waiter)
        else:
            self._waiter.on_result(self._refusal)

    def on_not_leader(self, leader: NodeId) -> None:
        self._waiter.on_not_leader(leader)

    def on_unknown(self) -> None:
        self.on_not_leader(0)
