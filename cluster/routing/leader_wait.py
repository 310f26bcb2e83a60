"""A blocking call at the leader of its partition, for a client of this node or of another one.

It is retried whenever there may be data for it. Retrying the same command is safe: an empty result
is not stored, and one that took something is, under its session and sequence number. So the sender
repeats the call unchanged after a lost response.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol, cast

from cluster.levels import SCRIPTS
from cluster.partition.reads import Waiter
from cluster.partition.sharing import Taker
from cluster.primitives.redis.waits import RESTING_BYTES
from cluster.primitives.sizes import bytes_of
from cluster.primitives.table import (
    AFTER_WAITING,
    FAILS,
    FINDS,
    SHARED_LIMIT_AT,
    takes_turns,
    topics_of,
)
from cluster.state.commands import EMPTY
from flo.wire.messages.redis import REDIS_AWAIT, REDIS_TAKE
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.operation import Topics
    from cluster.primitives.view import Result
    from cluster.routing.partitions import LocalPartition

NOT_NOW: Final = (Reason.SHARD_BUSY, Reason.WRITES_STOPPED, Reason.TOO_MANY_PROPOSALS)
"""Temporary refusals: the same command may be accepted a moment later."""


class BlockingCallWaiter(Waiter, Protocol):
    """The sender of a blocking call."""

    __slots__ = ()

    def on_arguments(self, args: tuple[object, ...]) -> None:
        """Receives resolved arguments: from now on the call blocks on these, also on another
        node."""
        ...


class BlockingRequest:
    """A blocking call as its sender made it."""

    __slots__ = ("args", "code", "is_new", "is_write", "triple", "wait_s")

    def __init__(
        self,
        code: int,
        triple: tuple[int, int, int],
        args: tuple[object, ...],
        is_write: bool,
        wait_s: float,
        *,
        is_new: bool,
    ) -> None:
        self.code = code
        self.triple = triple
        """Session, sequence number and floor of a command. No other call uses this session
        meanwhile."""
        self.args = args
        self.is_write = is_write
        self.wait_s = wait_s
        self.is_new = is_new
        """The call has not queued before, and no earlier attempt may have taken something."""


class _Sentry:
    """A `BlockingCall` that is parked in place of a long read. That read rests on a copy of the
    state, so it does not see the data that arrives meanwhile."""

    __slots__ = ("is_woken", "is_write", "ticket", "topics", "wait_until")

    def __init__(self, topics: Topics, wait_until: float) -> None:
        self.is_woken = False
        self.is_write = False
        self.ticket = 0
        self.topics = topics
        self.wait_until = wait_until

    def woken(self, line: bytes) -> None:
        self.is_woken = True

    def on_not_leader(self, leader: int) -> None:
        self.is_woken = True

    def again(self) -> None:
        """It is never held."""

    def stays(self) -> None:
        """It has no sender to tell."""

    def wait_over(self) -> None:
        """The call ends with the tick after its attempt."""


class LeaderBlockingCall(Waiter):
    """Implements `BlockingCall` too. The sender gets exactly one outcome, or none after
    `cancel`: a result, `(EMPTY,)` after a timeout, or that this node does not lead."""

    __slots__ = (
        "_args",
        "_asked",
        "_is_held",
        "_is_over",
        "_is_parked",
        "_is_untold",
        "_partition",
        "_request_turn",
        "_sentry",
        "_size",
        "_waiter",
        "_woken_for",
        "is_write",
        "ticket",
        "topics",
        "wait_until",
    )

    def __init__(
        self,
        partition: LocalPartition,
        asked: BlockingRequest,
        waiter: BlockingCallWaiter,
        *,
        now: float,
        request_turn: Callable[[int], None],
    ) -> None:
        self._partition = partition
        self._asked = asked
        self._args = asked.args
        self._waiter = waiter
        self._request_turn = request_turn
        self._size = bytes_of(asked.args)
        self._sentry: _Sentry | None = None
        self._is_over = False
        self._woken_for = b""
        """The line in which the next call must be woken if this one takes nothing."""
        self._is_parked = False
        self._is_held = False
        """It is parked because of a temporary refusal, so it has not seen the current data."""
        self._is_untold = False
        """The sender does not know yet what waiting has made of the arguments."""
        self.is_write = asked.is_write
        self.ticket = 0
        self.topics: Topics = topics_of(asked.code, asked.args) or ()
        self.wait_until = now + asked.wait_s
        """Deadline in monotonic seconds; 0 after `stop`."""

    def start(self) -> None:
        """Makes the first attempt. This may call the waiter before it returns."""
        asked, waiting = self._asked, self._partition.waiting
        if asked.is_new and takes_turns(asked.code) and waiting.has_any(self.topics[0]):
            # Existing data belongs to the calls that came first.
            if self._may_fail():
                self._try()
            else:
                self._park()
        elif asked.is_new and self._is_in_vain():
            self._park()
        else:
            self._try()

    def stop(self) -> None:
        """Stops blocking: answers with the result of the attempt in progress, or with `EMPTY`."""
        self.wait_until = 0.0
        if self._is_parked:
            self._partition.waiting.cancel(self)
            self.wait_over()
        elif self._asked.code == REDIS_TAKE and self._asked.is_new:
            # After long work, BLMOVE or XREADGROUP would take a job for a client that has left.
            partition = self._partition
            if partition.leads_long_work and partition.withdraw(self):
                self._end((EMPTY,))

    def cancel(self) -> None:
        """Ends the call without a response. This does not undo a command that ran."""
        self._is_over = True
        self._end_sentry()
        if self._is_parked:
            self._is_parked = False
            self._partition.waiting.cancel(self)
            self._pass_on()
        elif self.is_write and self._partition.withdraw(self):
            self._pass_on()

    def send_back(self) -> None:
        """Ends the call so that its sender repeats it, and wakes the next one in its place."""
        may_have_run = not self._is_parked
        self.stays()
        self.cancel()
        if may_have_run:
            self._waiter.on_unknown()
        else:
            self._waiter.on_not_leader(self._partition.group.leader)

    # --- Patient ---

    def woken(self, line: bytes) -> None:
        self._is_parked = False
        self._woken_for = line if self.is_write else b""
        if self._is_over:
            self._pass_on()
        elif not self._partition.waiting.is_early and self._is_in_vain():
            self._woken_for = b""
            self._park()
        elif self._asked.code in SHARED_LIMIT_AT:
            limit: Any = self._args[SHARED_LIMIT_AT[self._asked.code]]
            self._partition.waiting.takers.append(Taker(self.topics, limit, self._take))
        else:
            self._try()

    def again(self) -> None:
        self._is_parked = False
        self._try()

    def stays(self) -> None:
        if self._is_untold and not self._is_over:
            self._is_untold = False
            self._waiter.on_arguments(self._args)

    def wait_over(self) -> None:
        self._is_parked = False
        if self._is_held:
            # Only another attempt can tell whether there is data, or what an earlier attempt has
            # taken.
            self.wait_until = 0.0
            self._try()
        else:
            self._end((EMPTY,))

    # --- Waiter ---

    def on_result(self, result: Result) -> None:
        code = result[0]
        if code in (0, EMPTY):
            self._woken_for = b""
        may_wait = self.wait_until > 0 and not self._is_over
        sentry = self._end_sentry()
        if code == EMPTY and may_wait:
            if len(result) > 1:
                self._resolve(tuple(cast("tuple[object, ...]", result[1])))
            if sentry is None or (sentry.ticket and not sentry.is_woken):
                self._park()
            elif sentry.is_woken:
                self._try()
            else:
                self._end((Reason.TOO_MANY_WAITERS,))
        elif not (code and code in NOT_NOW and may_wait and self._hold()):
            self._end(result)

    def on_not_leader(self, leader: int) -> None:
        self._end_sentry()
        partition = self._partition
        leads = partition.group.is_leader and not partition.is_stopped
        may_wait = self.wait_until > 0 and not self._is_over
        if leads and self.ticket and may_wait and self._hold():
            return  # A leadership transfer is in progress, and may fail.
        self._is_parked = False
        self._pass_on()
        self.stays()
        if not self._is_over:
            self._is_over = True
            self._waiter.on_not_leader(leader)

    def on_unknown(self) -> None:
        self.stays()
        if not self._is_over:
            self._is_over = True
            self._waiter.on_unknown()

    # --- inside ---

    def _is_in_vain(self) -> bool:
        """Whether the leader's state shows that the command would find nothing. An entry that is
        applied later wakes the call."""
        finds, partition = FINDS.get(self._asked.code), self._partition
        if finds is None:
            return False
        group = partition.group
        if not (group.is_ready and group.accepts_proposals):
            return False
        if self._asked.code == REDIS_TAKE and partition.level < SCRIPTS:
            return False  # The attempt is refused, which tells the client why.
        return partition.read_applied(partial(finds, self._args)) is False

    def _may_fail(self) -> bool:
        """The workers of a busy queue send the same call together, so one look serves them all."""
        fails, partition = FAILS.get(self._asked.code), self._partition
        if fails is None:
            return False
        waiting, index = partition.waiting, partition.group.applied_index
        if waiting.checked_index == index and waiting.checked == self.topics:
            return False
        found = partition.read_applied(partial(fails, self._args))
        if found is False:
            waiting.checked, waiting.checked_index = self.topics, index
        return found is True

    def _take(self, limit: int) -> None:
        if self._is_over:
            self._pass_on()
        else:
            at = SHARED_LIMIT_AT[self._asked.code]
            self._try((*self._args[:at], limit, *self._args[at + 1 :]))

    def _try(self, args: tuple[object, ...] = ()) -> None:
        """`args` replace those of a command for this attempt."""
        partition, asked = self._partition, self._asked
        if self.is_write:
            session, sequence, floor = asked.triple
            head: tuple[object, ...] = (asked.code, session, sequence, floor)
            command: Any = head + (args or self._args)  # A cast would be a call.
            partition.submit(command, self._size, self)
        else:
            if self._size > RESTING_BYTES and asked.code == REDIS_AWAIT and self.wait_until > 0:
                self._sentry = sentry = _Sentry(self.topics, self.wait_until)
                partition.waiting.park(sentry)  # Without room, it gets no ticket.
            partition.read(asked.code, self._args, self)
        self._request_turn(partition.partition_id)

    def _end_sentry(self) -> _Sentry | None:
        sentry = self._sentry
        if sentry is not None:
            self._sentry = None
            self._partition.waiting.cancel(sentry)
        return sentry

    def _resolve(self, args: tuple[object, ...]) -> None:
        """Uses these arguments for all further attempts: they say what the call waits for."""
        self._args = args
        self.topics = topics_of(self._asked.code, args) or self.topics
        self._waiter.on_arguments(args)

    def _park(self) -> None:
        self._is_held = False
        after_waiting = AFTER_WAITING.get(self._asked.code)
        if after_waiting is not None:
            before, self._args = self._args, after_waiting(self._args, self._partition.level)
            self._is_untold = self._is_untold or self._args != before
        self._is_parked = self._partition.waiting.park(self)
        if not self._is_parked:
            self._end((Reason.TOO_MANY_WAITERS,))

    def _hold(self) -> bool:
        """Schedules a retry after a temporary refusal: the data that woke the call is still there
        for it."""
        self._is_held = self._is_parked = self._partition.waiting.hold(self)
        return self._is_held

    def _pass_on(self) -> None:
        line, self._woken_for = self._woken_for, b""
        if line:
            self._partition.waiting.wake_later(line)

    def _end(self, result: Result) -> None:
        self._pass_on()
        if not self._is_over:
            self._is_over = True
            self._waiter.on_result(result)
