"""Runs that no worker could replay, in the state machine."""

import pytest

from flo.wire.messages import run as wire
from flo.wire.run_terms import (
    BLOCKED,
    BLOCKED_MS_MAX,
    OF_BLOCKED,
    NextRunAction,
    RunControlAction,
    RunState,
)
from tests.unit.node.export_kit import copy_of
from tests.unit.node.run_kit import NS, Runs, done


@pytest.fixture
def runs():
    runs = Runs()
    runs.define()
    yield runs
    runs.audit()


def block(runs, task, reason=b"why", **fields):
    runs.report(task, NextRunAction.RELEASE, output=reason, outcome=BLOCKED, amount=1000, **fields)
    return task.run


def line(runs, cursor=0):
    page = runs.ask(wire.RunList(NS, 1, b"f", OF_BLOCKED, cursor))
    return [each.run for each in page.runs], page.cursor


def test_a_blocked_run_keeps_its_attempts_and_is_tried_ever_more_rarely(runs):
    run, pauses = block(runs, runs.held()), []
    for number in range(15):
        summary = runs.get(run).summary
        assert (summary.state, summary.attempt, summary.failures) == (RunState.DELAYED, 0, 0)
        assert not runs.take()
        pauses.append(summary.due_ms - summary.taken_ms)
        runs.advance(pauses[-1] / 1000 + 0.01)
        block(
            runs, runs.take()[0], b"try %d" % number, notes=(wire.RunHistoryEntry(BLOCKED, b"own"),)
        )
    assert pauses == sorted(pauses)
    assert pauses[0] < 2000
    assert pauses[-1] == pytest.approx(BLOCKED_MS_MAX, abs=1000)
    details = runs.get(run)
    assert details.summary.blocked == b"try 14"
    assert [note[:2] for note in details.notes] == [(BLOCKED, b"try 14")]


def test_a_block_after_another_step_begins_with_the_shortest_pause(runs):
    run = block(runs, runs.held())
    runs.advance(600)
    block(runs, runs.take()[0], steps=(done(b"a"),))
    summary = runs.get(run).summary
    assert summary.due_ms - summary.taken_ms < 2000


def test_a_run_that_was_held_while_a_worker_passed_comes_again_in_the_line(runs):
    first, second = block(runs, runs.held()), block(runs, runs.held())
    assert runs.order(first, RunControlAction.UNBLOCK, None, b"w").changed
    (task,) = runs.take()
    found, cursor = line(runs)
    assert found == [second]
    assert line(runs, cursor) == ([], 0)
    block(runs, task)
    assert line(runs, cursor)[0] == [first]


def test_an_unblocked_run_waits_a_while_for_the_worker_that_asked(runs):
    run = block(runs, runs.held())
    assert runs.order(run, RunControlAction.UNBLOCK, None, b"other").changed
    assert not runs.order(run, RunControlAction.UNBLOCK, None, b"w").changed
    assert not runs.take()
    runs.audit()
    runs.advance(4)
    assert runs.take()[0].run == run


@pytest.mark.parametrize(
    ("order", "state"),
    [
        ((RunControlAction.RESUME,), RunState.READY),
        ((RunControlAction.PATCH, 0, b"7"), RunState.READY),
        ((RunControlAction.CANCEL,), RunState.CANCELLED),
    ],
)
def test_orders_end_a_block(runs, order, state):
    run = block(runs, runs.held(), steps=(done(b"a"),))
    assert runs.order(run, *order) == (True, state)
    assert (runs.get(run).summary.blocked, line(runs)) == (b"", ([], 0))


def test_no_worker_unblocks_a_paused_run(runs):
    run = block(runs, runs.held())
    runs.order(run, RunControlAction.PAUSE)
    assert not runs.order(run, RunControlAction.UNBLOCK, None, b"w").changed
    assert runs.get(run).summary.blocked == b"why"
    assert runs.order(run, RunControlAction.RESUME) == (True, RunState.READY)


async def test_a_block_survives_an_export(runs):
    run, later = block(runs, runs.held()), block(runs, runs.held())
    runs.order(later, RunControlAction.RESUME)
    runs.report(runs.take()[0], NextRunAction.AGAIN, amount=60_000)
    other = await copy_of(runs)
    other.audit()
    assert line(other)[0] == [run]
    assert other.get(run).summary.blocked == b"why"
