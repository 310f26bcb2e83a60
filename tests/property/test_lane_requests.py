"""Lanes with everything else that changes a run: debounces, sagas, blocks, caches, stopped code,
continuations, deleted functions and imports. No row disagrees, and every run can end."""

import pytest

from bench.chaos.loads.run_audit import audit
from cluster.levels import FLOW_CONTROL
from flo.wire import run_terms as terms
from flo.wire.messages import run as wire
from flo.wire.messages.engine import EngineTaskPoll, FunctionDefineWithRules
from flo.wire.messages.engine_terms import ENGINE
from flo.wire.messages.run_cache import CACHE_MARK, CACHED, encode_suspension
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.messages.run_sagas import COMPENSATES
from flo.wire.run_terms import NextRunAction, RunControlAction, RunState, StepKind
from tests.property.flow_partition import Partition
from tests.property.run_requests import Requests, runs_of

_CACHE = bytes(16)
_NAMES = (b"f", b"g")
_SERVED = tuple(wire.ServedFunction(name, None) for name in _NAMES)
_ANY = int(terms.CrashedRunFilter.TOO)
_ROUNDS = 300


class LaneRequests(Requests):
    """Few functions, keys and actors, and short times, so that runs meet."""

    is_new_level = True
    usual_name = b"f"
    """The engine serves `e`."""

    def request(self):
        common = (self.start, self.start, self.take, self.take, self.report, self.report)
        others = (self.report, self.order, self.order, self.rarely(self.rule, self.touch, 3))
        return self.pick(*common, *others, self.rarely(self.send, self.report, 2))()

    def rule(self, mode=None):
        rules = RunSchedulingRules(
            key=self.pick(b"", b"k", b"k", b"a"),
            concurrency=self.pick(0, 1, 1, 2),
            debounce_ms=self.rarely(20, 0, 5),
            throttle_ms=self.pick(0, 0, 5, 50),
            release_paused=self.flag(),
            sticky_ms=self.rarely(30, 0, 4),
        )
        if self.is_new_level:
            rules = rules._replace(
                throttle_retries=self.flag() and rules.throttle_ms > 0,
                release_waiting=self.flag() and rules.concurrency > 0,
                actor_key=self.rarely(b"a", b"", 3),
            )
        rules = self.rarely(RunSchedulingRules(), rules)
        if not rules.has_lanes:
            rules = RunSchedulingRules(key=rules.key)
        settings = wire.FunctionRunSettings(
            3, 400, 10, 50, 0, self.rarely(700, 0), self.pick(50, 5000), self.flag()
        )
        if mode is None:
            mode = self.rarely(terms.FunctionDefineMode.DELETE, terms.FunctionDefineMode.REPLACE)
        about, name = b'{"keeps_place": 1}', self.name()
        rules = rules._replace(engine=name == b"e")
        return FunctionDefineWithRules(b"n", 0, name, int(mode), settings, about, rules)

    define = rule

    def start(self):
        what = (b"n", self.randbytes(16), self.name(), self.data(), self.rarely(self.ms(), 0))
        return wire.RunStart(*what, self.rarely(9, 0, 4), self.rarely((b"a=1",), ()), 1)

    def take(self):
        if self.name() == b"e":
            return EngineTaskPoll(ENGINE, 0, self.pick(b"v", b"w"), self.pick(1, 3), _ANY)
        labels = self.pick((), (b"a=1",)) + self.pick((), (CACHE_MARK + _CACHE,))
        served = self.rarely(_SERVED[:1], _SERVED)
        wanted = (self.pick(1, 3), labels, self.rarely(self.pick(0, 1, 2), _ANY))
        return wire.RunTaskPoll(b"n", 0, served, self.pick(b"v", b"w"), *wanted)

    def report(self):
        run = self.held()
        if run is None:
            return self.take()
        then = int(self.pick(*NextRunAction, *[NextRunAction.WAIT] * 4, NextRunAction.RELEASE))
        output, outcome = self.data(), b""
        if then == NextRunAction.RELEASE and self.flag():
            outcome = terms.BLOCKED
        elif then in (NextRunAction.WAIT, NextRunAction.RELEASE) and self.flag():
            output, outcome = encode_suspension(_CACHE, ()), CACHED
        return wire.RunTaskReport(
            *(b"n", run.id, run.task, run.report + 1, run.holder, then, output, outcome),
            self.pick(None, self.ms()),
            steps=self.some(self.wait),
            memo=self.pick(None, COMPENSATES),
        )

    def wait(self):
        kind = self.pick(StepKind.SLEEP, StepKind.TRY, StepKind.RECEIVE, StepKind.STEP)
        return wire.NewStep(b"id", self.name(), int(kind), self.rarely(1, 0), b"", self.ms())

    def order(self):
        pauses = (RunControlAction.PAUSE, RunControlAction.RESUME, RunControlAction.RESUME)
        order = int(self.pick(*RunControlAction, *pauses))
        return wire.RunControl(*self.target(), order, self.pick(None, 0), b"{}\n")

    def name(self):
        return self.rarely(b"g", self.usual_name, 5)

    def data(self):
        return b'{"k": %d, "a": %d}' % (self.rarely(1, 0, 3), self.randrange(2))

    def ms(self):
        return self.pick(0, 1, 10, 50, 200)


def look_at_runs(partition):
    with partition.read() as txn:
        return runs_of(txn)


def ask(partition, request):
    """A take that the leader would propose must get a run, or change what the next one finds."""
    answer = partition.ask(request)
    if isinstance(request, wire.RunTaskPoll | EngineTaskPoll) and answer is None:
        assert not partition.finds(request), "a take finds a run, and gets none"


def play(rng, partition, rounds):
    for _ in range(rounds):
        rng.runs = look_at_runs(partition)
        ask(partition, rng.request())
        if rng.rarely(True, False, 4):
            partition.jump(rng.rarely(300, rng.pick(1, 10, 30)))
        with partition.read() as txn:
            audit(txn)


def end_all(partition):
    take = wire.RunTaskPoll(b"n", 0, _SERVED, b"w", 100, (b"a=1",), _ANY)
    for _ in range(200):
        left = [run for run in look_at_runs(partition) if not run.has_ended]
        if not left:
            return
        for run in left:
            if run.paused:
                partition.ask(wire.RunControl(b"n", run.id, int(RunControlAction.RESUME)))
            elif run.state == RunState.HELD:
                end = (run.task, run.report + 1, run.holder, int(NextRunAction.COMPLETE))
                partition.ask(wire.RunTaskReport(b"n", run.id, *end))
        partition.wait(500)
        ask(partition, take)
        ask(partition, EngineTaskPoll(ENGINE, 0, b"w", 100, _ANY))
    raise AssertionError(f"runs never end: {[(run.state, run.gate) for run in left]}")


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.extended(after=1)
def test_rows_agree_and_every_run_can_end(seed):
    rng = LaneRequests(seed)
    rng.is_new_level, rng.usual_name = seed % 2 == 0, b"e" if seed & 2 else b"f"
    partition = Partition(FLOW_CONTROL - (not rng.is_new_level))
    for _ in range(4):
        ask(partition, rng.rule(terms.FunctionDefineMode.REPLACE))
    if not rng.is_new_level:
        play(rng, partition, _ROUNDS // 3)
        partition.rise(FLOW_CONTROL)
        rng.is_new_level = True
    play(rng, partition, _ROUNDS)
    copy = partition.imported()
    play(rng, copy, _ROUNDS // 10)
    for each in (partition, copy):
        end_all(each)
        each.audit()
    partition.check_follower(rng)
