"""Level 15: rollbacks after a cancel or a timeout, continuing as new, and options in `about`."""

import json

import pytest

from cluster import levels
from cluster.primitives.table import REQUESTS, level_of
from cluster.primitives.transfer import export_runs
from flo.wire.messages import run as wire
from flo.wire.messages.core import KvIncr
from flo.wire.messages.run_sagas import (
    COMPENSATES,
    FINISHED,
    ROLLBACK,
    ROLLED_BACK,
    UNDO,
    UNFINISHED,
)
from flo.wire.run_terms import NextRunAction, RunControlAction, RunState, StepKind, StepStatus
from tests.support.builds import interpreted_only
from tests.unit.node import small_cluster
from tests.unit.node.export_kit import copy_of
from tests.unit.node.run_kit import NS, Runs, call, done, receive


def saga(runs):
    task = runs.held()
    runs.report(task, steps=(done(b"book"), receive(b"paid")), memo=COMPENSATES)
    return task.run


def ids_of(runs, run):
    return [step.id for step in runs.get(run).steps]


def roll_back(runs):
    (task,) = runs.take()
    assert task.steps[-1].id == ROLLBACK
    error = task.steps[-1].output
    return runs.report(task, NextRunAction.FAIL, output=error, steps=(done(ROLLED_BACK),)).state


def lose_lease(runs):
    runs.advance(30)
    runs.advance(10)


def define(runs, about, **settings):
    body = wire.FunctionDefine(
        NS, 1, b"f", 0, wire.FunctionRunSettings(**settings), json.dumps(about).encode()
    )
    runs.ask(body)


@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.extended(after=1)
async def test_a_cancelled_saga_ends_after_its_rollback(runs, is_paused):
    runs.rule(concurrency=1, release_paused=True)
    run = saga(runs)
    if is_paused:
        runs.order(run, RunControlAction.PAUSE)
    assert runs.order(run, RunControlAction.CANCEL, None, b"why") == wire.RunControlResult(
        True, RunState.READY
    )
    for each in (await copy_of(runs), runs):
        assert each.get(run).steps[1].status == StepStatus.CUT
        assert roll_back(each) == RunState.CANCELLED
        assert each.get(run).error == b"why"
        each.audit()


def test_a_second_cancel_spares_the_rollback_and_a_retry_can_be_cancelled_again(runs):
    runs.define()
    run = saga(runs)
    assert runs.order(run, RunControlAction.CANCEL) == (True, RunState.READY)
    assert runs.order(run, RunControlAction.CANCEL) == (False, RunState.READY)
    assert runs.order(run, RunControlAction.FORCE_CANCEL) == (True, RunState.CANCELLED)
    runs.order(run, RunControlAction.RETRY)
    assert runs.order(run, RunControlAction.CANCEL) == (True, RunState.READY)
    roll_back(runs)
    summary = runs.get(run).summary
    assert (summary.state, summary.rollback) == (RunState.CANCELLED, FINISHED)


async def test_the_failed_undo_of_an_earlier_worker_is_continued_also_after_an_import(runs):
    runs.define()
    run = saga(runs)
    runs.order(run, RunControlAction.CANCEL)
    failed = done(UNDO + b"1", b"closed")._replace(name=b"refund", status=StepStatus.FAILED)
    runs.report(runs.take()[0], NextRunAction.FAIL, steps=(failed, done(ROLLED_BACK)))
    for each in (await copy_of(runs), runs):
        (listed,) = each.ask(wire.RunList(NS, 1, b"f", detailed=True)).runs
        assert (listed.rollback, listed.not_undone) == (UNFINISHED, b"refund failed: closed")
        each.order(run, RunControlAction.RETRY)
        assert ROLLED_BACK not in ids_of(each, run)
        roll_back(each)
        assert (each.state(run), each.get(run).summary.rollback) == (RunState.READY, 0)
        each.audit()


@pytest.mark.parametrize(
    "end", [NextRunAction.COMPLETE, NextRunAction.WAIT, NextRunAction.CONTINUE, "lost", "released"]
)
def test_a_task_that_is_cancelled_keeps_its_steps(runs, end):
    runs.define()
    task = runs.held()
    runs.report(task, NextRunAction.GO_ON, memo=COMPENSATES)
    assert runs.order(task.run, RunControlAction.CANCEL).state == RunState.HELD
    told = runs.report(task, NextRunAction.GO_ON, 2, steps=(done(b"book"),), memo=b"")
    assert (told.state, runs.state(task.run)) == (RunState.CANCELLED, RunState.HELD)
    if end == "lost":
        lose_lease(runs)
    elif end == "released":
        runs.ask(wire.RunTouch(NS, 1, b"w", (wire.Lease(task.run, task.task),), release=True))
    else:
        runs.report(task, end, 3)
    assert ids_of(runs, task.run) == [b"book", ROLLBACK]
    assert roll_back(runs) == RunState.CANCELLED


