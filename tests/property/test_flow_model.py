"""Flow control keeps the promises of `flow_model.py` through changes of runs, rules and leaders."""

import json
from bisect import bisect_left
from collections import Counter
from itertools import count
from math import ceil
from random import Random

import pytest

from cluster.engine.ironflow.runs.definitions import about_of
from cluster.levels import FLOW_CONTROL
from cluster.primitives.runs import lanes, starting
from cluster.primitives.runs.functions import Function
from flo import App
from flo.wire.messages import run as wire
from flo.wire.messages.engine import FunctionDefineWithRules
from flo.wire.messages.run_ids import new_id
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.run_terms import NextRunAction, RunControlAction, RunState, StepKind, StepStatus
from tests.property.flow_model import NEVER, Model, Run, Worker
from tests.property.flow_partition import Partition
from tests.support.builds import interpreted_only
from tests.unit.node.run_kit import NS, receive, sleep

STEPS = 400
GPU = (b"gpu=true",)
WORKERS = (Worker(b"all", GPU, 2), Worker(b"plain"), Worker(b"new", (), 2))
SETTINGS = wire.FunctionRunSettings(
    attempts=1000, lease_ms=4000, backoff_first_ms=300, backoff_max_ms=300, keep_ms=0
)
INTERVALS_MS = (0, 11, 100, 100, 700, 5000)
LIMITS = (0, 1, 2, 2, 5)
ENDINGS = (*["complete"] * 6, "fail", "again", "again", "release", "receive", "sleep", "try")


