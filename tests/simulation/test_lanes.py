"""Plans of runs in which four clients use what level 11 has added, in a namespace of their own.

The audit of each replica judges the rows, and the announcements must tell each life in order.
"""

from collections import Counter
from itertools import count

from bench.chaos.loads.run_audit import audit
from cluster.primitives.runs.announcing import status_of
from cluster.primitives.stream.rows import next_id
from flo.functions._store.event_records import decode_event
from flo.wire.messages import run as wire
from flo.wire.messages.engine import FunctionDefineWithRules, SystemKeyChange, SystemKeysCommit
from flo.wire.messages.engine_terms import ANNOUNCE, TOPICS
from flo.wire.messages.run_edits import encode_edit
from flo.wire.messages.run_ids import format_id, new_id
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.messages.stream import Records, StreamId, StreamRead
from flo.wire.run_terms import NextRunAction, RunControlAction
from flo.wire.status import Reason
from tests.simulation.caller import Call, Client
from tests.simulation.plan import plan_of
from tests.simulation.run_crowd import RunCrowd
from tests.simulation.shrink import run_of
from tests.unit.node.run_kit import done, sleep

SPACE = b"lanes"
RULES = RunSchedulingRules(concurrency=1, release_paused=True, sticky_ms=300)
SETTINGS = wire.FunctionRunSettings(lease_ms=2000, backoff_first_ms=50, keep_ms=0)
ORDERS = (
    *RunControlAction,
    *[
        RunControlAction.PAUSE,
        RunControlAction.RESUME,
        RunControlAction.EDIT,
        RunControlAction.DELETE,
    ]
    * 2,
)
ANSWERS = (Reason.NOT_FOUND, Reason.STALE_REPORT, Reason.CONDITION_FAILED, Reason.OUT_OF_RANGE)


class Operator(Client[Call]):
    """Starts runs in one partition, works on them, and gives orders."""

    pace = 0.9
    gives_up = 0.01

    def __init__(self, world, rng, number, met):
        super().__init__(world, rng, None)
        self._slot, self._met, self._name = number % 2, met, b"w%d" % number
        self._ids = (new_id(self._slot, number, each) for each in count())
        self._runs, self._tasks = [], []
        rule = FunctionDefineWithRules(SPACE, self._slot, b"f", 0, SETTINGS, b"", RULES)
        # One commit, so no run begins unannounced.
        self._setup = SystemKeysCommit(
            SPACE, self._slot, (), (SystemKeyChange(ANNOUNCE, b""),), (rule,)
        )

    def next_call(self):
        return Call(self._setup or self._request())

    def _request(self):
        rng, draw = self.rng, self.rng.random()
        if self._tasks and draw < 0.8:
            task = self._tasks.pop()
            then = rng.choice(
                (
                    NextRunAction.COMPLETE,
                    NextRunAction.COMPLETE,
                    NextRunAction.WAIT,
                    NextRunAction.AGAIN,
                    NextRunAction.GO_ON,
                )
            )
            steps = (done(b"a", b"1"), sleep(100))
            return wire.RunTaskReport(SPACE, task.run, task.task, 1, self._name, then, steps=steps)
        if draw < 0.15 or not self._runs:
            self._runs.append(next(self._ids))
            return wire.RunStart(SPACE, self._runs[-1], b"f", b"")
        if draw < 0.55:
            return wire.RunTaskPoll(SPACE, self._slot, (wire.ServedFunction(b"f"),), self._name)
        edit = encode_edit(b"{}", b"2")
        return wire.RunControl(
            SPACE, rng.choice(self._runs[-5:]), rng.choice(ORDERS).value, 0, edit
        )

    def is_answer(self, call, refusal):
        return refusal.reason in ANSWERS or refusal.reason is Reason.UNKNOWN_OP

    def heard(self, call, answer):
        if isinstance(answer, wire.LeasedTasks):
            self._tasks += answer.tasks
        elif isinstance(answer, wire.RunControlResult):
            self._met[RunControlAction(call.body.order).name] += answer.changed
        elif hasattr(answer, "commit_index"):
            self._setup = None

    def heard_again(self, call, answer):
        """Without a session, another attempt may have another response."""


def check_announcements(crowd, until):
    """Whoever follows them knows the status of each run."""
    known, ids, start = {}, set(), None
    while True:
        (page,) = crowd._ask([StreamRead(SPACE, TOPICS, start=start, limit=50)], until)
        if not isinstance(page, Records) or not page.records:
            break
        start = StreamId(*next_id(page.records[-1].id))
        for event, data in [decode_event(each.payload) for each in page.records]:
            what = event.name.split(".")[3]
            assert event.id not in ids, event
            assert (what == "created") == (data["id"] not in known), event
            ids.add(event.id)
            if what == "deleted":
                del known[data["id"]]
            elif what != "step":
                known[data["id"]] = data["status"]
    return known


def test_orders_rules_and_announcements_under_faults(monkeypatch):
    met, create, judge = Counter(), RunCrowd.__init__, RunCrowd.judge

    def with_operators(crowd, world, rng_of):
        create(crowd, world, rng_of)
        for number in (1, 3, 8, 9):
            crowd.everybody[number] = Operator(world, rng_of(number), number, met)

    def judge_lanes(crowd, until):
        judge(crowd, until)
        moment = crowd._world.clock.now + 10  # The last leases end.
        until(lambda: crowd._is_past(moment), "the clock stands still")
        known = check_announcements(crowd, until)
        runs = [run for txn in crowd._states() for run in audit(txn) if run.namespace == SPACE]
        assert known == {format_id(run.id): status_of(run) for run in runs}
        met["runs"] += len(known)

    monkeypatch.setattr(RunCrowd, "__init__", with_operators)
    monkeypatch.setattr(RunCrowd, "judge", judge_lanes)
    for seed in range(4):
        run_of(plan_of(seed, 3, has_runs=True)).execute()
    assert all(met[name] for name in ("runs", "PAUSE", "RESUME", "EDIT", "DELETE")), met
