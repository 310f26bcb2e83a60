"""The functions of a simulation, and the record of all calls about their runs."""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import count
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from flo.wire.messages.core import KvIncr, OpenSession
from flo.wire.messages.run import (
    FunctionDefine,
    FunctionRunSettings,
    RunAwait,
    RunControl,
    RunSendSignal,
    RunStart,
    RunTaskPoll,
)
from flo.wire.messages.run_ids import derived_id, new_id, slot_of_id
from flo.wire.messages.stream import StreamAppend, StreamItem
from flo.wire.routing import partition_of
from flo.wire.run_terms import RunControlAction
from flo.wire.status import Reason, Refusal
from tests.simulation.caller import NAMESPACE, Call, Client

if TYPE_CHECKING:
    from collections.abc import Iterator
    from random import Random

    from cluster.primitives.operation import Answer
    from flo.wire.messages.core import Body
    from flo.wire.messages.run import Post
    from tests.simulation.caller import Session
    from tests.simulation.world import World

_RULES = FunctionRunSettings(attempts=6, lease_ms=2_000, backoff_first_ms=50, backoff_max_ms=400)
JOB, FLOW, LIMITED, BRIEF, UNDEFINED = b"job", b"flow", b"limited", b"brief", b"undefined"
FUNCTIONS = {
    JOB: _RULES._replace(attempts=3, lease_ms=1_000),
    FLOW: _RULES,
    LIMITED: _RULES._replace(task_ms=1_000, run_ms=4_000, counts_all=True),
    BRIEF: _RULES._replace(keep_ms=200),
}
"""Each is defined in every partition. Runs of `BRIEF` are removed soon, and their ids come back."""
LABEL = b"gpu=true"
MESSAGES = (b"a", b"a", b"b")
"""Names of messages."""
_STARTED = (*[FLOW] * 6, JOB, JOB, LIMITED, BRIEF, BRIEF, UNDEFINED)
_ORDERS = (
    RunControlAction.CANCEL,
    RunControlAction.PAUSE,
    RunControlAction.RESUME,
    RunControlAction.RESUME,
    RunControlAction.RETRY,
    RunControlAction.PATCH,
)
_RECENT = 8
_ANSWERS = frozenset(
    (
        Reason.NOT_FOUND,
        Reason.STALE_REPORT,
        Reason.CONDITION_FAILED,
        Reason.CAS_MISMATCH,
        Reason.NO_SUCH_TRANSACTION,
    )
)

B = TypeVar("B", bound="Body")


class Moment(NamedTuple):
    """A place in the order of all starts and ends of calls, and the latest timestamp that any
    replica of the call's partition had applied then."""

    tick: int
    ms: int


NEVER = Moment(1 << 62, 1 << 62)


@dataclass(eq=False)
class RunCall(Call):
    """A call to judge at the end."""

    partition: int = 0
    start: Moment = NEVER
    answers: list[tuple[Moment, Answer]] = field(default_factory=list["tuple[Moment, Answer]"])
    """Those of all its attempts."""
    has_not_run: bool = False

    @property
    def accepted(self) -> Moment:
        """When the client heard of its success."""
        return next((at for at, each in self.answers if not isinstance(each, Refusal)), NEVER)

    @property
    def may_count(self) -> bool:
        """Whether it may have had an effect."""
        if self.answers and self.accepted == NEVER:
            # The outcome of a transaction is forgotten after a while.
            return self.is_refused(Reason.NO_SUCH_TRANSACTION)
        return not self.has_not_run

    def is_refused(self, reason: Reason) -> bool:
        return isinstance(self.said, Refusal) and self.said.reason is reason