def test_a_cancel_during_the_last_undo_begins_no_second_rollback(runs):
    runs.define()
    task = runs.held()
    runs.report(task, NextRunAction.GO_ON, steps=(done(ROLLBACK),), memo=COMPENSATES)
    runs.order(task.run, RunControlAction.CANCEL)
    assert (
        runs.report(task, NextRunAction.FAIL, 2, steps=(done(ROLLED_BACK),)).state
        == RunState.CANCELLED
    )


def test_the_deadline_does_not_cut_the_rollback(runs):
    runs.define(run_ms=1000)
    run = saga(runs)
    runs.advance(2)
    runs.advance(2)
    assert runs.state(run) == RunState.READY
    assert roll_back(runs) == RunState.TIMED_OUT


def test_the_last_lost_lease_begins_a_rollback_that_has_attempts_of_its_own(runs):
    runs.define(attempts=1)
    task = runs.held()
    runs.report(task, NextRunAction.GO_ON, memo=COMPENSATES)
    lose_lease(runs)
    assert runs.take()[0].steps[-1].id == ROLLBACK
    lose_lease(runs)
    assert runs.state(task.run) == RunState.TIMED_OUT


def test_a_caller_that_leaves_does_not_end_a_rollback(runs):
    runs.define()
    parent, child = runs.held(), runs.starting()
    runs.report(parent, steps=(call(child.run),), posts=(child,))
    runs.report(runs.take()[0], steps=(receive(b"paid"),), memo=COMPENSATES)
    runs.order(child.run, RunControlAction.CANCEL)
    runs.order(parent.run, RunControlAction.CANCEL)
    assert roll_back(runs) == RunState.CANCELLED


def calling_saga(runs, *slots):
    """A saga that has called a child in each slot, and the tasks of these."""
    runs.define(b"child")
    parent, children = runs.held(), tuple(runs.starting(b"child", slot) for slot in slots)
    calls = tuple(call(each.run) for each in children)
    runs.report(parent, steps=(*calls, receive(b"paid")), posts=children, memo=COMPENSATES)
    return parent.run, [runs.take(b"child", slot)[0] for slot in slots]


holds_posts = interpreted_only("it patches the outbox relay")


def hold_posts(runs, monkeypatch):
    for node in runs.cluster.nodes.values():
        monkeypatch.setattr(node.outbox_relay, "_deliver", lambda _route: None)


def ends_of(runs, run):
    return [(step.status, step.output) for step in runs.get(run).steps[:-1]]


@holds_posts
@pytest.mark.parametrize("stop", ["cancel", "deadline"])
@pytest.mark.parametrize("completes_first", [True, False])
def test_a_stopped_saga_gets_the_result_of_a_child_that_has_completed(
    runs, monkeypatch, stop, completes_first
):
    runs.define(run_ms=1000)
    parent, (near, far, slow) = calling_saga(runs, 1, 0, 2)
    with monkeypatch.context() as patch:
        hold_posts(runs, patch)
        if completes_first:
            runs.report(far, NextRunAction.COMPLETE, output=b"booked")
        runs.order(parent, RunControlAction.CANCEL) if stop == "cancel" else runs.advance(2)
        if not completes_first:
            runs.report(far, NextRunAction.COMPLETE, output=b"booked")
        assert (runs.state(near.run), runs.take()) == (RunState.CANCELLED, ())
        runs.audit()
    runs.advance(0.2)
    cut = (StepStatus.CUT, b"")
    assert ends_of(runs, parent) == [cut, (StepStatus.DONE, b"booked"), cut, cut]
    assert runs.state(slow.run) == RunState.CANCELLED
    assert roll_back(runs) == (RunState.CANCELLED if stop == "cancel" else RunState.TIMED_OUT)
    runs.audit()


@holds_posts
async def test_a_rollback_waits_for_no_child_that_goes_on_also_after_an_import(runs, monkeypatch):
    runs.define()
    runs.define(b"child")
    parent, children = runs.held(), [runs.start(b"child", slot) for slot in (0, 2)]
    runs.report(parent, steps=tuple(map(call, children)), memo=COMPENSATES)
    with monkeypatch.context() as patch:
        hold_posts(runs, patch)
        runs.order(parent.run, RunControlAction.CANCEL)
        patch.setattr(export_runs, "read_targets", lambda _txn: [])
        copy = await copy_of(runs)
    for each in (copy, runs):
        each.advance(0.2)
        assert roll_back(each) == RunState.CANCELLED
        assert {each.state(child) for child in children} == {RunState.READY}
        each.audit()


@holds_posts
@pytest.mark.parametrize("rules", [{}, {"actor_key": b"a"}, {"sticky_ms": 1}])
def test_a_saga_that_asks_for_a_place_at_its_cancel_asks_again(runs, monkeypatch, rules):
    runs.rule(concurrency=1, release_waiting=True, **rules)
    parent, _ = calling_saga(runs, 0)
    other = runs.held()
    runs.send(parent, b"paid", b"")
    with monkeypatch.context() as patch:
        hold_posts(runs, patch)
        assert runs.order(parent, RunControlAction.CANCEL).state == RunState.WAITING
        runs.audit()
    runs.advance(0.2)
    assert not runs.take()
    runs.report(other, NextRunAction.COMPLETE)
    assert roll_back(runs) == RunState.CANCELLED
    runs.audit()


