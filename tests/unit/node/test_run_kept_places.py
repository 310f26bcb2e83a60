"""Level 20: the code of a stopped run keeps its concurrency slot."""

from cluster import levels
from flo.wire.messages import run as wire
from flo.wire.messages.engine import FunctionDefineWithRules
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.run_terms import FunctionDefineMode, RunControlAction, RunState
from tests.unit.node import small_cluster
from tests.unit.node.run_kit import NS, Runs

LEASE_S = 8


def define(runs, about=b'{"keeps_place": 1}', concurrency=1, **settings):
    settings = wire.FunctionRunSettings(lease_ms=LEASE_S * 1000, **settings)
    rules = RunSchedulingRules(concurrency=concurrency)
    runs.ask(FunctionDefineWithRules(NS, 1, b"f", 0, settings, about, rules))


def cancelled(runs):
    task = runs.held()
    runs.order(task.run, RunControlAction.CANCEL)
    assert runs.state(task.run) == RunState.CANCELLED
    return task


def touch(runs, task, namespace=NS, **fields):
    leases = (wire.Lease(task.run, task.task),)
    assert runs.ask(wire.RunTouch(namespace, 1, b"w", leases, **fields)).reasons != (0,)
    runs.audit()


def test_the_next_run_begins_when_the_worker_has_ended_the_code(runs):
    define(runs)
    task, second = cancelled(runs), runs.start()
    for _ in range(4):
        runs.advance(LEASE_S * 0.8)
        touch(runs, task)
    touch(runs, task, b"other", release=True)
    touch(runs, task._replace(task=task.task + 1), release=True)
    assert not runs.take()
    touch(runs, task, release=True)
    touch(runs, task, release=True)
    assert [each.run for each in runs.take()] == [second]


def test_the_slot_of_a_silent_worker_is_freed_in_two_steps(runs):
    define(runs)
    cancelled(runs)
    runs.start()
    runs.advance(10 * LEASE_S)
    assert not runs.take()
    runs.advance(LEASE_S / 2)
    assert runs.take()
    runs.audit()


def test_a_retry_waits_for_the_code_of_its_own_run(runs):
    define(runs)
    task = cancelled(runs)
    runs.order(task.run, RunControlAction.RETRY)
    assert not runs.take()
    touch(runs, task, release=True)
    assert runs.take()[0].run == task.run


def test_stopped_code_takes_only_one_slot(runs):
    define(runs, concurrency=2)
    cancelled(runs)
    runs.start(), runs.start()
    assert len(runs.take(limit=2)) == 1


def test_code_keeps_its_slot_past_the_deadline(runs):
    define(runs, run_ms=1000)
    task = runs.held()
    runs.advance(1.5)
    runs.advance(LEASE_S / 2)
    assert runs.state(task.run) == RunState.TIMED_OUT
    runs.start()
    assert not runs.take()
    touch(runs, task, release=True)
    assert runs.take()


def test_a_slot_outlasts_its_run_and_its_function(runs):
    define(runs)
    task = cancelled(runs)
    runs.order(task.run, RunControlAction.DELETE)
    runs.ask(wire.FunctionDefine(NS, 1, b"f", FunctionDefineMode.DELETE))
    touch(runs, task)
    touch(runs, task, release=True)


def test_a_run_without_a_task_frees_its_slot_at_once(runs):
    define(runs)
    runs.order(runs.start(), RunControlAction.CANCEL)
    assert runs.held()


def test_other_functions_free_the_slot_at_once(runs):
    define(runs, about=b"{}")
    cancelled(runs)
    assert runs.held()


def test_below_its_level_the_slot_is_freed_at_once(monkeypatch):
    monkeypatch.setattr(small_cluster, "NEWEST", levels.KEPT_PLACES - 1)
    runs = Runs()
    define(runs)
    cancelled(runs)
    assert runs.held()
