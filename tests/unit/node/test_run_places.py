"""Paused runs that free their place in a lane, and lanes that stay with their worker."""

import pytest

from bench.chaos.loads.run_audit import keys_of
from cluster.state.store import Table
from flo.wire.messages import run as wire
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.rules import checked
from flo.wire.run_terms import NextRunAction, RunControlAction, RunState
from tests.unit.node.export_kit import copy_of
from tests.unit.node.run_kit import NS, receive


def taken(runs, worker=b"w"):
    return runs.ask(runs.taking(limit=10)._replace(worker=worker)).tasks


def ids(tasks):
    return [task.run for task in tasks]


@pytest.mark.parametrize("releases", [False, True])
def test_a_pause_frees_the_place_only_if_the_function_says_so(runs, releases):
    runs.rule(concurrency=1, release_paused=releases)
    begun, second = runs.held(), runs.start()
    first = begun.run
    runs.report(begun), runs.order(first, RunControlAction.PAUSE)
    tasks = taken(runs)
    assert ids(tasks) == [second] * releases
    runs.order(first, RunControlAction.RESUME)
    for task in tasks:
        assert (runs.state(first), taken(runs)) == (RunState.DELAYED, ())
        runs.report(task, NextRunAction.COMPLETE)
    assert ids(taken(runs)) == [first]


@pytest.mark.parametrize("end", ["checkpoint", "wait", "again", "release", "silence"])
def test_a_held_run_keeps_its_place_until_its_task_ends(runs, end):
    runs.rule(concurrency=1, release_paused=True)
    task, second = runs.held(), runs.start()
    runs.order(task.run, RunControlAction.PAUSE)
    assert not taken(runs)
    {
        "checkpoint": lambda: runs.report(task, NextRunAction.GO_ON),
        "wait": lambda: runs.report(task, steps=(receive(b"m"),)),
        "again": lambda: runs.report(task, NextRunAction.AGAIN),
        "release": lambda: runs.ask(wire.RunTouch(NS, 1, b"w", (task[:2],), release=True)),
        "silence": lambda: (runs.advance(30), runs.advance(30)),
    }[end]()
    (other,) = taken(runs)
    assert other.run == second
    runs.order(task.run, RunControlAction.RESUME), runs.send(task.run, b"m", b""), runs.advance(2)
    assert not taken(runs)
    runs.audit()
    runs.report(other, NextRunAction.COMPLETE)
    assert ids(taken(runs)) == [task.run]


def test_a_resumed_sleeper_takes_a_free_place_at_once(runs):
    runs.rule(concurrency=1, release_paused=True)
    task = runs.held()
    runs.report(task, steps=(receive(b"m"),))
    runs.order(task.run, RunControlAction.PAUSE), runs.order(task.run, RunControlAction.RESUME)
    assert (runs.state(task.run), runs.state(runs.start())) == (RunState.WAITING, RunState.DELAYED)


def test_a_run_that_is_paused_before_its_turn_is_passed_over(runs):
    runs.rule(concurrency=1, release_paused=True)
    task, queued, delayed, last = runs.held(), runs.start(), runs.start(delay_ms=500), runs.start()
    (
        runs.order(queued, RunControlAction.PAUSE),
        runs.order(delayed, RunControlAction.PAUSE),
        runs.advance(1),
    )
    runs.report(task, NextRunAction.COMPLETE)
    assert ids(taken(runs)) == [last]
    runs.order(queued, RunControlAction.CANCEL)


async def test_an_import_keeps_the_rules_and_the_limit(runs):
    rules = RunSchedulingRules(concurrency=1, release_paused=True, sticky_ms=5000)
    runs.rule(**rules._asdict())
    paused, resumed = runs.start(), runs.start()
    runs.order(paused, RunControlAction.PAUSE)
    runs.report(runs.take()[0], NextRunAction.GO_ON)
    inside = runs.start()
    runs.order(resumed, RunControlAction.PAUSE), runs.advance(30), runs.advance(30)
    assert ids(taken(runs)) == [inside]
    runs.order(resumed, RunControlAction.RESUME)
    other = await copy_of(runs)
    other.advance(1)
    assert other.ask(wire.FunctionList(NS, 1)).functions[0].rules == rules
    assert ids(taken(other)) == [inside]
    other.order(inside, RunControlAction.CANCEL), other.order(paused, RunControlAction.RESUME)
    assert ids(taken(other)) == [resumed]
    other.audit()


@pytest.fixture
def sticky(runs):
    """The worker `w` has had the lane of the key 1."""
    runs.rule(concurrency=1, key=b"k", sticky_ms=5000)
    runs.start(data=b'{"k":1}')
    runs.report(taken(runs)[0], NextRunAction.COMPLETE)
    return runs


def test_a_lane_stays_with_its_worker(sticky):
    first, second = sticky.start(data=b'{"k":1}'), sticky.start(data=b'{"k":1}')
    free = sticky.start(data=b'{"k":2}')
    assert ids(taken(sticky, b"v")) == [free]
    for run, then in (
        (first, NextRunAction.WAIT),
        (first, NextRunAction.COMPLETE),
        (second, NextRunAction.COMPLETE),
    ):
        assert not taken(sticky, b"v")
        sticky.audit()
        (task,) = taken(sticky)
        assert task.run == run
        sticky.report(task, then)


def test_another_worker_takes_over_after_the_wait(sticky):
    first, second = sticky.start(data=b'{"k":1}'), sticky.start(data=b'{"k":1}')
    sticky.advance(4)
    assert not taken(sticky, b"v")
    sticky.advance(1)
    (task,) = taken(sticky, b"v")
    assert task.run == first
    sticky.report(task, NextRunAction.COMPLETE)
    assert (taken(sticky), ids(taken(sticky, b"v"))) == ((), [second])


def test_nobody_waits_for_a_worker_that_has_lost_its_lease(sticky):
    run = sticky.start(data=b'{"k":1}')
    taken(sticky), sticky.advance(30), sticky.advance(30)
    assert ids(taken(sticky, b"v")) == [run]


def test_a_run_wakes_its_worker_behind_others_that_wait(sticky):
    bodies = [sticky.taking(wait_ms=60_000)._replace(worker=each) for each in (b"u", b"v", b"w")]
    calls = [sticky.cluster.start(checked(body, 1 << 20)) for body in bodies]
    sticky.cluster.settle()
    run = sticky.start(data=b'{"k":1}')
    assert [len(call.given) for call in calls] == [0, 0, 1]
    sticky.report(calls[2].answer.tasks[0], NextRunAction.WAIT)
    sticky.advance(5)
    assert ids(calls[0].answer.tasks) == [run]


def test_an_idle_lane_forgets_its_worker(sticky):
    assert sticky.partition(1).read_applied(lambda txn: keys_of(txn, Table.LANES))
    sticky.advance(3600)
    assert not sticky.partition(1).read_applied(lambda txn: keys_of(txn, Table.LANES))