class Play:
    """Does random things to a partition, and tells the model."""

    def __init__(self, seed):
        self.rng = rng = Random(seed)
        self.is_old = seed % 4 == 3
        self.has_demands = rng.random() < 0.4
        self.later_rules = {
            "throttle_retries": rng.random() < 0.5,
            "release_waiting": rng.random() < 0.5,
            "actor_key": b"actor" if rng.random() < 0.25 and not self.is_old else b"",
        }
        rules = RunSchedulingRules(
            key=b"key",
            concurrency=1,
            release_paused=rng.random() < 0.3,
            sticky_ms=300 * (seed % 7 == 5),
        )
        rules = rules if self.is_old else rules._replace(**self.later_rules)
        releases = seed % 4 == 2
        self.about = b'{"release_backoff": 1}' if releases else b""
        self.model = Model(rules, has_demands=self.has_demands, releases_backoff=releases)
        self.model.is_judging = not self.is_old
        self.partition = Partition() if releases else Partition(FLOW_CONTROL - self.is_old)
        self.numbers, self.failed, self.receiving = count(), [], set()
        self.change_rules()

    @property
    def now_ms(self):
        return self.partition.now_ms

    def play(self, steps):
        weights = {
            self.start: 14,
            self.take: 30,
            self.report: 30,
            self.wait: 15,
            self.cancel: 3,
            self.pause: 3,
            self.send: 3,
            self.retry: 1,
            self.change_rules: 2,
            self.be_absent: 1,
            self.fail_over: 2,
        }
        for step in range(steps):
            if step == steps // 3 and self.is_old:
                self.rise()
            elif step == steps // 2 and self.rng.random() < 0.5:
                self.move()
            (action,) = self.rng.choices(list(weights), list(weights.values()))
            self.watched(action)
            self.model.note_time(self.now_ms)
            if step % 25 == 0:
                self.partition.audit()
        self.drain()
        self.partition.check_follower(self.rng)
        return self.model.met

    def watched(self, action):
        """A parked take is woken by the entry that brings it a run."""
        partition, body = self.partition, self.taking(self.rng.choice(WORKERS), 1)
        partition.replica.listen(listening=True)
        replica, is_parked = partition.replica, not partition.finds(body)
        replica.take_touched()
        action()
        if is_parked and replica is self.partition.replica and partition.finds(body):
            woken = {topic for topic, count in replica.take_touched().items() if count > 0}
            assert woken & set(partition.topics_of(body)), "nobody is woken"

    def some(self, is_wanted=lambda _: True):
        found = [run for run in self.model.runs.values() if is_wanted(run)]
        return [self.rng.choice(found)] if found else []

    # --- clients ---

    def start(self):
        rng = self.rng
        key = rng.choice("aaabbcd")
        for _ in range(rng.choice((1, 1, 1, 6)) if len(self.model.runs) < 40 else 0):
            number, delay_ms = next(self.numbers), rng.choice((0, 0, 0, 0, 250, 6000))
            labels = GPU if self.has_demands and rng.random() < 0.2 else ()
            version = 2 if self.has_demands and rng.random() < 0.2 else 1
            wishes = rng.choice((10, 10, 10, 20)), labels, version
            who = key, rng.choice("uvwxyz")
            run = Run(new_id(0, 0, number), number, *who, *wishes, self.now_ms + delay_ms)
            data = json.dumps({"key": run.key, "actor": run.actor}).encode()
            assert self.partition.ask(wire.RunStart(NS, run.id, b"f", data, delay_ms, *wishes))
            self.model.runs[run.id] = run

    def order(self, run, action):
        assert self.partition.ask(wire.RunControl(NS, run.id, action)).changed

    def cancel(self):
        for run in [run for _ in range(self.rng.choice((1, 1, 8))) for run in self.some()]:
            if self.model.runs.pop(run.id, None):
                self.order(run, RunControlAction.CANCEL)

    def pause(self):
        for run in self.some(lambda run: run.is_paused and self.rng.random() < 0.7) or self.some():
            self.order(run, RunControlAction.RESUME if run.is_paused else RunControlAction.PAUSE)
            self.model.pause(run, self.now_ms)

    def send(self):
        for run in self.some(lambda run: run.id in self.receiving):
            assert self.partition.ask(wire.RunSendSignal(NS, run.id, b"go", b"1"))
            self.receiving.remove(run.id)
            run.due_ms = self.now_ms

    def retry(self):
        if self.failed:
            run = self.failed.pop()
            self.order(run, RunControlAction.RETRY)
            run.has_slot = run.is_paused = False
            self.model.runs[run.id] = run
            self.model.end_task(run, self.now_ms, is_retry=True)

    def change_rules(self):
        rng, model = self.rng, self.model
        limits = {"throttle_ms": rng.choice(INTERVALS_MS), "concurrency": rng.choice(LIMITS)}
        if not model.is_judging:  # Below the level, a key alone does nothing.
            limits["throttle_ms"] = limits["throttle_ms"] or 700
        if model.rules.sticky_ms and not model.rules.actor_key:  # Its slots are given in advance.
            del limits["concurrency"]
        model.change_rules(self.now_ms, **limits)
        assert self.partition.ask(
            FunctionDefineWithRules(NS, 0, b"f", 0, SETTINGS, self.about, model.rules)
        )

    # --- workers ---

    def taking(self, worker, limit):
        served = (wire.ServedFunction(b"f", worker.version),)
        return wire.RunTaskPoll(NS, 0, served, worker.name, limit, worker.labels)

    def take(self, worker=None, limit=None, *, is_converting=False):
        worker = worker or self.rng.choice(WORKERS)
        body = self.taking(worker, limit or self.rng.choice((1, 1, 2, 30)))
        is_settled = self.partition.is_settled and not is_converting
        # As on a leader, a take that would find nothing makes no entry.
        found = self.partition.ask(body) if self.partition.finds(body) else None
        tasks = found.tasks if found else ()
        is_full = len(tasks) == body.limit
        self.model.judge_take(worker, tasks, self.now_ms, is_full=is_full, is_settled=is_settled)
        self.note_lost_leases()

    def tell(self, run, what, **fields):
        body = wire.RunTaskReport(NS, run.id, run.task.task, 1, b"w", what, **fields)
        assert self.partition.ask(body)

    def report(self):
        self.partition.settle()
        self.note_lost_leases()
        model, ms = self.model, self.rng.choice((1, 200, 3000))
        for run in self.some(lambda run: run.task):
            what = self.rng.choice(ENDINGS)
            if what in ("complete", "fail"):
                self.tell(run, NextRunAction[what.upper()])
                del model.runs[run.id]
                self.failed += [run] * (what == "fail")
            elif what == "again":
                self.tell(run, NextRunAction.AGAIN, amount=ms - 1)
                model.back_off(run, self.now_ms, ms - 1)
            elif what == "release":
                self.tell(run, NextRunAction.RELEASE)
                model.give_back(run, self.now_ms)
            elif what == "receive":
                self.tell(run, NextRunAction.WAIT, steps=(receive(b"go"),))
                self.receiving.add(run.id)
                model.end_task(run, NEVER, waits=True)
            else:
                step = sleep(ms)._replace(kind=StepKind[what.upper()], status=StepStatus.OPEN)
                self.tell(run, NextRunAction.WAIT, steps=(step,))
                model.end_task(run, self.now_ms + ms, is_retry=what == "try", waits=True)

    def state_of(self, run):
        return self.partition.look(wire.RunGet(NS, run)).summary.state

    def note_lost_leases(self):
        for run in [run for run in self.model.runs.values() if run.task]:
            if self.state_of(run.id) != RunState.HELD:
                self.model.end_task(run, self.now_ms, is_retry=True)
                self.model.met["lost lease"] += 1

    # --- time and leaders ---

    def wait(self, ms=None):
        self.partition.wait(ms or self.rng.choice((1, 30, 99, 100, 350)))
        self.note_lost_leases()

    def be_absent(self):
        self.wait(12_000)

    def fail_over(self):
        """The new leader has a snapshot or replays the log, and has another time."""
        rng, partition = self.rng, self.partition
        rng.choice((partition.crash, partition.copy, partition.restart))()
        if rng.random() < 0.3:
            partition.behind_ms = 5000
        else:
            partition.jump(rng.choice((150, 2000, 60_000)))
        self.note_lost_leases()

    def rise(self):
        """With a backlog, part of which the former throttle has made ready."""
        for _ in range(6):
            self.start()
        self.wait(2500)
        ready = {run for run in self.model.runs if self.state_of(run) == RunState.READY}
        self.partition.rise()
        self.model.rise(ready, self.now_ms)
        for _ in range(10):  # The limits hold while the backlog is converted.
            self.take(is_converting=True)
            self.wait(20)
        self.model.change_rules(self.now_ms, **self.later_rules)
        self.change_rules()

    def move(self):
        self.partition.settle()
        self.note_lost_leases()
        self.partition.check_follower(self.rng)
        self.partition = self.partition.imported()
        self.model.move(self.now_ms)
        self.model.met["import"] += 1

    def drain(self):
        """Every run comes to its end."""
        for run in [run for run in self.model.runs.values() if run.is_paused]:
            self.order(run, RunControlAction.RESUME)
            self.model.pause(run, self.now_ms)
        while self.receiving & self.model.runs.keys():
            self.send()
        for _ in range(2 * len(self.model.runs) + 2):
            self.take(WORKERS[0], 100)
            for run in [run for run in self.model.runs.values() if run.task]:
                self.tell(run, NextRunAction.COMPLETE)
                del self.model.runs[run.id]
            self.wait(5000)
        assert not self.model.runs
        self.partition.audit()


