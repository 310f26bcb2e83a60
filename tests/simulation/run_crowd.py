"""All clients of a plan with runs, and the end of such a plan: everything comes to rest, and is
read and judged."""

from __future__ import annotations

from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, TypeAlias

from bench.chaos.histories.operations import counter_value
from bench.chaos.loads.run_audit import audit
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.state.store import Table
from flo.wire.messages import run as wire
from flo.wire.messages.core import CallContext, KvGet, Value
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.messages.stream import Records, StreamRead
from flo.wire.run_terms import ITEMS_MAX, RunControlAction, RunState, StepStatus
from flo.wire.status import Reason, Refusal
from tests.simulation import run_clients as clients
from tests.simulation.caller import NAMESPACE, Session
from tests.simulation.run_facts import Found
from tests.simulation.run_judge import judge_runs
from tests.simulation.run_ledger import BRIEF, FUNCTIONS, LIMITED, Ledger, RunCall

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from random import Random

    from cluster.primitives.operation import Answer
    from cluster.state.store import ReadTransaction
    from flo.wire.messages.core import Body
    from tests.simulation.caller import Actor
    from tests.simulation.world import World

Until: TypeAlias = "Callable[[Callable[[], bool], str], None]"
"""Lets the cluster run without faults until a condition holds, or fails with the text."""

_REST_S = 60.0
_LOOK_EVERY_S = 1.0
_AT_ONCE = 10
"""Requests at a time, as links have little room."""


