"""Level 20: sagas that exceed a limit, and steps that wait for an operator."""

import pytest

from cluster import levels
from flo.wire import run_terms as terms
from flo.wire.messages import run as wire
from flo.wire.messages.run_sagas import COMPENSATES, HAS_UNDOS, ROLLBACK, ROLLED_BACK, UNDO
from flo.wire.run_terms import NextRunAction, RunControlAction, RunState, StepKind, StepStatus
from tests.unit.node import small_cluster
from tests.unit.node.export_kit import copy_of
from tests.unit.node.run_kit import NS, Runs, call, done, receive

GO_ON, MIB = NextRunAction.GO_ON, b"x" * terms.DATA_BYTES_MAX
UNSTORED = wire.NewStep(b"rate", b"rate", StepKind.STEP, StepStatus.OPEN, b"why")


def nearly_full(runs, memo):
    """A held run without room for another MiB, and the number of its next report."""
    task, count = runs.held(), terms.RUN_BYTES_MAX // len(MIB)
    for number in range(1, count):
        runs.report(task, GO_ON, number, steps=(done(b"big", MIB),), memo=memo)
    return task, count


def roll_back(runs, run, words):
    (task,) = runs.take()
    (last,) = runs.ask(wire.RunGet(NS, run, task.step_count - 1)).steps
    assert (last.id, words in last.output) == (ROLLBACK, True)
    steps = (done(UNDO + b"a", b"null"), done(ROLLED_BACK))
    runs.report(task, NextRunAction.FAIL, output=last.output, steps=steps)
    assert (runs.state(run), words in runs.get(run).error) == (RunState.FAILED, True)
    assert runs.get(run).summary.step_count == task.step_count + 2


@pytest.mark.parametrize("memo", [COMPENSATES, HAS_UNDOS])
@pytest.mark.extended(after=1)
def test_a_saga_that_reports_too_much_winds_down(runs, memo):
    task, number = nearly_full(runs, memo)
    for each in (number, number + 1):
        assert runs.report(task, GO_ON, each, steps=(done(b"big", MIB),)).state > RunState.FAILED
    runs.report(task, NextRunAction.RELEASE, number + 2)
    roll_back(runs, task.run, b"bytes of data")


@pytest.mark.extended
def test_a_saga_keeps_the_result_of_a_child_that_is_too_much(runs):
    runs.define(b"child")
    (task, number), child = nearly_full(runs, COMPENSATES), runs.starting(b"child")
    runs.report(task, number=number, steps=(call(child.run),), posts=(child,))
    runs.report(runs.take(b"child")[0], NextRunAction.COMPLETE, output=MIB)
    assert runs.ask(wire.RunGet(NS, task.run, number - 1)).steps[0].output == MIB
    roll_back(runs, task.run, b"bytes of data")


def test_too_many_waits_end_the_task_and_begin_the_rollback(runs):
    task = runs.held()
    runs.report(task, GO_ON, steps=(receive(b"a"),) * terms.WAITS_MAX, memo=HAS_UNDOS)
    assert runs.report(task, GO_ON, 2, steps=(receive(b"a"),)).state == RunState.READY
    roll_back(runs, task.run, b"open waits")


def test_below_level_21_too_many_posted_messages_begin_the_rollback(monkeypatch):
    monkeypatch.setattr(small_cluster, "NEWEST", levels.UNREAD_INPUT - 1)
    (runs := Runs()).define()
    saga, sender = runs.held(), runs.held()
    runs.report(saga, steps=(receive(b"a"),), memo=HAS_UNDOS)
    post = wire.RunSendSignal(NS, saga.run, b"other", b"1")
    runs.report(sender, GO_ON, posts=(post,) * terms.MESSAGES_MAX)
    runs.report(sender, NextRunAction.COMPLETE, 2, posts=(post, post))
    roll_back(runs, saga.run, b"unread messages")


@pytest.mark.extended
async def test_a_cancel_has_room_at_the_limit_of_steps_and_the_run_can_be_copied(runs):
    task, count = runs.held(), terms.STEPS_MAX // terms.ITEMS_MAX
    for number in range(1, count + 1):
        runs.report(task, GO_ON, number, steps=(done(b"a"),) * terms.ITEMS_MAX, memo=COMPENSATES)
    runs.report(task, NextRunAction.RELEASE, count + 1)
    runs.order(task.run, RunControlAction.CANCEL)
    copy = await copy_of(runs)
    for each in (runs, copy):
        (task,) = each.take(labels=(terms.READS_LARGE,) if each is copy else ())
        steps = (done(UNDO + b"a"), done(ROLLED_BACK))
        assert each.report(task, NextRunAction.FAIL, steps=steps).state == RunState.CANCELLED


def blocked_at_a_step(runs):
    task = runs.held()
    steps = (receive(b"other"), UNSTORED)
    fields = {"output": b"why", "outcome": terms.BLOCKED, "amount": 1000, "memo": HAS_UNDOS}
    runs.report(task, NextRunAction.RELEASE, steps=steps, **fields)
    return task.run


@pytest.mark.parametrize("order", [RunControlAction.RESUME, RunControlAction.UNBLOCK])
def test_only_a_resume_gives_up_a_step_without_a_result(runs, order):
    assert runs.order(blocked_at_a_step(runs), order).changed
    status = StepStatus.ABANDONED if order is RunControlAction.RESUME else StepStatus.OPEN
    assert [step.status for step in runs.take()[0].steps] == [StepStatus.OPEN, status]


def test_below_the_level_a_resume_only_unblocks_and_a_limit_ends_a_saga(monkeypatch):
    monkeypatch.setattr(small_cluster, "NEWEST", levels.ROLLBACK_ROOM - 1)
    runs = Runs()
    runs.define()
    runs.order(blocked_at_a_step(runs), RunControlAction.RESUME)
    (task,) = runs.take()
    assert task.steps[1].status == StepStatus.OPEN
    runs.report(task, steps=(receive(b"a"),) * terms.WAITS_MAX)
    assert runs.state(task.run) == RunState.FAILED


def test_a_rollback_that_a_worker_has_ended_as_completed_can_be_continued(runs):
    task = runs.held()
    runs.report(task, steps=(receive(b"a"),), memo=COMPENSATES)
    runs.order(task.run, RunControlAction.CANCEL)
    runs.report(runs.take()[0], NextRunAction.COMPLETE)
    assert runs.order(task.run, RunControlAction.ROLL_BACK).changed
    roll_back(runs, task.run, b"")
