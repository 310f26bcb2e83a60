"""A client of the simulated cluster, which makes one call at a time at the router of any node."""

from __future__ import annotations

from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Generic, Protocol, TypeVar

from cluster.gate.request import ClientRequest, ProtocolLimits
from flo.wire.messages import core as wire
from flo.wire.messages.engine import EngineTaskPoll, SystemKeysRead
from flo.wire.messages.group import GroupRead
from flo.wire.messages.queue import QueueDequeue
from flo.wire.messages.redis import RedisBlockingPop
from flo.wire.messages.run import RunAwait, RunTaskPoll
from flo.wire.messages.stream import StreamRead
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable
    from random import Random

    from cluster.primitives.operation import Answer
    from cluster.raft.types import NodeId
    from flo.wire.messages.core import Body, CallContext
    from tests.simulation.world import World

NAMESPACE = b"sim"
_HANG_UP = 0.5
_PROTOCOL_LIMITS = ProtocolLimits()
_DEADLINES_MS = (200, 600, 2_000)
_NOT_NOW = frozenset(
    (
        Reason.LEADER_UNKNOWN,
        Reason.ANSWER_LOST,
        Reason.SHARD_BUSY,
        Reason.WRITES_STOPPED,
        Reason.SESSION_UNKNOWN,
    )
)
"""Refusals that faults explain. Any other one is a bug."""

_WAITING = (
    *(
        QueueDequeue,
        StreamRead,
        GroupRead,
        RunTaskPoll,
        RunAwait,
        EngineTaskPoll,
        SystemKeysRead,
        RedisBlockingPop,
    ),
)


@dataclass
class Slot:
    """A session in one partition."""

    session: int
    next_sequence: int = 1
    awaited: set[int] = field(default_factory=set[int])


class Session:
    """Shared by clients that retry with the same (session, sequence)."""

    def __init__(self) -> None:
        self.slots: dict[int, Slot] = {}


@dataclass(eq=False)
class Call:
    """One call of a client, over all its attempts."""

    body: Body
    slot: Slot | None = None
    is_write: bool = True
    may_repeat: bool = False
    """The call is retried until it is answered, which a session or the request itself makes
    safe."""
    sequence: int = 0
    tries: int = 0
    ended: bool = False
    said: Answer | None = None

    @property
    def repeats(self) -> bool:
        return self.slot is not None or self.may_repeat

    @property
    def wait_ms(self) -> int:
        """How long the call may block at the leader."""
        return self.body.wait_ms if isinstance(self.body, _WAITING) else 0


C = TypeVar("C", bound=Call)


class Actor(Protocol):
    """A client, as the schedule uses it."""

    pace: float

    @property
    def is_busy(self) -> bool:
        """Whether it still has work to finish after the faults."""
        ...

    def act(self) -> None:
        """Takes a step: makes a call, retries, or keeps waiting."""
        ...

    def finish(self) -> None:
        """After the faults: waits for all responses, and retries as needed."""
        ...

    def crashed(self, node_id: NodeId) -> None:
        """Ends the current try if it was sent to this node."""
        ...