class RunCrowd:
    """0 and 1 call, 2 and 3 send, 4 commits; the others are workers, 10 without task numbers."""

    def __init__(self, world: World, rng_of: Callable[[int], Random]) -> None:
        self._world = world
        self._rng = rng_of(-1)
        self.ledger = ledger = Ledger(world)
        self.evidence: Counter[str] = Counter()
        """How often the judge met each case."""
        self._watchers: list[clients.Watcher] = []
        shared = Session()
        self.everybody: list[Actor] = [
            clients.Caller(ledger, rng_of(0), shared),
            clients.Caller(ledger, rng_of(1)),
            clients.Sender(ledger, rng_of(2), shared),
            clients.Sender(ledger, rng_of(3)),
            clients.Committer(ledger, rng_of(4), shared),
            clients.RunWorker(ledger, rng_of(5), shared),
            clients.RunWorker(ledger, rng_of(6), shared, able=False),
            clients.RunWorker(ledger, rng_of(7), Session()),
            clients.RunWorker(ledger, rng_of(8)),
            clients.RunWorker(ledger, rng_of(9)),
            clients.ActionWorker(ledger, rng_of(10)),
        ]

    def drains(self) -> list[Actor]:
        """Creates the clients that work after the faults."""
        self._watchers = [clients.Watcher(self.ledger, self._rng) for _ in range(3)]
        finishers = [
            clients.Finisher(self.ledger, self._rng, slot, able=able)
            for slot in self.ledger.partitions
            for able in (False, True, True)
        ]
        return [*self._watchers, *finishers]

    def judge(self, until: Until) -> None:
        """Raises AssertionError or Violation."""
        found = Found(self._at_rest(until), {}, {})
        for name in self.ledger.targets:
            reads = (KvGet(NAMESPACE, name), StreamRead(NAMESPACE, name, limit=ITEMS_MAX))
            value, log = self._ask(reads, until)
            found.sums[name] = counter_value(value.value if isinstance(value, Value) else None)
            records = log.records if isinstance(log, Records) else ()
            found.records[name] = [each.payload for each in records]
        self.evidence = judge_runs(self.ledger, found)
        for each in self._watchers:
            summary = found.runs.get(each.run, wire.RunDetails(None)).summary
            has_ended = summary is not None and summary.state >= RunState.COMPLETED
            assert each.has_heard or not has_ended, f"a client sleeps on after the end of {summary}"
        for txn in self._states():
            audit(txn)

    def _at_rest(self, until: Until) -> dict[bytes, wire.RunDetails]:
        """All runs, once each has ended or waits without a time limit, and no post is left."""
        clock = self._world.clock
        deadline = clock.now + _REST_S
        before = None
        while True:
            runs = self._listed(until)
            self._resume(runs, until)
            restless: list[object] = [each for each in runs if not _may_rest(each)]
            restless += [row for txn in self._states() for row in txn.scan(Table.POSTS, b"")]
            if not restless and runs == before:
                details = self._details(runs, until)
                restless += self._timed_waits(details)
                if not restless and runs == self._listed(until):
                    return details
            assert clock.now < deadline, f"runs and posts do not come to rest: {restless[:3]}"
            before = runs
            until(partial(self._is_past, clock.now + _LOOK_EVERY_S), "the clock stands still")

    def _is_past(self, moment: float) -> bool:
        return self._world.clock.now >= moment

    def _listed(self, until: Until) -> list[wire.RunSummary]:
        lists = [
            wire.RunList(NAMESPACE, slot, name, limit=ITEMS_MAX)
            for slot in self.ledger.partitions
            for name in FUNCTIONS
        ]
        pages = [each for each in self._ask(lists, until) if isinstance(each, wire.RunPage)]
        assert not any(page.cursor for page in pages)
        return [run for page in pages for run in page.runs]

    def _details(self, runs: list[wire.RunSummary], until: Until) -> dict[bytes, wire.RunDetails]:
        answers = self._ask([wire.RunGet(NAMESPACE, each.run, 0, True) for each in runs], until)
        return {
            each.run: answer
            for each, answer in zip(runs, answers, strict=True)
            if isinstance(answer, wire.RunDetails)
        }

    @staticmethod
    def _timed_waits(runs: dict[bytes, wire.RunDetails]) -> list[wire.Step]:
        steps = (step for each in runs.values() for step in each.steps)
        return [step for step in steps if step.status == StepStatus.OPEN and step.ended_ms]

    def _resume(self, runs: list[wire.RunSummary], until: Until) -> None:
        paused = [each.run for each in runs if each.paused and each.state < RunState.COMPLETED]
        orders = [wire.RunControl(NAMESPACE, run, RunControlAction.RESUME.value) for run in paused]
        for order in orders:
            self.ledger.calls.append(RunCall(order, start=self.ledger.now(slot_of_id(order.run))))
        self._ask(orders, until)

    def _ask(self, bodies: Sequence[Body], until: Until) -> list[Answer]:
        """Repeats each request at any node until it is answered."""
        answers: dict[int, Answer] = {}
        unsent = list(range(len(bodies)))

        def heard(place: int, answer: Answer) -> None:
            final = (Reason.NOT_FOUND, Reason.CONDITION_FAILED)
            if isinstance(answer, Refusal) and answer.reason not in final:
                assert answer.reason in clients.Caller.accepted, f"{bodies[place]}: {answer}"
                unsent.append(place)
            else:
                answers[place] = answer

        def are_answered() -> bool:
            for _ in range(min(len(unsent), _AT_ONCE)):
                place, node_id = unsent.pop(), self._rng.choice(self._world.node_ids)
                ask = ClientRequest(bodies[place], CallContext(), ProtocolLimits())
                self._world.nodes[node_id].ask(ask, partial(heard, place))
            return len(answers) == len(bodies)

        until(are_answered, "runs cannot be read after the faults stopped")
        return [answers[place] for place in range(len(bodies))]

    def _states(self) -> Iterator[ReadTransaction]:
        for node in self._world.nodes.values():
            for replica in node.replicas.values():
                with replica.view() as (txn, _):
                    yield txn


def _may_rest(run: wire.RunSummary) -> bool:
    if run.state >= RunState.COMPLETED:
        return run.function != BRIEF
    return run.state == RunState.WAITING and run.function != LIMITED
