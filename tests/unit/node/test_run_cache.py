"""Runs that a worker keeps in its cache: who gets them, and what their tasks carry."""

import pytest

from cluster.levels import CACHED_RUNS
from cluster.primitives.runs import caching
from flo.wire.messages import run as wire
from flo.wire.messages.run_cache import CACHE_MARK, CACHED, encode_suspension
from flo.wire.messages.run_sagas import COMPENSATES
from flo.wire.rules import checked
from flo.wire.run_terms import NextRunAction, RunControlAction
from tests.support.builds import interpreted_only
from tests.unit.node.run_kit import NS, done, receive

OWN, OTHER = b"a" * 16, b"b" * 16


def taken(runs, cache=OWN):
    """All caches belong to processes of one worker."""
    return runs.take(labels=(CACHE_MARK + cache,) if cache else ())


def suspended(runs, what=NextRunAction.WAIT, **fields):
    task, steps = runs.held(), (done(b"step", b"1"), receive(b"late"), receive(b"m"))
    output = encode_suspension(OWN, (1, 2))
    runs.report(task, what, steps=steps, output=output, outcome=CACHED, **fields)
    return task


def test_the_cache_gets_its_run_with_only_the_new_ends(runs):
    first = suspended(runs)
    runs.send(first.run, b"m", b"hello")
    assert (taken(runs, OTHER), taken(runs, b"")) == ((), ())
    runs.audit()
    (task,) = taken(runs)
    assert (task.steps, task.step_count, task.resumption[:3]) == ((), 3, (first.task, True, (2,)))
    assert [step.output for step in task.resumption.steps] == [b"hello"]

    runs.ask(wire.RunTouch(NS, 1, b"w", (task[:2],), release=True))
    (again,) = taken(runs)
    assert again.resumption == task.resumption
    runs.report(again, NextRunAction.RELEASE)
    assert taken(runs)[0].resumption is None


def test_a_release_can_leave_the_run_in_its_cache(runs):
    first = suspended(runs, NextRunAction.RELEASE)
    assert not taken(runs, OTHER)
    (task,) = taken(runs)
    assert (task.attempt, task.resumption.task) == (1, first.task)


def test_another_process_replays_the_run_after_a_second(runs):
    first = suspended(runs)
    runs.send(first.run, b"m", b"")
    runs.advance(1)
    (task,) = taken(runs, OTHER)
    assert (len(task.steps), task.resumption) == (3, None)
    runs.ask(wire.RunTouch(NS, 1, b"w", (task[:2],), release=True))
    assert taken(runs)[0].resumption is None


@pytest.mark.parametrize(
    "orders",
    [
        [(RunControlAction.PATCH, 0, b"2")],
        [(RunControlAction.EDIT, 0, b"{}\n2")],
        [(RunControlAction.CANCEL,), (RunControlAction.RETRY,)],
        [(RunControlAction.PAUSE,), (RunControlAction.RESUME,)],
    ],
)
def test_an_order_ends_the_claim_of_the_cache(runs, orders):
    first = suspended(runs)
    runs.send(first.run, b"m", b"")
    for order in orders:
        assert runs.order(first.run, *order).changed
        runs.audit()
    (task,) = taken(runs)
    assert (len(task.steps), task.resumption) == (3, None)


def test_the_rollback_at_a_deadline_is_replayed(runs):
    runs.define(run_ms=5000)
    suspended(runs, memo=COMPENSATES)
    runs.advance(5)
    (task,) = taken(runs, OTHER)
    assert (len(task.steps), task.resumption) == (4, None)


def test_large_ends_stay_out_of_the_take(runs):
    first = suspended(runs)
    runs.send(first.run, b"m", bytes(300_000))
    assert taken(runs)[0].resumption == (first.task, False, (), ())


def test_a_run_wakes_its_cache_behind_other_takes(runs):
    first = suspended(runs)
    bodies = [runs.taking(labels=(CACHE_MARK + it,), wait_ms=60_000) for it in (OTHER, OWN)]
    calls = [runs.cluster.start(checked(body, 1 << 20)) for body in bodies]
    runs.cluster.settle()
    runs.send(first.run, b"m", b"")
    runs.cluster.settle()
    assert calls[1].answer.tasks[0].resumption.task == first.task


@interpreted_only("it patches the server")
def test_a_lower_level_ignores_the_cache(runs, monkeypatch):
    monkeypatch.setattr(caching, "CACHED_RUNS", CACHED_RUNS + 1000)
    first = suspended(runs)
    runs.send(first.run, b"m", b"")
    (task,) = taken(runs, OTHER)
    assert (len(task.steps), task.resumption) == (3, None)