class Ledger:
    """All calls, and what the clients tell each other."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.partitions = range(world.founding.partition_count)
        self.targets = [self._name_in(each) for each in self.partitions]
        """For each partition, the name of a counter and of a stream that only posts write."""
        self.calls: list[RunCall] = []
        self.functions: dict[bytes, bytes] = {}
        """The function of every run that anybody meant to start."""
        self.undefined = [(each, name) for name in FUNCTIONS for each in self.partitions]
        self.lively: list[bytes] = []
        """Runs, each time one was started or taken."""
        self.time_outs: list[tuple[int, bytes, bytes]] = []
        """Approximate end, run and name of waits for a message."""
        self._numbers = count(1)

    def _name_in(self, partition: int) -> bytes:
        names = (b"t%d" % number for number in count())
        total = len(self.partitions)
        return next(each for each in names if partition_of(NAMESPACE, each, total) == partition)

    def now(self, partition: int) -> Moment:
        return Moment(next(self._numbers), self.world.stamp_ms(partition))

    def new_token(self) -> bytes:
        """A unique number, as text."""
        return b"%d" % next(self._numbers)

    def of(self, kind: type[B]) -> Iterator[tuple[RunCall, B]]:
        """All calls of one kind, in order."""
        for call in self.calls:
            if isinstance(call.body, kind):
                yield call, call.body

    @property
    def trace(self) -> list[str]:
        """Everything that clients observed."""
        return [f"{call.start} {call.body} {call.answers}" for call in self.calls]


class LedgerClient(Client[RunCall]):
    """A client of runs. If it has a session, it uses it for half of its writes."""

    pace = 0.9
    gives_up = 0.01

    def __init__(self, ledger: Ledger, rng: Random, session: Session | None = None) -> None:
        super().__init__(ledger.world, rng, session)
        self.ledger = ledger

    def made(self, body: Body, partition: int) -> RunCall:
        """Creates a call, or one that opens the session for later ones."""
        call = RunCall(body, is_write=not isinstance(body, RunAwait), partition=partition)
        if call.is_write and self.session is not None and self.rng.random() < 0.5:
            call.slot = self.slot_of(partition)
            if call.slot is None:
                return RunCall(OpenSession(partition))
        call.start = self.ledger.now(partition)
        self.ledger.calls.append(call)
        return self.give_sequence(call)

    def about(self, body: RunStart | RunSendSignal | RunControl | RunAwait) -> RunCall:
        return self.made(body, slot_of_id(body.run))

    def is_answer(self, call: RunCall, refusal: Refusal) -> bool:
        if refusal.reason is Reason.OUT_OF_RANGE:
            return isinstance(call.body, RunControl) and call.body.step is not None
        if refusal.reason is Reason.UNKNOWN_OP:  # The partition is below the level of runs.
            return isinstance(call.body, FunctionDefine | RunTaskPoll | RunAwait)
        return refusal.reason in _ANSWERS

    def heard(self, call: RunCall, answer: Answer) -> None:
        call.answers.append((self.ledger.now(call.partition), answer))

    def heard_again(self, call: RunCall, answer: Answer) -> None:
        call.answers.append((self.ledger.now(call.partition), answer))

    def not_run(self, call: RunCall) -> None:
        call.has_not_run = True

    # --- random requests, for calls and posts ---

    def new_start(self) -> RunStart:
        """Half of them have a key that others use too, for a while."""
        rng, ledger = self.rng, self.ledger
        function, slot = rng.choice(_STARTED), rng.choice(ledger.partitions)
        token = ledger.new_token()
        if function == BRIEF or rng.random() < 0.5:
            key = b"" if function == BRIEF else b"%d" % (len(ledger.functions) // _RECENT)
            run = derived_id(slot, NAMESPACE, function, key)
        else:
            run = new_id(slot, self.world.stamp_ms(slot), int(token))
        ledger.functions[run] = function
        delay_ms, priority = rng.choice((0, 0, 0, 300)), rng.choice((1, 10, 10))
        labels = (LABEL,) if rng.random() < 0.15 else ()
        version = int(rng.random() < 0.1)
        return RunStart(NAMESPACE, run, function, token, delay_ms, priority, labels, version)

    def some_run(self) -> bytes:
        return self.rng.choice(self.ledger.lively[-_RECENT:] or [self.new_start().run])

    def new_send(self) -> RunSendSignal:
        name = self.rng.choice(MESSAGES)
        return RunSendSignal(NAMESPACE, self.some_run(), name, self.ledger.new_token())

    def new_order(self) -> RunControl:
        order = self.rng.choice(_ORDERS)
        has_step = order is RunControlAction.PATCH or (
            order is RunControlAction.RETRY and self.rng.random() < 0.5
        )
        step = self.rng.randrange(3) if has_step else None
        return RunControl(NAMESPACE, self.some_run(), order.value, step, self.ledger.new_token())

    def new_posts(self) -> list[Post]:
        """Begins with an append, whose record shows that the posts were made."""
        rng, ledger = self.rng, self.ledger
        posts: list[Post] = [
            StreamAppend(NAMESPACE, rng.choice(ledger.targets), (StreamItem(ledger.new_token()),))
            for _ in range(rng.choice((1, 1, 2)))
        ]
        if rng.random() < 0.5:
            posts.append(KvIncr(NAMESPACE, rng.choice(ledger.targets), rng.randrange(1, 1 << 15)))
        if rng.random() < 0.2:
            others = (self.new_send, self.new_send, self.new_start, self.new_order)
            posts.append(rng.choice(others)())
        return posts
