"""Level 20: a task that its engine loses on the way to an endpoint costs no attempt."""

import pytest

from cluster.levels import PUSH_ARRIVALS, encode_level
from cluster.primitives.runs import pushed
from flo.functions._store.leases import lease_of
from flo.functions._store.push import WORKER
from flo.wire.messages import run as wire
from flo.wire.run_terms import TASK_OVER, NextRunAction, RunState
from tests.unit.node import small_cluster
from tests.unit.node.run_kit import NS, Runs

ENGINE = b"engine-1/push-7"


def start(runs, about=b'{"endpoint": true}', **settings):
    one_attempt = wire.FunctionRunSettings(attempts=1, lease_ms=40_000, **settings)
    runs.ask(wire.FunctionDefine(NS, 1, b"f", 0, one_attempt, about))
    return runs.start()


def take(runs, worker=ENGINE):
    (task,) = runs.ask(runs.taking()._replace(worker=worker)).tasks
    return task


def renew(runs, task, worker):
    runs.ask(wire.RunTouch(NS, 1, worker, (lease_of(task),)))


def lose_lease(runs):
    runs.advance(30)
    runs.advance(10)


@pytest.mark.parametrize("task_ms", [0, 5000])
def test_a_lost_engine_costs_no_attempt_but_a_run_that_crashes_it_ends(runs, task_ms):
    run = start(runs, task_ms=task_ms)
    for _ in range(pushed.EXCUSES_MAX + 1):
        task = take(runs)
        assert (task.attempt, task.failures) == (1, 0)
        lose_lease(runs)
    assert runs.state(run) == RunState.TIMED_OUT
    runs.audit()


def test_a_task_that_has_arrived_is_an_attempt(runs):
    run = start(runs)
    renew(runs, take(runs), WORKER)
    lose_lease(runs)
    assert runs.state(run) == RunState.TIMED_OUT


def test_the_engine_reports_an_endpoint_that_fails_after_the_arrival(runs):
    run = start(runs)
    renew(runs, take(runs), WORKER)
    runs.ask(wire.RunTaskReport(NS, run, 0, 1, ENGINE, NextRunAction.AGAIN, b"500"))
    assert runs.state(run) == RunState.FAILED


def test_an_endpoint_that_does_not_answer_a_living_engine_times_out(runs):
    run = start(runs, task_ms=1000)
    task = take(runs)
    runs.advance(1)
    renew(runs, task, ENGINE)
    runs.advance(1)
    runs.advance(10)
    assert (runs.state(run), runs.get(run).error) == (RunState.TIMED_OUT, TASK_OVER)


@pytest.mark.parametrize(("about", "worker"), [(b"{}", ENGINE), (b'{"endpoint": true}', b"w")])
def test_other_workers_have_no_excuse(runs, about, worker):
    run = start(runs, about)
    take(runs, worker)
    lose_lease(runs)
    assert runs.state(run) == RunState.TIMED_OUT


def test_below_the_level_it_is_an_attempt(monkeypatch):
    earlier = encode_level(PUSH_ARRIVALS - 1, "")
    monkeypatch.setattr(small_cluster, "encode_level", lambda *_: earlier)
    runs = Runs()
    run = start(runs)
    take(runs)
    lose_lease(runs)
    assert runs.state(run) == RunState.TIMED_OUT
