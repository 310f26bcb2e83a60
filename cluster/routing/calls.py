"""One call of a client, from the first try to its only answer.

The call is retried at the leader of its partition until it is answered or its deadline has passed.
Writes carry (session, sequence, floor), so a retry does not run them twice. The final answer
distinguishes "did not run" from "may have run".
"""

from collections.abc import Callable
from math import inf
from typing import TYPE_CHECKING, Protocol, TypeAlias

from cluster.gate import refusals
from cluster.primitives.view import Result
from cluster.raft.types import NodeId
from cluster.routing.leader_wait import NOT_NOW, BlockingCallWaiter, BlockingRequest
from cluster.state.commands import (
    BELOW_FLOOR,
    EMPTY,
    FROZEN,
    OVER_LIMIT,
    SESSION_UNKNOWN,
    STATUS_AT,
)
from flo.wire.messages import core as wire
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from cluster.primitives.operation import Answer, DoneCallback
    from cluster.routing.deadlines import DeadlineBucket
    from cluster.routing.leader_wait import LeaderBlockingCall
    from cluster.routing.node_sessions import NodeSession

Outcome: TypeAlias = "Result | Refusal"


class CallOwner(Protocol):
    """Routes calls and owns their resources. The dispatcher implements it."""

    def try_again(self, call: "Call", leader: NodeId) -> None:
        """Retries the call after an attempt without a result. `leader` is the node to try, 0 if
        unknown."""
        ...

    def renew_session(self, call: "Call") -> None:
        """Retries the call in a new session: its old one is unknown, and no copy of the call
        ran."""
        ...

    def timeout_refusal(self, call: "Call") -> Refusal:
        """The response to a call whose deadline has passed."""
        ...

    def forget(self, call: "Call") -> None:
        """Releases what an ended call holds."""
        ...

    def stop_elsewhere(self, call: "Call") -> None:
        """Makes the node where the call is blocked answer now."""
        ...

    def hurry(self, call: "Call") -> None:
        """Shortens the deadline of a call that no longer blocks to that of an ordinary call."""
        ...

    def now(self) -> float:
        """Monotonic seconds."""
        ...