@pytest.mark.parametrize("seed", range(200))
@pytest.mark.nightly(after=4)
def test_the_promises_hold(seed):
    Play(seed).play(STEPS)


@pytest.mark.nightly
def test_the_plays_meet_every_case():
    met = sum((Play(seed).play(STEPS) for seed in range(4, 10)), Counter())
    assert all(met[case] >= 15 for case in ("paced", "held back", "turns", "lost lease")), met
    assert met["import"]


@pytest.mark.parametrize("interval_ms", [5, 1, 7, 10])
@pytest.mark.nightly(after=1)
def test_a_fast_throttle_nearly_reaches_its_rate_with_late_takes(interval_ms):
    """Its takes may come in groups, so only whole seconds are promised."""
    per_second = 1000 / interval_ms
    most = fullest_second(RunSchedulingRules(throttle_ms=interval_ms), b"", per_second)
    assert 0.85 * per_second <= most <= per_second


def throttled(*throttle):
    function = App(edition=2).function(name="f", throttle=throttle)(lambda: None)
    return function._rules, function._about


@pytest.mark.parametrize("per_second", [400, 999, 119])
@pytest.mark.nightly(after=1)
def test_a_rate_between_whole_milliseconds_is_not_rounded_away(per_second):
    most = fullest_second(*throttled(per_second, "1s"), per_second)
    assert 0.9 * per_second <= most <= per_second


