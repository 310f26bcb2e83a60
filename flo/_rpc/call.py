"""The state of one call, and its description in messages."""

from math import ceil
from typing import TYPE_CHECKING, Final, cast

from flo._rpc.handler_scope import is_in_handler
from flo._rpc.sessions import Session
from flo._validation.names import decode_key
from flo.exceptions import Outcome
from flo.wire.messages.access import AccessKeyCreate, AccessKeyRemove, SetAuthRequired
from flo.wire.messages.core import Body, CallContext, KvGet, KvMget, KvScan, OpenSession
from flo.wire.messages.group import GroupClaim, GroupInfo, GroupRead
from flo.wire.messages.kv import KvHistory
from flo.wire.messages.member import MembersChange
from flo.wire.messages.queue import QueueDequeue, QueueEnqueue, QueueEnqueueBatch
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.tuples import build

if TYPE_CHECKING:
    from flo._rpc.transport import Channel, ChannelLost

# The server should time out a little earlier than the client, as its refusal explains more.
_ANSWER_MARGIN_MAX_MS = 200
_KEY_SHOWN_MAX: Final = 80
_NAMES: Final = ("key", "queue", "stream", "action", "workflow", "prefix")
"""Fields of requests that name their subject."""

_DETAILED: Final = frozenset(
    (GroupClaim, GroupInfo, GroupRead, KvGet, KvHistory, KvMget, KvScan, QueueDequeue)
)
"""Requests whose responses have fields that earlier clients do not read."""
_ENQUEUES: Final = frozenset((QueueEnqueue, QueueEnqueueBatch))
"""Their responses have such fields if they have a deduplication key."""
_REPEATABLE: Final = frozenset((AccessKeyCreate, AccessKeyRemove, SetAuthRequired, MembersChange))
"""Requests that change something, and need no session: a second copy changes nothing."""


class CancellationScope:
    """The time from opening a client until it is interrupted or closed, which ends all its
    calls."""

    __slots__ = ("ended",)

    def __init__(self) -> None:
        self.ended: ChannelLost | None = None


class CommitRetryState:
    """Links the calls in which a program repeats one commit after unknown outcomes. They share a
    sequence number, so the node can tell whether an earlier one has run."""

    __slots__ = ("is_forgotten", "may_have_run", "sequence", "session")

    def __init__(self) -> None:
        self.session: Session | None = None
        self.sequence = (0, 0)
        self.may_have_run = False
        self.is_forgotten = False
        """A copy may have run in a session that has expired, so no node can tell any more."""


