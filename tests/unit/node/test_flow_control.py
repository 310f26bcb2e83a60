"""Concurrency, debounce and throttle."""

from random import Random

import pytest

from cluster.primitives.runs.record import INSIDE
from flo.wire.messages import run as wire
from flo.wire.run_terms import NextRunAction, RunControlAction, RunState
from tests.unit.node.run_kit import NS, sleep


def of(user):
    return b'{"who": {"id": %b}}' % user


def taken(runs):
    return [task.run for task in runs.take(limit=100)]


def test_each_value_has_its_own_limit_and_a_sleeping_run_keeps_its_place(runs):
    runs.rule(key=b"who.id", concurrency=1)
    first, other, second = [runs.start(data=of(who)) for who in (b'"a"', b"7", rb'"\u0061"')]
    tasks = runs.take(limit=100)
    urgent = runs.start(data=of(b'"a"'), priority=20)
    assert [task.run for task in tasks] == [first, other]
    runs.report(tasks[0], steps=(sleep(9000),))
    assert taken(runs) == []
    runs.order(first, RunControlAction.CANCEL)
    assert taken(runs) == [urgent]
    runs.order(urgent, RunControlAction.CANCEL)
    assert taken(runs) == [second]


@pytest.mark.parametrize("limit", [3, 0])
def test_a_raised_limit_lets_runs_in(runs, limit):
    runs.rule(concurrency=1)
    started = [runs.start() for _ in range(4)]
    runs.rule(concurrency=limit)
    assert taken(runs) == started[: limit or 4]


def test_a_retried_run_queues_again(runs):
    runs.rule(concurrency=1)
    failed, waiting = runs.held(), runs.start()
    runs.report(failed, NextRunAction.FAIL)
    assert taken(runs) == [waiting]
    runs.order(failed.run, RunControlAction.RETRY)
    assert taken(runs) == []
    runs.order(waiting, RunControlAction.CANCEL)
    assert taken(runs) == [failed.run]


def test_the_last_run_of_a_burst_remains(runs):
    runs.rule(key=b"who.id", debounce_ms=2000)
    early, other = runs.start(data=of(b"1")), runs.start(data=of(b"2"))
    runs.advance(1.5)
    late = runs.start(data=of(b"1"))
    assert runs.state(early) == RunState.CANCELLED
    runs.advance(1)
    assert taken(runs) == [other]
    runs.advance(1)
    assert taken(runs) == [late]


def test_an_endless_burst_still_has_runs(runs):
    runs.rule(debounce_ms=2000, debounce_max_ms=3000)
    for _ in range(3):
        last = runs.start()
        assert taken(runs) == []
        runs.advance(1)
    assert taken(runs) == [last]


def test_a_throttle_spaces_runs_and_drops_none(runs):
    runs.rule(throttle_ms=1000)
    for run in [runs.start() for _ in range(3)]:
        (task,) = runs.take(limit=100)
        assert task.run == run
        runs.report(task, NextRunAction.COMPLETE)
        runs.advance(1)


@pytest.mark.parametrize("seed", range(8))
@pytest.mark.extended(after=1)
def test_the_limit_holds_and_every_run_ends_whatever_happens(runs, seed):
    rng, started = Random(seed), []
    timing = {"debounce_ms": rng.choice((0, 700)), "throttle_ms": rng.choice((0, 300))}
    settings = wire.FunctionRunSettings(lease_ms=5000, run_ms=rng.choice((0, 4000)))
    runs.rule(settings=settings, key=b"who.id", concurrency=2, **timing)
    for _ in range(80):
        what = rng.randrange(6)
        if what < 3:
            started.append(runs.start(data=of(b"%d" % what), delay_ms=rng.choice((0, 0, 500))))
        elif what == 3:
            for task in runs.take(limit=2):
                runs.report(
                    task,
                    rng.choice((NextRunAction.COMPLETE, NextRunAction.FAIL, NextRunAction.AGAIN)),
                )
        elif what == 4 and started:
            order = rng.choice(
                (
                    RunControlAction.CANCEL,
                    RunControlAction.RETRY,
                    RunControlAction.PAUSE,
                    RunControlAction.RESUME,
                )
            )
            runs.ask(wire.RunControl(NS, rng.choice(started), order))
        else:
            runs.advance(0.4)
        going = [run.lane for run in runs.audit() if run.attempt and run.gate == INSIDE]
        assert all(going.count(lane) <= 2 for lane in going)
    for run in started:
        runs.order(run, RunControlAction.RESUME)
    for _ in range(len(started)):
        runs.advance(5)
        for task in runs.take(limit=100):
            runs.report(task, NextRunAction.COMPLETE)
    assert all(run.has_ended for run in runs.audit())