class Client(ABC, Generic[C]):
    """Makes one call at a time. A repeatable call is retried at any node until it is answered. For
    others an unknown outcome stays unknown, unless a late response arrives."""

    accepted = _NOT_NOW
    """Refusals that are no bugs."""
    pace = 0.3
    """Probability that it acts in a step."""
    gives_up = 0.08
    """Probability that it then gives up the current try."""

    def __init__(self, world: World, rng: Random, session: Session | None) -> None:
        self.world = world
        self.rng = rng
        self.session = session
        self.call: C | None = None
        self.waits_at: NodeId = 0
        self._hang_up: Callable[[], None] | None = None

    # --- what the schedule does: see `Actor` ---

    @property
    def is_busy(self) -> bool:
        return self.call is not None

    def act(self) -> None:
        if self.waits_at:
            if self.rng.random() < self.gives_up:
                self._hears_nothing()
        elif self.call is not None:
            self._try(self.call)
        else:
            self.call = self.next_call()
            self._try(self.call)

    def finish(self) -> None:
        if self.call is not None and not self.waits_at:
            self._try(self.call)

    def crashed(self, node_id: NodeId) -> None:
        if self.waits_at == node_id:
            self._hang_up = None
            self._hears_nothing()

    def ask(self, call: C, node_id: NodeId) -> None:
        """Makes one call at the given node, after all faults."""
        assert self.call is None
        self.call = call
        self._send(call, node_id)

    # --- what a kind of client adds ---

    @abstractmethod
    def next_call(self) -> C:
        """The next call."""

    def is_answer(self, call: C, refusal: Refusal) -> bool:
        """Whether a refusal is a regular answer."""
        return False

    def heard(self, call: C, answer: Answer) -> None:
        """Handles the first response."""

    def heard_again(self, call: C, answer: Answer) -> None:
        """Handles another response to a call that has ended."""
        assert call.said in (None, answer), f"{call.body}: first {call.said}, then {answer}"

    def not_run(self, call: C) -> None:
        """Notes that the call had no effect; the final check relies on this."""

    def left(self, call: C) -> None:
        """Called when the client gives up a call, which may have no response yet."""

    # --- sessions ---

    def slot_of(self, partition: int) -> Slot | None:
        """The session in a partition, if it is open."""
        return None if self.session is None else self.session.slots.get(partition)

    @staticmethod
    def give_sequence(call: C) -> C:
        """Assigns the next sequence number of the call's session, if it has one."""
        slot = call.slot
        if slot is not None:
            call.sequence = slot.next_sequence
            slot.next_sequence += 1
            slot.awaited.add(call.sequence)
        return call

    # --- a call ---

    def choose_node(self) -> NodeId:
        """The node for the next attempt."""
        return self.rng.choice(self.world.node_ids)

    def context_of(self, call: C) -> CallContext | None:
        """The session and deadline of the next attempt."""
        return _context(call, self.rng.choice(_DEADLINES_MS) + call.wait_ms)

    def _try(self, call: C) -> None:
        node_id = self.choose_node()
        if self.world.nodes[node_id].alive:
            self._send(call, node_id)

    def _send(self, call: C, node_id: NodeId) -> None:
        self.waits_at = node_id
        call.tries += 1
        context = self.context_of(call)
        answered = partial(self._answered, call, call.tries)
        self._hang_up = self.world.nodes[node_id].ask(
            ClientRequest(call.body, context, _PROTOCOL_LIMITS), answered
        )

    def _hears_nothing(self) -> None:
        """Gives up the current try. Its command may still run."""
        self.waits_at = 0
        call = self.call
        if call is None:
            return
        if call.wait_ms and self._hang_up is not None and self.rng.random() < _HANG_UP:
            self._hang_up()
        if not call.repeats:
            self._leave(call)

    def _leave(self, call: C) -> None:
        if call is self.call:
            self.call = None
            self.waits_at = 0
            self.left(call)

    # --- a response ---

    def _answered(self, call: C, number: int, answer: Answer) -> None:
        is_last_try = call is self.call and number == call.tries
        if is_last_try:
            self.waits_at = 0
        if isinstance(answer, Refusal) and not self.is_answer(call, answer):
            self._refused(call, answer)
        elif call.ended:
            self.heard_again(call, answer)
        else:
            call.said = answer
            self._end(call)
            self._opened(call)
            self.heard(call, answer)
        if call is self.call and (call.ended or (is_last_try and not call.repeats)):
            self._leave(call)

    def _opened(self, call: C) -> None:
        if isinstance(call.said, wire.SessionOpened) and self.session is not None:
            assert isinstance(call.body, wire.OpenSession)
            self.session.slots.setdefault(call.body.partition, Slot(call.said.session))

    def _refused(self, call: C, refusal: Refusal) -> None:
        assert refusal.reason in self.accepted, f"{call.body}: {refusal}"
        assert call.is_write or refusal.ran is Ran.NO, f"{call.body}: {refusal}"
        self.world.faults[f"refused: {refusal.reason.name.lower()}"] += 1
        if call.ended:
            return
        if refusal.reason is Reason.SESSION_UNKNOWN:
            self._session_lost(call, refusal.ran)
        elif not call.repeats and refusal.ran is Ran.NO:
            self._fail(call)

    def _session_lost(self, call: C, ran: Ran) -> None:
        assert self.world.clock_leaps, "a session was lost"
        assert call.slot is not None, f"{call.body} has no session"
        assert self.session is not None
        slots = self.session.slots
        for partition, slot in list(slots.items()):
            if slot is call.slot:
                del slots[partition]
        if call.tries == 1 and ran is Ran.NO:
            self._fail(call)
        else:
            self._end(call)  # An earlier attempt may have run, so the outcome stays unknown.

    def _fail(self, call: C) -> None:
        self._end(call)
        self.not_run(call)

    def _end(self, call: C) -> None:
        call.ended = True
        if call.slot is not None:
            call.slot.awaited.discard(call.sequence)


def _context(call: Call, deadline_ms: int) -> CallContext:
    if call.slot is None:
        return wire.CallContext(deadline_ms=deadline_ms)
    floor = min(call.slot.awaited, default=call.sequence)
    return wire.CallContext(call.slot.session, call.sequence, floor, deadline_ms=deadline_ms)