class Call:
    __slots__ = (
        "attempts",
        "body",
        "budget_s",
        "channel",
        "copies",
        "deadline",
        "expires",
        "is_opening",
        "is_recovering",
        "is_write",
        "may_have_run",
        "partition",
        "returns",
        "scope",
        "sequence",
        "session",
        "stale",
        "wait_s",
    )

    def __init__(
        self,
        body: Body,
        partition: int | None,
        deadline: float,
        budget_s: float,
        scope: CancellationScope,
    ) -> None:
        """A plain read. Others set their attributes, since keywords make a constructor slow."""
        self.body = body
        self.partition = partition
        self.deadline = deadline
        self.budget_s = budget_s
        self.scope = scope
        self.is_write = False
        self.stale = False
        """Any replica may answer."""
        self.wait_s = 0.0
        """How long the node may block, from the start of the call; part of the budget."""
        self.returns = False
        """What it delivers comes back when the connection ends."""
        self.expires = False
        """It comes back soon after that, unless its leases were renewed."""
        self.is_opening = False
        """A blocking take has no session yet. The next attempt asks for one."""
        self.is_recovering = False
        """The response to a blocking take was lost. The next attempt asks for it, and does not
        block."""
        self.attempts = 0
        self.channel: Channel | None = None
        # Set for a write once it has a sequence number. Floor and sequence number stay the same for
        # each retry, so that the node runs the write once.
        self.session: Session | None = None
        self.sequence = (0, 0)
        self.may_have_run = False
        self.copies: CommitRetryState | None = None

    @property
    def outcome(self) -> Outcome:
        """The outcome to report if the call ended now. A read changes nothing, so it is never
        unknown."""
        return "unknown" if self.may_have_run and self.changes else "not_applied"

    @property
    def changes(self) -> bool:
        """Whether it changes something if it runs."""
        return self.is_write or type(self.body) in _REPEATABLE

    def enter(self, session: Session) -> None:
        """Takes a sequence number in a session. The floor is read now, as it must not pass the
        number."""
        sequence = session.begin()
        self.session = session
        self.sequence = (sequence, session.floor)

    def leave(self) -> None:
        """Gives up the sequence number, so that the session's floor may rise."""
        session, self.session = self.session, None
        if session is not None:
            session.end(self.sequence[0])

    def start_over(self) -> None:
        """Call it after an attempt that has only prepared a blocking take. That try does not
        count."""
        self.attempts -= 1
        self.is_opening = self.is_recovering = False
        self.channel = None

    def request(self, remaining_s: float) -> Body:
        """The body for this attempt: a retry blocks only for the rest of the wait."""
        if not self.wait_s:
            return self.body
        if self.is_opening:
            return OpenSession(cast(int, self.partition))
        # Every body that can block has the field. 0 would not block at all.
        waiting = cast(KvGet, self.body)
        if self.is_recovering:
            return waiting._replace(wait_ms=0)
        left_ms = ceil(self._wait_left_s(remaining_s) * 1000)
        if 0 < waiting.wait_ms <= left_ms:
            return waiting
        return waiting._replace(wait_ms=max(1, min(waiting.wait_ms, left_ms)))

    def context(self, remaining_s: float) -> CallContext:
        """Session, deadline and consistency, which are sent with each attempt."""
        own_ms = remaining_ms = int(remaining_s * 1000)
        if self.wait_s:
            # The margin is not taken from the blocking time, as its end is a regular answer.
            own_ms = int((remaining_s - self._wait_left_s(remaining_s)) * 1000)
        if own_ms >= 10 * _ANSWER_MARGIN_MAX_MS:
            ms = remaining_ms - _ANSWER_MARGIN_MAX_MS
        else:
            ms = max(1, remaining_ms - own_ms // 10)
        kind, session = type(self.body), self.session
        detailed = kind in _DETAILED or (kind in _ENQUEUES and _has_dedup_key(self.body))
        if session is None:
            context = build(
                CallContext,
                (None, None, None, self.stale, ms, detailed, False, False, False, False),
            )
            if self.returns or self.expires:
                return context._replace(returns=self.returns, expires=self.expires)
            return context
        sequence, floor = self.sequence
        number, handler = session.session_id, is_in_handler()
        fields = (number, sequence, floor, False, ms, detailed, False, False, False, handler)
        if self.wait_s and not self.is_recovering:
            fields = (*fields[:7], self.returns, self.expires, False)
        return build(CallContext, fields)

    def _wait_left_s(self, remaining_s: float) -> float:
        spent_s = self.budget_s - remaining_s
        return max(0.0, self.wait_s - spent_s)

    @property
    def operation(self) -> str:
        """The name of the operation, such as "kv.put"."""
        return OP_OF_REQUEST[type(self.body)].name

    @property
    def namespace(self) -> str | None:
        """The namespace of the request, if it has one."""
        namespace: bytes | None = getattr(self.body, "namespace", None)
        return None if namespace is None else namespace.decode(errors="replace")

    @property
    def endpoint(self) -> str | None:
        """The node of the latest attempt."""
        return None if self.channel is None else str(self.channel.endpoint)

    def __str__(self) -> str:
        """Describes the call for messages: `kv.put of 'order:7' in namespace 'shop'`."""
        about = ""
        if isinstance(self.body, KvMget):
            about = f" of {len(self.body.keys)} keys"
        else:
            name = next((each for each in _NAMES if hasattr(self.body, each)), None)
            if name is not None and (name != "workflow" or getattr(self.body, name)):
                about = f" of {_shown(getattr(self.body, name))}"
            group: bytes | None = getattr(self.body, "group", None)
            if group is not None:
                about += f" by group {_shown(group)}"
        namespace = self.namespace
        if namespace not in (None, "default"):
            about += f" in namespace {namespace!r}"
        return self.operation + about

    def effort(self) -> str:
        """Describes the attempts: partition, number, last node and time."""
        where = "" if self.partition is None else f"partition {self.partition}, "
        last = "" if self.channel is None else f" last at {self.channel.endpoint},"
        tries = "1 attempt" if self.attempts == 1 else f"{self.attempts} attempts"
        return f"{where}{tries},{last} within {max(1, round(self.budget_s * 1000))} ms"


def _has_dedup_key(body: Body) -> bool:
    if isinstance(body, QueueEnqueueBatch):
        return any(item.dedup_key is not None for item in body.items)
    return isinstance(body, QueueEnqueue) and body.dedup_key is not None


def _shown(key: bytes) -> str:
    text = decode_key(key)
    return repr(text if len(text) <= _KEY_SHOWN_MAX else text[:_KEY_SHOWN_MAX] + "...")
