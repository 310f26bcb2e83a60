"""What a take decides from level 20 on: the throttle, the turns of keys, places and actors."""

from random import Random

import pytest

from bench.chaos.loads.run_audit import audit, keys_of
from cluster.levels import FLOW_CONTROL, encode_level
from cluster.primitives.runs import lane_reviews, turns
from cluster.state.store import Table
from cluster.storage.records import LEVEL_KIND
from flo.wire.limits import TTL_MS_MAX
from flo.wire.messages import run as wire
from flo.wire.messages.engine import EngineTaskPoll
from flo.wire.messages.engine_terms import ENGINE
from flo.wire.messages.run_cache import CACHE_NAME_BYTES, CACHED
from flo.wire.rules import checked
from flo.wire.run_terms import (
    BLOCKED,
    NextRunAction,
    RunControlAction,
    RunState,
    StepKind,
    StepStatus,
)
from flo.wire.status import Reason
from tests.support.builds import interpreted_only
from tests.unit.node import small_cluster
from tests.unit.node.export_kit import copy_of
from tests.unit.node.run_kit import NS, Runs, receive, sleep


def of(key, actor=0):
    return b'{"k": %d, "a": %d}' % (key, actor)


def taken(runs, limit=100, **fields):
    return [task.run for task in runs.take(limit=limit, **fields)]


def give_back(runs, task):
    runs.ask(wire.RunTouch(NS, 1, b"w", (task[:2],), release=True))


def test_a_throttle_counts_takes_and_nothing_else(runs):
    runs.rule(throttle_ms=1000)
    started = [runs.start() for _ in range(6)]
    runs.advance(12)
    assert [runs.state(run) for run in started[:2]] == [RunState.READY, RunState.DELAYED]
    assert taken(runs) == started[:1]
    for run in started[1:4]:
        runs.order(run, RunControlAction.CANCEL)
    urgent = runs.start(priority=255)
    for run in (urgent, *started[4:]):
        runs.advance(0.9)
        assert taken(runs) == []
        runs.advance(0.1)
        assert taken(runs) == [run]


def test_a_changed_rate_applies_to_the_backlog(runs):
    runs.rule()
    started = [runs.start() for _ in range(5)]
    runs.rule(throttle_ms=60_000)
    assert taken(runs) == started[:1]
    runs.advance(2), runs.rule(throttle_ms=1000)
    assert taken(runs) == started[1:2]
    runs.rule(throttle_ms=5000), runs.advance(4)
    assert taken(runs) == []
    runs.rule()
    assert taken(runs) == started[2:]


def test_a_run_that_is_given_back_passes_the_throttle_again(runs):
    runs.rule(throttle_ms=1000, concurrency=1)
    task, _ = runs.held(), runs.start()
    give_back(runs, task)
    assert (taken(runs), runs.state(task.run)) == ([], RunState.DELAYED)
    runs.advance(1)
    assert taken(runs) == [task.run]


@pytest.mark.parametrize("counts", [False, True])
@pytest.mark.parametrize("retry", ["task", "step", "order"])
def test_retries_count_if_the_function_says_so(runs, counts, retry):
    runs.rule(throttle_ms=1000, throttle_retries=counts)
    task = runs.held()
    if retry == "task":
        runs.report(task, NextRunAction.AGAIN, amount=0)
    elif retry == "step":
        runs.report(task, steps=(wire.NewStep(b"", b"s", StepKind.TRY, StepStatus.OPEN, ms=10),))
    else:
        runs.report(task, NextRunAction.FAIL), runs.order(task.run, RunControlAction.RETRY)
    runs.advance(0.5)
    assert taken(runs) == [task.run] * (not counts)
    runs.advance(0.5)
    assert taken(runs) == [task.run] * counts


@pytest.mark.parametrize("rule", [{"throttle_ms": 1000}, {"concurrency": 1}])
def test_a_run_that_cannot_be_taken_holds_up_no_other(runs, rule):
    runs.rule(**rule)
    labelled, paused, plain = runs.start(labels=(b"gpu",)), runs.start(), runs.start()
    runs.order(paused, RunControlAction.PAUSE)
    (task,) = runs.take(limit=100)
    assert (task.run, taken(runs, labels=(b"gpu",))) == (plain, [])
    runs.order(paused, RunControlAction.RESUME)
    runs.report(task, NextRunAction.COMPLETE), runs.advance(1)
    assert taken(runs, labels=(b"gpu",)) == [labelled]


