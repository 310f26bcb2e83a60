"""The sessions that a node opens for clients that send none.

A node process has one session per partition, registered by a log entry. Sequence numbers are
assigned in order. The floor is the lowest unanswered one, so replicas may drop all results below
it.

A call that blocks for minutes would hold the floor down, and replicas would keep the results of all
later commands. So each blocking call has a session for itself, which the next one reuses. Its
result, such as consumed messages, is kept until then, or until the session expires.
"""

from collections import deque
from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING

from cluster.gate import refusals
from cluster.state.sessions import HIDDEN_TOKEN, SESSION_IDLE_MS
from flo.wire.limits import WAIT_MS_MAX
from flo.wire.status import Reason, Refusal

if TYPE_CHECKING:
    from cluster.routing.calls import Call, Outcome
    from flo.wire.messages.core import CallContext

_TIMEOUTS = (Reason.LEADER_UNKNOWN, Reason.ANSWER_LOST)
_SLACK_MS = 60_000
_FRESH_S = (SESSION_IDLE_MS - WAIT_MS_MAX - _SLACK_MS) / 1000
"""A session without a known command for this long might expire during a blocking call: a call that
only queues, or finds nothing at another node, does not show whether its session is still alive."""


def new_token(rng: Random) -> int:
    return rng.getrandbits(63) | HIDDEN_TOKEN


def has_exclusive_session(context: "CallContext | None") -> bool:
    """Whether a blocking call comes with a session that serves no other call meanwhile."""
    if context is None or not (context.pings and context.session and context.sequence):
        return False
    return context.floor == context.sequence


class NodeSession:
    """One session of this node in one partition, opened on first use."""

    def __init__(
        self, partition: int, rng: Random, open_session: "Callable[[NodeSession, int], None]"
    ) -> None:
        self.partition = partition
        self.session_id = 0
        self.known_at = 0.0
        """When the partition last ran a command of this session, as far as known; monotonic
        seconds."""
        self._rng = rng
        self._open = open_session
        self._opening = False
        self._queue: dict[Call, None] = {}
        self._next_sequence = 1
        self._floor = 1
        self._answered: set[int] = set()
        """Answered sequence numbers above the floor."""

    def assign(self, call: "Call") -> bool:
        """Gives the call its session, sequence number and floor; false if the session must be
        opened first."""
        call.node_session = self
        if not self.session_id:
            self._queue[call] = None
            if not self._opening:
                self._opening = True
                # Retries of this command carry the same token, so they register one session.
                self._open(self, new_token(self._rng))
            return False
        call.session = self.session_id
        call.sequence = self._next_sequence
        self._next_sequence += 1
        call.floor = self._floor
        return True

    def answered(self, session_id: int, sequence: int) -> None:
        """Marks `sequence` as answered, which may raise the floor."""
        if session_id != self.session_id:
            return
        if sequence != self._floor:
            self._answered.add(sequence)
            return
        self._floor += 1
        while self._answered and self._floor in self._answered:
            self._answered.remove(self._floor)
            self._floor += 1

    def withdraw(self, call: "Call") -> None:
        """Removes a call that ended before the session was open."""
        self._queue.pop(call, None)

    def opened(self, session_id: int, now: float) -> "list[Call]":
        """Notes the session's id, and returns the calls that waited for it."""
        self.known_at = now
        self._opening = False
        self.session_id = session_id
        return self._take_queue()

    def failed(self) -> "list[Call]":
        """Returns the waiting calls after the session could not be opened; the next call tries
        again."""
        self._opening = False
        return self._take_queue()

    def refuse_waiting(self, outcome: "Outcome") -> None:
        """Ends the waiting calls with the outcome of the command that was to open the session."""
        for call in self.failed():
            if call.finished:
                continue
            if isinstance(outcome, Refusal) and outcome.reason in _TIMEOUTS:
                # This call came later than the one that timed out, and has its own deadline.
                self.assign(call)
            else:
                call.finish(refusals.no_session(outcome))

    def lost(self, session_id: int) -> None:
        """Resets a session that the partition no longer knows."""
        if session_id == self.session_id:
            self.session_id = 0
            self._next_sequence = 1
            self._floor = 1
            self._answered.clear()

    def _take_queue(self) -> "list[Call]":
        waiting, self._queue = self._queue, {}
        return list(waiting)


class BlockingCallSessions:
    """The sessions of blocking calls in one partition; each serves one call at a time."""

    def __init__(self, make: Callable[[], NodeSession]) -> None:
        self._make = make
        self._idle: deque[NodeSession] = deque()
        """Free sessions, at most as many as there were blocking calls at once. Unused ones
        expire."""

    def take(self, now: float) -> NodeSession:
        """Returns a free session that will outlive the longest wait, or a new one."""
        idle = self._idle
        while idle and idle[0].known_at < now - _FRESH_S:
            idle.popleft()
        while idle:
            session = idle.pop()
            if session.known_at >= now - _FRESH_S:
                return session
        return self._make()

    def give_back(self, session: NodeSession) -> None:
        """Takes back the session of an ended call. A later call gets a new sequence number in
        it."""
        if session.session_id:
            self._idle.append(session)