def test_the_span_of_each_fast_rate_is_close_to_it_and_never_above():
    function = Function(bytes(8), SETTINGS, b"")
    for rate in range(100, 1001):
        function.rules, function.about = throttled(60 * rate, "1m")
        span_ms, most = lanes.span_for(function)
        assert 0.95 * rate <= 1000 * most / span_ms <= most * ceil(1000 / span_ms) <= rate
        theirs = {"preferred_mode": "pull", "throttle": {"limit": rate, "period_ms": 1000}}
        function.about = about_of(theirs)
        assert lanes.span_for(function) == (span_ms, most)


@pytest.mark.parametrize("interval_ms", range(1, 11))
def test_the_span_of_a_whole_interval_is_as_close(interval_ms):
    function, rate = Function(bytes(8), SETTINGS, b""), 1000 / interval_ms
    function.rules, function.about = throttled(1000, interval_ms)
    span_ms, most = lanes.span_for(function)
    assert 0.95 * rate <= 1000 * most / span_ms <= most * ceil(1000 / span_ms) <= rate


def fullest_second(rules, about, per_second):
    rng, partition, taken = Random(0), Partition(), []
    partition.ask(FunctionDefineWithRules(NS, 0, b"f", 0, SETTINGS, about, rules))
    numbers = range(round(1.3 * per_second))
    partition.write_all([wire.RunStart(NS, new_id(0, 0, each), b"f", b"") for each in numbers])
    while len(taken) < len(numbers):
        partition.jump(rng.randint(1, 4))
        found = partition.ask(wire.RunTaskPoll(NS, 0, (wire.ServedFunction(b"f"),), b"w", 100))
        taken += [partition.now_ms] * len(found.tasks if found else ())
    return max(bisect_left(taken, each + 1000) - at for at, each in enumerate(taken))


def _reversed_age(real):
    return lambda line, run: real(line, run)[:-8] + bytes(255 - byte for byte in run.number)


def _without_priority(real):
    return lambda context, queue: b"\x00" + real(context, queue)[1:]


def _without_delay(real):
    return lambda context, function, run, _delay_ms: real(context, function, run, 0)


def _without_limit(real):
    return lambda rules, lane, needs: real(rules._replace(concurrency=0), lane, needs)


def _with_own_count(real):
    """What a replica stores depends on more than its log."""
    calls = count()

    def turn(context, queue):
        context.last_id += next(calls) % 101 == 0
        return real(context, queue)

    return turn


ABLATIONS = {
    "rate": (lanes, "is_throttled", lambda _: lambda _rules, _needs: False),
    "no idling": (lanes, "span_of", lambda real: lambda gap_ms: real(2 * gap_ms)),
    "turns": (lanes, "_turn", lambda _: lambda _context, queue: queue.first),
    "order": (lanes, "line_key", _reversed_age),
    "priority": (lanes, "_turn", _without_priority),
    "limits": (lanes, "capacity", _without_limit),
    "not early": (starting, "_create", _without_delay),
    "nobody is woken": (lanes, "_topic_of", lambda _: lambda *_args: b"nobody"),
    "replicas": (lanes, "_turn", _with_own_count),
    "rows": (lanes, "_set_state", lambda _: lambda _function, run, it: setattr(run, "state", it)),
}
"""By the promise that must fail: a function of the state machine, and what replaces it."""


@pytest.mark.parametrize("promise", ABLATIONS)
@pytest.mark.nightly(after=3)
@pytest.mark.extended
@interpreted_only("it replaces functions of the server")
def test_each_promise_can_fail(promise, monkeypatch):
    module, name, replace = ABLATIONS[promise]
    monkeypatch.setattr(module, name, replace(getattr(module, name)))
    if promise != "rows":  # The audit shares the replaced code, and might speak first.
        monkeypatch.setattr(Partition, "audit", lambda _: None)
    for seed in range(12):
        try:
            Play(seed).play(STEPS)
        except AssertionError as error:
            if str(error).startswith(promise):
                return
    pytest.fail("no play has noticed")