@holds_posts
def test_below_level_20_a_stop_cuts_the_calls_at_once(monkeypatch):
    monkeypatch.setattr(small_cluster, "NEWEST", levels.WITHDRAWN_CALLS - 1)
    runs = Runs()
    runs.define()
    parent, _ = calling_saga(runs, 0)
    hold_posts(runs, monkeypatch)
    assert runs.order(parent, RunControlAction.CANCEL).state == RunState.READY
    assert ends_of(runs, parent) == [(StepStatus.CUT, b"")] * 2


def test_below_level_15_memo_and_about_have_no_effect(monkeypatch):
    monkeypatch.setattr(small_cluster, "NEWEST", levels.DEPLOYS - 1)
    runs = Runs()
    define(runs, {"keep_failed_ms": 60_000}, keep_ms=1000)
    assert runs.order(saga(runs), RunControlAction.CANCEL).state == RunState.CANCELLED
    runs.report(runs.held(), NextRunAction.FAIL)
    runs.advance(2)
    assert not runs.audit()
    report = wire.RunTaskReport(NS, bytes(16), 1, 1, b"w", NextRunAction.CONTINUE)
    operation = REQUESTS[wire.RunTaskReport]
    assert level_of((operation.code, 0, 0, 0, *operation.arguments(report))) == levels.DEPLOYS


@pytest.mark.parametrize(
    ("given", "kept"), [(60_000, [RunState.FAILED, RunState.TIMED_OUT]), ("60000", []), (-1, [])]
)
def test_failed_runs_are_kept_longer(runs, given, kept):
    define(runs, {"keep_failed_ms": given}, keep_ms=1000)
    for end in (
        NextRunAction.COMPLETE,
        NextRunAction.FAIL,
        NextRunAction.CANCEL,
        NextRunAction.TIME_OUT,
    ):
        runs.report(runs.held(), end)
    runs.advance(2)
    assert sorted(run.state for run in runs.audit()) == kept
    runs.advance(60)
    assert not runs.audit()


def test_a_run_that_kills_its_workers_does_not_use_all_attempts(runs):
    define(runs, {"lost_leases_max": 3}, attempts=20)
    run = runs.start()
    for is_lost in (True, True, False, True, True, True):
        (task,) = runs.take()
        if is_lost:
            lose_lease(runs)
        else:
            runs.report(task, NextRunAction.AGAIN, amount=0)
    assert runs.state(run) == RunState.TIMED_OUT


async def test_a_run_continues_with_its_callers_and_messages_and_without_its_steps(runs):
    runs.define()
    parent, child, grandchild = runs.held(), runs.starting(), runs.starting(delay_ms=10_000)
    runs.report(parent, steps=(call(child.run),), posts=(child,))
    (task,) = runs.take()
    runs.report(
        task, NextRunAction.GO_ON, steps=(done(b"a"), call(grandchild.run)), posts=(grandchild,)
    )
    runs.send(task.run, b"m", b"unread")
    for _ in range(2):  # A repeated report does nothing.
        assert runs.report(task, NextRunAction.CONTINUE, 2, output=b"next").state == RunState.READY
    assert runs.state(grandchild.run) == RunState.CANCELLED
    for each in (await copy_of(runs), runs):
        (again,) = each.take()
        assert (again.run, again.input, again.steps, again.attempt) == (task.run, b"next", (), 1)
        assert again.created_ms > task.created_ms
        each.report(again, NextRunAction.COMPLETE, steps=(receive(b"m"),), output=b"end")
        assert each.get(task.run).steps[0].output == b"unread"
        assert each.get(parent.run).steps[0].output == b"end"
        each.audit()


def test_a_run_that_continues_moves_to_the_lane_of_its_new_input(runs):
    runs.rule(key=b"k", concurrency=1)
    first, _, queued = [runs.start(data=b'{"k": %d}' % key) for key in (1, 2, 1)]
    task, _ = runs.take(limit=2)
    runs.report(task, NextRunAction.CONTINUE, output=b'{"k": 2}')
    assert (runs.state(first), runs.state(queued)) == (RunState.DELAYED, RunState.READY)
    runs.audit()


@holds_posts
async def test_an_imported_run_waits_for_no_receipt(runs, monkeypatch):
    runs.define()
    task, writes = runs.held(), tuple(KvIncr(NS, b"k%d" % at) for at in range(8))
    asking = wire.NewStep(b"p", b"", StepKind.POST.value, StepStatus.DONE.value, pooled=True)
    hold_posts(runs, monkeypatch)
    runs.report(task, NextRunAction.RELEASE, steps=(asking,) * 8, posts=writes)
    monkeypatch.setattr(export_runs, "read_targets", lambda _txn: [])
    expected = [step.detail and b"unconfirmed" for step in runs.get(task.run).steps]
    assert any(expected)
    assert [step.detail[:11] for step in (await copy_of(runs)).get(task.run).steps] == expected
