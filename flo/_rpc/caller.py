"""Runs one request: routing, deadline, retries, and writes exactly once."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import partial
from threading import get_ident
from time import monotonic, time_ns
from typing import Final, TypeVar, cast

from flo._rpc import errors as failures
from flo._rpc.call import Call, CancellationScope, CommitRetryState
from flo._rpc.call_events import CallReporter
from flo._rpc.connection import Connection
from flo._rpc.contention import KeyContention
from flo._rpc.deadlines import DeadlineTimer
from flo._rpc.endpoints import Endpoint
from flo._rpc.handler_scope import attempt_limit, is_in_handler
from flo._rpc.held_leases import LeaseHolderRegistry
from flo._rpc.loop_guard import EventLoopGuard, may_block
from flo._rpc.merged_reads import MergedReads
from flo._rpc.observer import CallRetried, EventReporter
from flo._rpc.router import Router
from flo._rpc.sessions import PartitionSessions, Session
from flo._rpc.transport import CallMoved, Channel, ChannelLost, DeadlineExpired, Reply
from flo._util.concurrency_limit import ConcurrencyLimiter
from flo._util.durations import TIMEOUT_MS_MAX
from flo._validation.checks import number_of
from flo.argument_types import Duration
from flo.exceptions import (
    FloError,
    NotConnectedError,
    UnauthorizedError,
    UnexpectedEofError,
    ValidationError,
)
from flo.retry import RetryPolicy
from flo.wire.messages.core import (
    Body,
    CallContext,
    OpenSession,
    PartitionTable,
    PartitionTableRequest,
    Result,
    SessionOpened,
)
from flo.wire.messages.deliveries import TAKES, delivers, report
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.messages.releases import RELEASE_MS, lacks_session, release_context
from flo.wire.status import Ran, Reason, Refusal

# With less time left, another attempt cannot succeed.
_TRY_MIN_S = 0.02
_MOVE_MIN_S = 0.1
_HANDLER_RETRY_S = 1.0
# How long a take waits for the release of what it has recovered, so that it gets the same again.
_RELEASE_WAIT_S = 2.0
# A node times out at most this share of a call's time before the client (see `Call.context`), plus
# a small margin.
_LEADER_WAIT_SHARE = 0.15

_FAILED: Final = (Refusal, ChannelLost, DeadlineExpired)

_T = TypeVar("_T")


class RpcCaller:
    """Makes calls. Beyond `in_flight_max`, further calls queue in order of arrival.

    `watch` is notified of every call of the program; None costs nothing. With `recovers_takes`,
    blocking takes have sessions; a client inside a node loses no responses, and needs none.
    """

    def __init__(
        self,
        router: Router,
        reporter: EventReporter,
        *,
        timeout_ms: Duration,
        retry: RetryPolicy,
        in_flight_max: int,
        watch: CallReporter | None = None,
        spawn: Callable[[Callable[[], Coroutine[None, None, None]]], None],
        recovers_takes: bool,
    ) -> None:
        self._router = router
        self.partition_of = router.partition_of
        self._reporter = reporter
        self._timeout_s = timeout_s(timeout_ms)
        self.timeout_ms = round(1000 * self._timeout_s)
        self._retry = retry
        self._in_flight_max = in_flight_max
        self._watch = watch
        self._spawn = spawn
        self._recovers_takes = recovers_takes and retry.max_attempts > 1
        self.tracer = None if watch is None else watch.tracer
        self.slots = ConcurrencyLimiter(in_flight_max)
        self.home = EventLoopGuard()
        self.kept = LeaseHolderRegistry()
        self.contention = KeyContention()
        self.merged_reads = MergedReads()
        self.interruptions = 0
        self.wall_ms: Callable[[], int] = lambda: time_ns() // 1_000_000
        """The time that functions see; an embedded node sets its own clock here."""
        self.run_direct: Callable[[Call], Coroutine[None, None, Result]] | None = None
        """Of a blocking client: runs the calls that are made outside of the loop's thread."""
        self._loop = self.home.loop
        self._deadlines: DeadlineTimer[Call] = DeadlineTimer(self._loop)
        self.sessions = PartitionSessions(self._open_session)
        self._scope = CancellationScope()
        self._for_one_node: set[Call] = set()

    @property
    def partition_count(self) -> int:
        """Number of partitions in the cluster."""
        return self._router.partition_count

    def close(self) -> None:
        """Ends running calls with NotConnectedError, unless their response has arrived."""
        self._scope.ended = ChannelLost(NotConnectedError, "the client was closed")
        self._deadlines.close()

    def interrupt(self) -> None:
        """Ends running calls when their connection closes; new ones are allowed."""
        self.interruptions += 1
        self._scope.ended = ChannelLost(UnexpectedEofError, "interrupted by the program")
        self._scope = CancellationScope()

    def move_from(self, silent: Channel) -> None:
        """Makes the calls on a channel try again, except those that would fail instead."""
        self._move(silent, "has stopped responding", lambda _call: True)

    def move_blocked_from(self, draining: Channel) -> None:
        """The same for blocked calls that change nothing, or whose late response is given back. The
        other calls end soon, or must get their response from this node."""
        if draining.unanswered:
            self._move(draining, "is draining", _may_block_elsewhere)

    def _move(self, channel: Channel, why: str, is_meant: Callable[[Call], bool]) -> None:
        moved = CallMoved(UnexpectedEofError, f"{channel.endpoint} {why}")
        soon = self._loop.time() + _MOVE_MIN_S
        for reply, call in self._deadlines.unanswered():
            may_retry = call.attempts < self._retry.max_attempts and call.deadline > soon
            is_bound = call in self._for_one_node
            if call.channel is channel and may_retry and not is_bound and is_meant(call):
                reply.set_result(moved)

    def call(
        self,
        body: Body,
        *,
        partition: int | None = None,
        is_write: bool = False,
        timeout_ms: Duration | None = None,
        wait_ms: int = 0,
        stale: bool = False,
        returns: bool = False,
        expires: bool = False,
    ) -> Coroutine[None, None, Result]:
        """Returns the result. `wait_ms`, the time that the server may block, is added to the
        timeout.

        A `stale` read goes to any node in turn, and any replica may answer it. With `returns`, what
        a waiting request delivers comes back as soon as the connection ends; with `expires`, 30 s
        after that, unless its leases were renewed.

        Raises FloError for every outcome but success.
        """
        if get_ident() == self.home.thread and self._loop.is_running():
            now, direct = self._loop.time(), None
        else:
            now, direct = monotonic(), self.run_direct
            if direct is None or not may_block():
                self.home.check()
        wait_s = wait_ms / 1000
        budget_s = wait_s + (self._timeout_s if timeout_ms is None else timeout_s(timeout_ms))
        call = Call(body, partition, now + budget_s, budget_s, self._scope)
        call.is_write, call.wait_s = is_write, wait_s
        # An option may be None where it is a switch.
        call.stale, call.returns, call.expires = bool(stale), returns, expires
        work = self.run(call) if direct is None else direct(call)
        return work if self._watch is None else self._watch.watch(call, work)

    async def commit(self, body: Body, partition: int, copies: CommitRetryState) -> Result:
        """Like `call`, for a write that runs once in any session, and that the program may repeat
        with the same `copies`."""
        self.home.check()
        call = self._plain_call(body, None)
        call.partition, call.is_write, call.copies = partition, True, copies
        call.session, call.sequence = copies.session, copies.sequence
        call.may_have_run = copies.may_have_run
        is_unknown = False
        try:
            work = self.run(call)
            return await (work if self._watch is None else self._watch.watch(call, work))
        except BaseException as error:
            has_not_run = isinstance(error, FloError) and error.outcome == "not_applied"
            is_unknown = copies.may_have_run or not has_not_run
            raise
        finally:
            if not is_unknown:
                call.leave()
            elif call.session is not None:
                # Its floor cannot rise any more, so later writes take a new session.
                self.sessions.discard(partition, call.session)
            copies.session, copies.sequence = call.session, call.sequence
            copies.may_have_run = is_unknown and (call.may_have_run or call.session is not None)

    def call_node(
        self, endpoint: Endpoint, body: Body, *, timeout_ms: Duration | None = None
    ) -> Coroutine[None, None, Result]:
        """Returns the result of one particular node, without retries. Raises FloError."""
        self.home.check()
        call = self._plain_call(body, timeout_ms)
        work = self._run_at(endpoint, call)
        return work if self._watch is None else self._watch.watch(call, work)

    async def partition_table(self, timeout_ms: Duration | None = None) -> PartitionTable:
        """Fetches the partition table from any node, without notifying `watch`. Raises FloError."""
        call = self._plain_call(PartitionTableRequest(), timeout_ms)
        return cast(PartitionTable, await self.run(call))

    def _plain_call(self, body: Body, timeout_ms: Duration | None) -> Call:
        """A read without a partition."""
        budget_s = self._timeout_s if timeout_ms is None else timeout_s(timeout_ms)
        deadline = self._loop.time() + budget_s
        return Call(body, None, deadline, budget_s, self._scope)

    async def _run_at(self, endpoint: Endpoint, call: Call) -> Result:
        channel = await self._within(
            call, self._router.pool.open(endpoint), lambda: f"no connection to {endpoint}"
        )
        self._for_one_node.add(call)
        try:
            reply = await self._attempt(call, channel)
        finally:
            self._for_one_node.remove(call)
        if isinstance(reply, _FAILED):
            raise self._error(call, reply)
        return reply

    async def _open_session(self, partition: int, deadline: float) -> int:
        # A retry may leave an unused session, which expires. So this request itself needs no
        # session.
        budget_s = deadline - self._loop.time()
        body = OpenSession(partition)
        call = Call(body, partition, deadline, budget_s, self._scope)
        while True:
            reply = await self._attempt(call)
            if not isinstance(reply, _FAILED):
                return cast(SessionOpened, reply).session
            await self._recover(call, reply)

    async def resume(self, call: Call, reply: Reply | None) -> Result:
        """Continues a call after an attempt on a direct socket; None if it has made none."""
        if isinstance(reply, _FAILED):
            await self._recover(call, reply)
        elif reply is not None:
            return reply
        return await self.run(call)

    async def await_reply(self, call: Call, reply: "asyncio.Future[Reply]") -> Reply:
        """Waits as if the request had been sent on `call.channel`: it can expire, or be moved."""
        waiting = self._deadlines.add(reply, call.deadline, call)
        try:
            return await reply
        finally:
            del waiting[reply]

    async def run(self, call: Call) -> Result:
        if not self.slots.take():
            await self._wait_for_slot(call)
        try:
            if call.wait_s and self._recovers_takes and type(call.body) in TAKES:
                taken = await self._run_take(call, cast(int, call.partition))
                if taken is not None:
                    return taken
            while True:
                reply = await self._attempt(call)
                if not isinstance(reply, _FAILED):
                    return reply
                await self._recover(call, reply)
        finally:
            if call.copies is None:
                call.leave()
            self.slots.release()

    async def _run_take(self, call: Call, partition: int) -> Result | None:
        """Runs a blocking take in a session of its own, which keeps a response that gets lost.

        None if it must run without one, because even a new session is unknown: the number of
        partitions has changed since the call began.
        """
        sessions = self.sessions
        while True:
            idle = sessions.borrow(partition)
            session = idle or sessions.add_exclusive(await self._open_for(call))
            call.enter(session)
            try:
                result = await self._take_in(session, call)
            finally:
                call.leave()
                put_back = partial(sessions.put_back, partition, session)
                if isinstance(call.channel, Connection):
                    call.channel.after_take(session.session_id, put_back)
                else:
                    put_back()
            if result is not None:
                return result
            is_futile = idle is None and not call.is_recovering
            call.start_over()
            if is_futile:
                return None

    async def _open_for(self, call: Call) -> int:
        """Opens a session with the attempts of a take, so that a failure is the take's own
        error."""
        call.is_opening = True
        while isinstance(reply := await self._attempt(call), _FAILED):
            await self._recover(call, reply)
        call.start_over()
        return cast(SessionOpened, reply).session

    async def _take_in(self, session: Session, call: Call) -> Result | None:
        """Tries with one sequence number; None if the take must begin again.

        Recovered leases are released and taken anew, not used: the node of the lost attempt may
        release them too, and then two consumers would have them.
        """
        while isinstance(reply := await self._attempt(call), _FAILED):
            if lacks_session(reply):
                self.sessions.discard(cast(int, call.partition), session)
                return None
            await self._recover(call, reply)
            if not isinstance(reply, Refusal) or reply.ran is not Ran.NO:
                call.is_recovering = True
        if not call.is_recovering:
            return reply
        release = self._give_back(call, reply)
        if release is None:
            return reply if delivers(reply) else None
        left_s = call.deadline - self._loop.time()
        await asyncio.wait((release,), timeout=min(left_s / 2, _RELEASE_WAIT_S))
        return None

    async def _attempt(self, call: Call, channel: Channel | None = None) -> Reply:
        """Sends the request, on `channel` if given, and waits for the outcome."""
        if call.scope.ended is not None:
            raise failures.ended_error(call, call.scope.ended)
        call.attempts += 1
        if call.is_write and call.session is None:
            call.enter(self.sessions.current(call.partition) or await self._new_session(call))
        if channel is None:
            if call.attempts == 1:
                channel = self._router.channel(call.partition)
            else:
                channel = self._router.other_channel(call.partition, call.channel)
            if channel is None or channel.congested:
                channel = await self._within(
                    call, self._usable_channel(call), self._unreachable_message
                )
        call.channel = channel
        remaining_s = call.deadline - self._loop.time()
        body = call.request(remaining_s) if call.wait_s else call.body
        reply = channel.send(body, call.context(remaining_s))
        waiting = self._deadlines.add(reply, call.deadline, call)
        try:
            return await reply
        except asyncio.CancelledError:
            if reply.done() and not reply.cancelled():
                self._give_back(call, reply.result())
            raise
        finally:
            del waiting[reply]

    def _give_back(self, call: Call, reply: Reply) -> "asyncio.Future[Reply] | None":
        """Releases what the latest attempt has leased, if anything: the program does not get it."""
        unseen = report(call.body, reply, DeliveryOutcome.UNSEEN)
        if unseen is None or call.channel is None:
            return None
        # Only a recovered answer may have been released by somebody else.
        context = release_context(call.context(0) if call.is_recovering else None, unseen)
        release = call.channel.send(unseen, context)
        release.add_done_callback(lambda _: self.check_release(unseen, context, release.result()))
        return release

    def check_release(self, unseen: Body, context: CallContext, reply: Reply) -> None:
        """Repeats a failed release at any node: one that stops reads no more requests."""
        if isinstance(reply, _FAILED):
            call = self._plain_call(unseen, RELEASE_MS)
            if context.session and context.sequence:
                call.session, call.sequence = Session(context.session), (context.sequence, 1)
            self._spawn(partial(self._release, call))

    async def _release(self, call: Call) -> None:
        with suppress(FloError):  # Then the leases end by themselves.
            while isinstance(reply := await self._attempt(call), _FAILED):
                if call.session is not None and lacks_session(reply):
                    call.session = None
                else:
                    await self._recover(call, reply)

    async def _recover(self, call: Call, reply: Refusal | ChannelLost | DeadlineExpired) -> None:
        """Returns after a pause if the call should be retried; otherwise raises its error."""
        if isinstance(reply, DeadlineExpired):
            raise self._error(call, reply)
        if isinstance(reply, ChannelLost):
            call.may_have_run = True
            if call.scope.ended is not None:
                raise self._error(call, reply)
            self._router.refresh()
        elif reply.reason is Reason.SESSION_UNKNOWN:
            self._forget_session(call, reply)
        elif not failures.may_try_again(reply):
            raise self._error(call, reply)
        else:
            call.may_have_run = call.may_have_run or reply.ran is not Ran.NO
            if failures.is_stale_route(reply):
                self._router.refresh()
        if waits := isinstance(reply, Refusal) and failures.is_waited_out(reply):
            call.deadline = self._loop.time() + call.budget_s
        remaining_s = call.deadline - self._loop.time()
        least_s, reason = _TRY_MIN_S, reply.reason if isinstance(reply, Refusal) else None
        if reason is Reason.LEADER_UNKNOWN:
            # The node has already waited for a leader for most of the time, so its response is
            # final.
            least_s = max(least_s, (call.budget_s - call.wait_s) * _LEADER_WAIT_SHARE)
            # It may be cut off, and be the only node that this client is connected to.
            self._router.pool.connect_all()
        elif reason is Reason.WRITES_STOPPED and is_in_handler() and attempt_limit.get() != 1:
            # Its worker must see the refusal, and not a timeout, which would cost an attempt.
            least_s = max(call.budget_s / 2, call.budget_s - _HANDLER_RETRY_S)
        if not waits and (call.attempts >= self._retry.max_attempts or remaining_s < least_s):
            raise self._error(call, reply)
        pause_s = min(self._retry.pause_s(call.attempts), remaining_s / 2)
        self._reporter.report(
            CallRetried(
                call.operation,
                call.partition,
                call.endpoint,
                call.attempts,
                pause_s * 1000,
                reply.message,
            )
        )
        await asyncio.sleep(pause_s)

    def _forget_session(self, call: Call, refusal: Refusal) -> None:
        """Discards an unknown session. Raises an error if the write may have run in it, and
        could run again in another one."""
        if call.session is None or call.partition is None:
            raise self._error(call, refusal)
        self.sessions.discard(call.partition, call.session)
        if call.may_have_run or refusal.ran is not Ran.NO:
            if call.copies is None:
                raise self._error(call, refusal)
            call.copies.is_forgotten = call.may_have_run = True
        call.leave()

    def _error(self, call: Call, reply: Refusal | ChannelLost | DeadlineExpired) -> FloError:
        if isinstance(reply, Refusal):
            return failures.refusal_error(call, reply)
        call.may_have_run = True
        if isinstance(reply, DeadlineExpired):
            return failures.timeout_error(call)
        if call.scope.ended is not None:
            return failures.ended_error(call, call.scope.ended)
        return failures.lost_error(call, reply)

    async def _new_session(self, call: Call) -> Session:
        partition = call.partition
        assert partition is not None, (
            "a write must be assigned to a partition before its session is opened"
        )
        opening = self.sessions.obtain(partition, call.deadline)
        if attempt_limit.get() != 1 or not is_in_handler():
            return await self._within(call, opening, self._no_session_message)
        session = await opening  # It may wait out a failover, beyond the deadline.
        call.deadline = self._loop.time() + call.budget_s
        return session

    def _no_session_message(self) -> str:
        why = "" if self._router.pool.connected else f": {self._unreachable_message()}"
        return f"no session could be opened{why}"

    async def _usable_channel(self, call: Call) -> Channel:
        while True:
            channel = self._router.other_channel(call.partition, call.channel)
            if channel is None:
                try:
                    await self._router.pool.wait_ready()
                except UnauthorizedError as refused:
                    raise failures.key_error(call, refused) from None
            elif channel.congested:
                await channel.writable()
            else:
                return channel
            if call.scope.ended is not None:
                raise failures.ended_error(call, call.scope.ended)

    def _unreachable_message(self) -> str:
        pool = self._router.pool
        if pool.connected:
            return "the node accepted no request before the timeout: it is overloaded"
        return f"no node could be reached: {pool.describe_failures()}"

    async def _within(self, call: Call, work: Awaitable[_T], message: Callable[[], str]) -> _T:
        """Returns the result of `work`. Raises ConnectionFailedError if the call times out
        first."""
        try:
            async with asyncio.timeout_at(call.deadline):
                return await work
        except TimeoutError as error:
            if isinstance(error, FloError):
                raise
            raise failures.unreachable_error(call, message()) from None

    async def _wait_for_slot(self, call: Call) -> None:
        try:
            async with asyncio.timeout_at(call.deadline):
                await self.slots.wait()
        except TimeoutError:
            raise failures.slots_error(call, self._in_flight_max) from None


async def move_to_loop() -> None:
    """Suspends a method that a blocking caller has started; the client's event loop resumes it.
    Raises NotConnectedError if that has ended."""
    await asyncio.sleep(0)


def _may_block_elsewhere(call: Call) -> bool:
    return call.wait_s > 0 and (type(call.body) in TAKES or not call.changes)


def timeout_s(timeout_ms: Duration) -> float:
    """Converts a timeout from milliseconds to seconds. Raises ValidationError."""
    if not isinstance(timeout_ms, int | float):
        timeout_ms = number_of("timeout_ms", timeout_ms)
    if not timeout_ms > 0:
        raise ValidationError(f"invalid timeout_ms of {timeout_ms}: it must be more than 0")
    return min(timeout_ms, TIMEOUT_MS_MAX) / 1000