class Call(BlockingCallWaiter):
    """`done` is called exactly once, or never after `cancel`.

    The outcome of a call that found nothing is `(EMPTY, arguments)`, with the arguments as they
    were resolved.
    """

    __slots__ = (
        "alone_until",
        "ambiguous",
        "args",
        "bucket",
        "code",
        "deadline",
        "dispatcher",
        "done",
        "extended_until",
        "finished",
        "floor",
        "forwarded_as",
        "forwarded_to",
        "from_handler",
        "in_progress",
        "is_sent_away",
        "is_write",
        "lost_at",
        "may_wait_elsewhere",
        "node_session",
        "partition",
        "place",
        "redirects",
        "relayed_to",
        "renewed",
        "sequence",
        "session",
        "size",
        "stale",
        "wait_until",
        "waits",
        "waits_here",
    )

    def __init__(
        self,
        dispatcher: CallOwner,
        partition: int,
        code: int,
        args: tuple[object, ...],
        done: Callable[[Outcome], None],
    ) -> None:
        self.dispatcher = dispatcher
        self.partition = partition
        self.code = code
        self.args = args
        self.done = done
        self.is_write = False
        self.from_handler = False
        self.stale = False
        self.size = 0
        self.session = 0
        self.sequence = 0
        self.floor = 0
        self.node_session: NodeSession | None = None
        """Set if the session belongs to this node, because the client sent none. `session` is 0
        until it is open."""
        self.deadline = 0.0
        self.extended_until = 0.0
        """The latest deadline that `DeadlineExtension` gives it; 0 until its first has passed."""
        self.alone_until = inf
        """From then on, it is refused if this node is cut off from the others."""
        self.bucket: DeadlineBucket | None = None
        self.place = 0
        """Where `CallDeadlines` keeps it."""
        self.ambiguous = False
        """An earlier attempt may have taken effect."""
        self.lost_at = inf
        """When the response to such an attempt was last given up."""
        self.in_progress = False
        """Submitted here or forwarded, without a response yet."""
        self.forwarded_to: NodeId = 0
        self.forwarded_as = 0
        """The node that the latest attempt was forwarded to (0 if it runs here), and its id on that
        link."""
        self.relayed_to: NodeId = 0
        """The node to which that one passes it on; 0 for none."""
        self.redirects = 0
        """Retries without a pause since the call was last parked."""
        self.renewed = False
        """The call was tried in a session that had expired."""
        self.finished = False
        self.waits = False
        """The call may block, or did until `stop_waiting`."""
        self.wait_until = 0.0
        """An empty result blocks the call until then, in monotonic seconds; 0 if it does not
        block."""
        self.waits_here: LeaderBlockingCall | None = None
        """Set while the call runs or is blocked at this node's replica."""
        self.may_wait_elsewhere = False
        """It blocks for Flo's client, which continues at another node after a refusal."""
        self.is_sent_away = False

    def asked(self, now: float) -> BlockingRequest:
        """A blocking call as a leader gets it."""
        triple, wait_s = (self.session, self.sequence, self.floor), self.wait_until - now
        is_new = not (self.ambiguous or self.renewed)
        return BlockingRequest(self.code, triple, self.args, self.is_write, wait_s, is_new=is_new)

    # --- Waiter ---

    def on_result(self, result: Result) -> None:
        self.in_progress, self.waits_here = False, None  # As in `_heard`: one call less.
        if self.finished:
            return
        code = result[STATUS_AT]
        if code == 0:
            if self.waits and self.node_session is not None:  # Only `BlockingCallSessions` asks.
                self.node_session.known_at = self.dispatcher.now()
            self.finish(result)
        elif code == SESSION_UNKNOWN:
            self._session_unknown()
        elif code == BELOW_FLOOR:
            self.finish(
                refusals.answer_lost(
                    "the client has already acknowledged the response to this sequence number, "
                    "so its result is no longer stored"
                )
            )
        elif code == FROZEN:
            frozen = refusals.FROZEN
            self.finish(self.refusal(frozen.reason, frozen.message) if self.ambiguous else frozen)
        elif code == OVER_LIMIT:
            over = refusals.refusal_of(result)
            self.finish(self.refusal(over.reason, over.message) if self.ambiguous else over)
        elif code in NOT_NOW and self.waits and not (self.wait_until or self.ambiguous):
            self._finish_empty((EMPTY, self.args))  # It was refused after `stop_waiting`.
        elif code == EMPTY:
            self._finish_empty(result if len(result) > 1 else (EMPTY, self.args))
        elif isinstance(code, int) and code in refusals.TURNED_AWAY:
            text = result[1] if len(result) > 1 else None
            message = text.decode() if isinstance(text, bytes) else refusals.TURNED_AWAY[code]
            self.finish(self.refusal(Reason(code), message))
        else:
            self.finish(result)

    def on_not_leader(self, leader: NodeId) -> None:
        self._heard()
        if not self.finished:
            self.dispatcher.try_again(self, leader)

    def on_unknown(self) -> None:
        self._heard()
        if not self.finished:
            self.ambiguous = self.ambiguous or self.is_write
            self.lost_at = self.dispatcher.now()
            self.dispatcher.try_again(self, 0)

    def on_arguments(self, args: tuple[object, ...]) -> None:
        """Keeps resolved arguments, for retries at any leader."""
        self.args = args

    # --- the end ---

    def stop_waiting(self) -> None:
        """Unblocks the call: it answers `EMPTY`, unless an attempt is in progress or its response
        was lost. Then it answers with the result of that try."""
        if self.finished:
            return
        self.wait_until = 0.0
        self.dispatcher.hurry(self)
        if self.waits_here is not None:
            self.waits_here.stop()
        elif self.in_progress:
            self.dispatcher.stop_elsewhere(self)
        elif not self.ambiguous:
            self._finish_empty((EMPTY, self.args))

    @property
    def can_be_sent_away(self) -> bool:
        """Whether a refusal may end its wait. Only Flo's client sends deadlines; its takes end
        even if it runs inside this node, where nobody could settle what they deliver."""
        return self.may_wait_elsewhere or (self.is_write and self.alone_until != inf)

    def send_away(self) -> None:
        """This node stops. If the client can continue at another one, the call waits neither for
        data nor for a majority: the client's other requests wait until its connection closes."""
        if self.alone_until != inf:
            self.alone_until = 0.0
        if self.wait_until and self.can_be_sent_away:
            self.is_sent_away = True
            self.stop_waiting()

    def cancel(self) -> None:
        """Ends the call without a response. This does not undo a command that ran."""
        if not self.finished:
            self.finished = True
            self.dispatcher.forget(self)

    def expire(self) -> None:
        """Answers that the deadline has passed."""
        if not self.finished:
            self.finish(self.dispatcher.timeout_refusal(self))

    def finish(self, outcome: Outcome) -> None:
        self.finished = True
        self.dispatcher.forget(self)
        self.done(outcome)

    def refusal(self, reason: Reason, message: str) -> Refusal:
        """Refuses this attempt. If an earlier one may have run, the response says so."""
        if self.ambiguous:
            return refusals.answer_lost(f"{message}; an earlier attempt may have taken effect")
        return Refusal(reason, Ran.NO, message)

    def _finish_empty(self, result: Result) -> None:
        self.finish(refusals.STOPPING if self.is_sent_away else result)

    def _heard(self) -> None:
        self.in_progress = False
        self.waits_here = None

    def _session_unknown(self) -> None:
        if self.node_session is not None and not self.ambiguous:
            # This node's session expired, and no copy of this call ever ran.
            self.renewed = True
            self.dispatcher.renew_session(self)
        elif self.node_session is not None:
            self.finish(refusals.answer_lost("the session of this call expired during a retry"))
        else:
            ran = Ran.UNKNOWN if self.ambiguous else Ran.NO
            self.finish(refusals.session_unknown(ran))


def answering(
    answer: Callable[[Result], wire.Result | Refusal], done: "DoneCallback"
) -> Callable[[Outcome], None]:
    """The callback of a call: passes `done` the response that `answer` makes of a success."""

    def finished(outcome: Outcome) -> None:
        if isinstance(outcome, Refusal):
            done(outcome)
        elif outcome[STATUS_AT] != 0:
            done(refusals.refusal_of(outcome))
        else:
            try:
                found: Answer = answer(outcome)
            except (LookupError, TypeError, ValueError):
                # The result stored for this sequence number belongs to another kind of command.
                found = refusals.OTHER_OPERATION
            done(found)

    return finished
