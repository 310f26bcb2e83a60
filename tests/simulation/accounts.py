"""Records the calls on a queue or a stream, with times from its partition's entries."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, TypeVar

from bench.chaos.histories.deliveries import NEVER_ANSWERED
from bench.chaos.histories.operations import OpOutcome
from flo.wire.messages import core as messages
from flo.wire.messages import group as group_messages
from flo.wire.messages import queue as queue_messages
from flo.wire.messages import stream as stream_messages
from flo.wire.routing import partition_of
from tests.simulation.caller import NAMESPACE, Call, Client

if TYPE_CHECKING:
    from collections.abc import Iterator
    from random import Random

    from bench.chaos.histories.deliveries import Added
    from cluster.primitives.operation import Answer
    from flo.wire.messages.core import Body
    from tests.simulation.caller import Session
    from tests.simulation.world import World

_EPOCH_MS = 1_690_000_000_000
"""Before every timestamp of a run, however clocks jump."""
_TICK_S = 1e-7
"""Added for each reading, so that times with the same timestamp differ; a run adds less than a
millisecond."""

_READS = (
    queue_messages.QueueStats,
    queue_messages.QueueDlqList,
    stream_messages.StreamRead,
    group_messages.GroupInfo,
)

B = TypeVar("B", bound="Body")


@dataclass(eq=False)
class AccountCall(Call):
    """A call to judge at the end. Times are in seconds of the account's clock."""

    start: float = 0.0
    end: float = NEVER_ANSWERED
    outcome: OpOutcome = OpOutcome.UNKNOWN
    also: list[tuple[float, Answer]] = field(default_factory=list["tuple[float, Answer]"])
    """Further answers with their times: a take that found nothing is not stored, and its retry runs
    again."""

    @property
    def answers(self) -> list[tuple[float, Answer]]:
        """All different answers with their times."""
        return [*([] if self.said is None else [(self.end, self.said)]), *self.also]


class Account:
    """All calls on one queue or stream.

    Its clock is the latest timestamp that any replica has applied, which also determines leases. So
    the entry of a call has a timestamp between the call's start and end.
    """

    def __init__(self, world: World, name: bytes) -> None:
        self.name = name
        self.partition = partition_of(NAMESPACE, name, world.founding.partition_count)
        self.calls: list[AccountCall] = []
        self.closed_at = NEVER_ANSWERED
        """Everything added before this time was taken. Later additions may or may not be found."""
        self._world = world
        self._ticks = 0
        self._numbers = 0

    def now(self) -> float:
        """The time in seconds, different for each reading."""
        self._ticks += 1
        stamp_ms = self._world.stamp_ms(self.partition)
        return max(0, stamp_ms - _EPOCH_MS) / 1000 + self._ticks * _TICK_S

    def new_payload(self) -> bytes:
        """A unique payload."""
        return b"%d" % self.new_number()

    def new_number(self) -> int:
        """A unique number."""
        self._numbers += 1
        return self._numbers

    def outcome_of(self, call: AccountCall) -> tuple[float, float, OpOutcome]:
        """Start, end and outcome of a call that adds data."""
        if call.end > self.closed_at:
            return call.start, NEVER_ANSWERED, OpOutcome.UNKNOWN
        return call.start, call.end, call.outcome

    def parts_of(self, added: Added) -> list[Added]:
        """The additions to judge separately: a batch that may have arrived after the last read may
        be taken in part."""
        if added.end != NEVER_ANSWERED:
            return [added]
        places = added.places or (None,) * len(added.payloads)
        return [
            added._replace(payloads=(payload,), places=() if place is None else (place,))
            for payload, place in zip(added.payloads, places, strict=True)
        ]

    def of(self, kind: type[B]) -> Iterator[tuple[AccountCall, B]]:
        """All calls of one kind, in order."""
        for call in self.calls:
            if isinstance(call.body, kind):
                yield call, call.body

    @property
    def trace(self) -> list[str]:
        """Everything that clients observed."""
        return [f"{call.start} {call.end} {call.body} {call.said}" for call in self.calls]


class AccountClient(Client[AccountCall]):
    """A client of one queue or stream. If it has a session, it uses it for half of its calls."""

    pace = 0.6
    gives_up = 0.04

    def __init__(
        self, world: World, rng: Random, session: Session | None, account: Account
    ) -> None:
        super().__init__(world, rng, session)
        self.account = account

    def made(self, body: Body, *, may_repeat: bool = False) -> AccountCall:
        """Creates a call without a session."""
        call = AccountCall(
            body,
            is_write=not isinstance(body, _READS),
            may_repeat=may_repeat,
            start=self.account.now(),
        )
        self.account.calls.append(call)
        return call

    def made_exact(self, body: Body) -> AccountCall:
        """Creates a call that may use the client's session, at random."""
        if self.session is None or self.rng.random() < 0.5:
            return self.made(body)
        slot = self.slot_of(self.account.partition)
        if slot is None:
            return AccountCall(messages.OpenSession(self.account.partition))
        call = self.made(body)
        call.slot = slot
        return self.give_sequence(call)

    def heard(self, call: AccountCall, answer: Answer) -> None:
        call.end, call.outcome = self.account.now(), OpOutcome.OK

    def heard_again(self, call: AccountCall, answer: Answer) -> None:
        if call.said is None and call.outcome is OpOutcome.UNKNOWN:
            # The session was lost during retries, and an earlier attempt now reports the result.
            call.said = answer
            self.heard(call, answer)
        elif answer != call.said:
            call.also.append((self.account.now(), answer))

    def not_run(self, call: AccountCall) -> None:
        call.end, call.outcome = self.account.now(), OpOutcome.FAILED