@pytest.mark.parametrize("limit", [1, 100])
@pytest.mark.parametrize("rule", [{}, {"concurrency": 50}])
def test_keys_take_turns_and_keep_their_order(runs, rule, limit):
    runs.rule(key=b"k", **rule)
    big = [runs.start(data=of(1), version=n // 3) for n in range(6)]
    other, small = [runs.start(data=of(2)) for _ in range(3)], runs.start(data=of(3))
    urgent = runs.start(data=of(2), priority=20)
    runs.order(big[0], RunControlAction.CANCEL), runs.order(big[1], RunControlAction.CANCEL)
    assert runs.state(big[5]) == RunState.READY
    order = [run for _ in range(9 // limit + 1) for run in taken(runs, limit)]
    assert order == [urgent, big[2], other[0], small, big[3], other[1], big[4], other[2], big[5]]


def test_a_function_with_a_key_and_one_without_share_a_worker(runs):
    runs.rule(key=b"k"), runs.define(b"g")
    for name in (b"g", b"f", b"f", b"g"):
        runs.start(name, data=of(1)), runs.start(name, data=of(1))
    both = runs.taking()._replace(functions=(wire.ServedFunction(b"f"), wire.ServedFunction(b"g")))
    assert [runs.ask(both).tasks[0].function for _ in range(8)] == [b"g", b"f"] * 4


def test_the_engine_takes_in_turns_too(runs):
    runs.rule(b"e", engine=True, key=b"k", concurrency=2)
    started = [runs.start(b"e", data=of(key)) for key in (1, 1, 1, 2)]
    tasks = runs.ask(EngineTaskPoll(ENGINE, 1, b"w", 10)).tasks
    assert [each.task.run for each in tasks] == [started[0], started[3], started[1]]


def test_a_waiting_run_frees_its_place_and_gets_the_next_one(runs):
    runs.rule(concurrency=1)
    early = runs.start(delay_ms=500)
    waiting, second = runs.held(), runs.start()
    runs.report(waiting, steps=(receive(b"m"),))
    assert taken(runs) == []
    runs.rule(concurrency=1, release_waiting=True)
    (task,) = runs.take(limit=100)
    runs.advance(1), runs.send(waiting.run, b"m", b"")
    assert (task.run, taken(runs), runs.state(waiting.run)) == (second, [], RunState.DELAYED)
    runs.report(task, steps=(sleep(9000),))
    (task,) = runs.take(limit=100)
    runs.report(task, NextRunAction.COMPLETE)
    assert (task.run, taken(runs)) == (waiting.run, [early])


def test_a_run_needs_its_actor_and_a_place(runs):
    runs.rule(key=b"k", concurrency=2, actor_key=b"a", sticky_ms=5000)
    one, same, two, three = [runs.start(data=of(1, actor)) for actor in (1, 1, 2, 3)]
    elsewhere = runs.start(data=of(2, 2))
    first, second = runs.take(limit=100)
    assert (first.run, second.run) == (one, two)
    runs.report(first, NextRunAction.COMPLETE), runs.report(second, NextRunAction.COMPLETE)
    stranger = runs.taking(limit=100)._replace(worker=b"v")
    assert [task.run for task in runs.ask(stranger).tasks] == [three]
    assert sorted(taken(runs)) == sorted([same, elsewhere])


@interpreted_only("it replaces constants of the server")
def test_no_limit_waits_for_the_review_of_new_rules(runs, monkeypatch):
    monkeypatch.setattr(lane_reviews, "ROWS_PER_STEP", 1)
    monkeypatch.setattr(turns, "CORRECTIONS_MAX", 2)
    runs.rule(key=b"k", concurrency=5)
    for key in [*range(8)] * 2:
        runs.start(data=of(key))
    assert len(taken(runs, 8)) == 8
    runs.rule(key=b"k", concurrency=1)
    assert taken(runs) == []
    assert any(len(key) == 8 for key in runs.partition(1).read_applied(lanes_of))


def lanes_of(txn):
    return keys_of(txn, Table.LANES)


async def test_an_import_keeps_order_throttle_and_places(runs):
    runs.rule(throttle_ms=1000, concurrency=2, release_waiting=True, actor_key=b"a")
    delayed = runs.start(data=of(0, 9), delay_ms=60_000)
    started = [runs.start(data=of(0, actor)) for actor in (1, 2, 2, 3)]
    runs.report(runs.take()[0], steps=(receive(b"m"),))
    other = await copy_of(runs)
    for expected in ([started[1]], [started[3]], []):
        assert taken(other) == expected
        other.advance(1)
    assert other.state(delayed) == RunState.DELAYED
    other.audit()


def any_rules(rng):
    return {
        "key": rng.choice((b"", b"k", b"k", b"a")),
        "concurrency": rng.choice((0, 1, 2)),
        "throttle_ms": rng.choice((0, 0, 300, 2000)),
        "debounce_ms": rng.choice((0, 0, 0, 300)),
        "sticky_ms": rng.choice((0, 0, 600)),
        "release_paused": rng.random() < 0.5,
    }


def later_rules(rng):
    return {
        "actor_key": rng.choice((b"", b"", b"a")),
        "throttle_retries": rng.random() < 0.5,
        "release_waiting": rng.random() < 0.5,
    }


def stir(runs, rng, started, held):
    """One random request."""
    what = rng.randrange(10)
    if what < 3:
        fields = {"priority": rng.choice((9, 9, 20)), "labels": rng.choice(((), (), (b"x",)))}
        data = of(rng.randrange(2), rng.randrange(3))
        started.append(runs.start(data=data, delay_ms=rng.choice((0, 0, 500)), **fields))
    elif what < 5:
        held += runs.take(limit=2, labels=rng.choice(((), (b"x",))))
    elif what < 8 and held:
        then, fields = rng.choice(_REPORTS)
        runs.report(held.pop(rng.randrange(len(held))), then, **fields)
    elif what == 8 and started:
        runs.order(rng.choice(started), rng.choice(_ORDERS))
    else:
        runs.advance(0.4)


_ORDERS = [RunControlAction[name] for name in ("CANCEL", "RETRY", "PAUSE", "RESUME", "RESUME")]
_REPORTS = (
    (NextRunAction.COMPLETE, {}),
    (NextRunAction.FAIL, {}),
    (NextRunAction.AGAIN, {"amount": 0}),
    (NextRunAction.AGAIN, {"amount": 300}),
    (NextRunAction.WAIT, {"steps": (sleep(300),)}),
    (
        NextRunAction.WAIT,
        {"steps": (sleep(300),), "outcome": CACHED, "output": bytes(CACHE_NAME_BYTES)},
    ),
    (NextRunAction.RELEASE, {}),
    (NextRunAction.RELEASE, {"amount": 300, "outcome": BLOCKED}),
    (NextRunAction.CONTINUE, {"output": of(1, 1)}),
)


def drain(runs, started):
    for run in started:
        runs.order(run, RunControlAction.RESUME)
    for _ in range(4 * len(started)):
        if all(run.has_ended for run in runs.audit()):
            return
        runs.advance(3)
        for task in runs.take(limit=100, labels=(b"x",)):
            runs.report(task, NextRunAction.COMPLETE)
    pytest.fail("runs are left")


@interpreted_only("it replaces constants of the server")
@pytest.mark.parametrize("seed", range(6))
@pytest.mark.extended(after=1)
def test_the_rows_agree_and_every_run_ends_however_the_rules_change(runs, monkeypatch, seed):
    rng, started, held = Random(seed), [], []
    monkeypatch.setattr(lane_reviews, "ROWS_PER_STEP", rng.choice((1, 256)))
    settings = wire.FunctionRunSettings(lease_ms=3000, keep_ms=0)
    for turn in range(6):
        about = b'{"release_backoff": %d}' % (turn % 2)
        runs.rule(settings=settings, about=about, **any_rules(rng), **later_rules(rng))
        for _ in range(40):
            stir(runs, rng, started, held)
            runs.partition(1).read_applied(audit)
    drain(runs, started)


def before_the_level(monkeypatch):
    monkeypatch.setattr(small_cluster, "NEWEST", FLOW_CONTROL - 1)
    return Runs()


def raise_level(runs):
    for number in range(4):
        runs.partition(number).group.propose(encode_level(FLOW_CONTROL, ""), LEVEL_KIND)
    runs.cluster.tick()


def test_below_the_level_a_throttle_gives_out_times_and_later_rules_are_refused(monkeypatch):
    runs = before_the_level(monkeypatch)
    assert runs.rule(release_waiting=True).reason is Reason.UNKNOWN_OP
    runs.rule(throttle_ms=TTL_MS_MAX)
    for _ in range(5):
        runs.start()
    assert [run.due_ms and run.due_ms - run.created_ms for run in runs.audit()] == [
        *(0, *[TTL_MS_MAX] * 4)
    ]


@interpreted_only("it replaces a constant of the server")
async def test_the_rise_converts_a_backlog_and_keeps_each_delay(monkeypatch):
    monkeypatch.setattr(lane_reviews, "ROWS_PER_STEP", 4)
    source = before_the_level(monkeypatch)
    source.rule(throttle_ms=1000)
    imported = source.start(slot=5, delay_ms=90_000)
    runs = await copy_of(source)
    delayed = runs.start(delay_ms=80_000)
    started = [runs.start() for _ in range(20)]
    for run in started[5:-2]:
        runs.order(run, RunControlAction.CANCEL)
    runs.advance(4.5)
    raise_level(runs)
    converted = set()
    for _ in range(8):
        converted.add(sum(bool(run.queue) for run in runs.audit()))
        runs.advance(0.03)
    assert len(converted) > 2, "it takes several steps"
    for run in (*started[:5], *started[-2:]):
        runs.advance(0 if run == started[0] else 1)
        (task,) = runs.take(limit=100)
        assert task.run == run
        runs.report(task, NextRunAction.COMPLETE)
    runs.advance(60)
    assert taken(runs) == []
    for run in (delayed, imported):
        runs.advance(10)
        assert taken(runs) == [run]
    runs.audit()


@interpreted_only("it replaces constants of the server")
@pytest.mark.parametrize("seed", range(6))
@pytest.mark.extended(after=1)
def test_the_rows_agree_while_the_level_rises(monkeypatch, seed):
    runs, rng, started, held = before_the_level(monkeypatch), Random(seed), [], []
    monkeypatch.setattr(lane_reviews, "ROWS_PER_STEP", 1)
    runs.rule(settings=wire.FunctionRunSettings(lease_ms=3000, keep_ms=0), **any_rules(rng))
    for step in range(140):
        if step == 80:
            raise_level(runs)
        stir(runs, rng, started, held)
        runs.partition(1).read_applied(audit)
    drain(runs, started)


def test_a_parked_take_is_in_the_entry_that_opens_the_lane(runs):
    runs.rule(throttle_ms=15)
    _, second = runs.held(), runs.start()
    call = runs.cluster.start(checked(runs.taking(wait_ms=60_000), 1 << 20))
    runs.cluster.settle()
    before, alarms = runs.partition(1).group.applied_index, runs.cluster.nodes[2].alarms
    runs.cluster.clock.advance(0.016)
    for _, ring in alarms[:]:
        ring()
    runs.cluster.settle()
    assert [task.run for task in call.answer.tasks] == [second]
    assert runs.partition(1).group.applied_index == before + 1


@pytest.mark.parametrize("gap_ms", [5, 7, 9])
def test_short_gaps_share_a_span_and_keep_the_rate(runs, gap_ms):
    runs.rule(throttle_ms=gap_ms)
    times = []
    for now_ms in range(0, 300, 4):
        runs.start(), runs.start()
        times += [now_ms] * len(taken(runs))
        runs.cluster.clock.advance(0.004)
    fullest = max(sum(first <= at < first + 200 for at in times) for first in times)
    assert 0.85 * 200 / gap_ms <= fullest <= 200 / gap_ms
