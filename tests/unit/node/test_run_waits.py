"""Waits, messages and calls between runs."""

import pytest

from cluster.primitives.runs import posts
from flo.wire.messages import run as wire
from flo.wire.run_terms import NextRunAction, RunControlAction, RunState, StepStatus
from tests.unit.node.run_kit import NS, call, receive, sleep


def test_a_wait_ends_once_and_a_late_message_goes_to_the_next(runs):
    task = runs.held()
    runs.report(task, steps=(receive(b"m", 1000),))
    runs.advance(1)
    runs.send(task.run, b"m", b"late")
    assert runs.report(runs.take()[0], steps=(receive(b"m"),)) == (RunState.READY,)
    ends = [(step.status, step.output) for step in runs.take()[0].steps]
    assert ends == [(StepStatus.ELAPSED, b""), (StepStatus.DONE, b"late")]


def test_what_ends_during_a_task_wakes_the_run(runs):
    task = runs.held()
    runs.report(task, NextRunAction.GO_ON, steps=(receive(b"m"), sleep(9000)))
    runs.send(task.run, b"m", b"")
    assert runs.report(task, number=2) == (RunState.READY,)
    assert runs.report(runs.take()[0]) == (RunState.WAITING,)


def test_abandoned_waits_hand_their_messages_on_in_order(runs):
    task = runs.held()
    runs.report(task, steps=(receive(b"m"),) * 2)
    for data in (b"1", b"2", b"3"):
        runs.send(task.run, b"m", data)
    runs.report(runs.take()[0], abandoned=(1, 0), steps=(receive(b"m"),) * 3)
    assert [step.output for step in runs.take()[0].steps] == [b"", b"", b"1", b"2", b"3"]


def test_a_message_too_many_is_refused_or_dropped(runs):
    sender, run = runs.held(), runs.start()
    message = wire.RunSendSignal(NS, run, b"m", b"")
    runs.report(sender, NextRunAction.GO_ON, posts=(message,) * 1000)
    assert "1001 unread messages" in runs.ask(message).message
    assert runs.state(run) == RunState.READY
    runs.report(sender, NextRunAction.GO_ON, 2, posts=(message,))
    assert runs.state(run) == RunState.READY
    assert b"1001 unread messages" in runs.get(run).notes[-1].detail


@pytest.mark.parametrize("slot", [1, 2, 3])
def test_pooled_calls_wake_their_parent_together(runs, slot):
    parent, starts = runs.held(), tuple(runs.starting(slot=slot) for _ in range(3))
    steps = tuple(call(each.run, pooled=True) for each in starts)
    runs.report(parent, amount=2, steps=steps, posts=starts)
    first, second, third = runs.take(slot=slot, limit=3)
    assert (first.parent, first.parent_function) == (parent.run, b"f")
    runs.report(second, NextRunAction.COMPLETE, output=b"2")
    assert runs.take() == ()
    runs.report(first, NextRunAction.COMPLETE, output=b"1")
    (parent,) = runs.take()
    assert [(step.output, step.order) for step in parent.steps] == [(b"1", 2), (b"2", 1), (b"", 0)]
    runs.report(parent, NextRunAction.COMPLETE)
    assert runs.state(third.run) == RunState.CANCELLED


def test_a_caller_always_hears(runs):
    ended, parent = runs.held(slot=2), runs.held()
    runs.report(ended, NextRunAction.FAIL, output=b"boom")
    undefined = runs.starting(b"nothing", 2)
    children = (ended.run, undefined.run, runs.starting().run, parent.run)
    runs.report(parent, steps=tuple(map(call, children)), posts=(undefined,))
    words = (b"boom", b"is not defined", b"there is no run", b"cannot call itself")
    for step, word in zip(runs.take()[0].steps, words, strict=True):
        assert (step.status, word in step.output) == (StepStatus.FAILED, True)


@pytest.mark.parametrize("is_wanted", [False, True])
def test_a_shared_child_ends_with_its_last_caller_unless_a_client_started_it(runs, is_wanted):
    parents, child = [runs.held(), runs.held()], runs.starting(slot=2)
    for parent in parents:
        runs.report(parent, steps=(call(child.run),), posts=(child,))
    if is_wanted:
        runs.ask(child)
    for parent in parents:
        assert runs.state(child.run) == RunState.READY
        runs.order(parent.run, RunControlAction.CANCEL)
    assert runs.state(child.run) == (RunState.READY if is_wanted else RunState.CANCELLED)


def test_a_chain_of_cancellations_is_spread_over_entries(runs, monkeypatch):
    monkeypatch.setattr(posts, "ENTRY_ROOM", 4096)
    root = runs.start()
    for _ in range(30):
        child = runs.starting()
        runs.report(runs.take()[0], steps=(call(child.run),), posts=(child,))
    before = runs.partition(1).replica.applied_index
    runs.order(root, RunControlAction.CANCEL)
    assert {run.state for run in runs.audit()} == {RunState.CANCELLED}
    assert runs.partition(1).replica.applied_index > before + 5


@pytest.mark.parametrize("by_deadline", [False, True])
def test_runs_with_many_waits_end_over_several_entries(runs, monkeypatch, by_deadline):
    monkeypatch.setattr(posts, "ENTRY_ROOM", 16 << 10)
    runs.define(run_ms=1000)
    parent, starts = runs.held(), tuple(runs.starting() for _ in range(6))
    runs.report(parent, steps=tuple(call(each.run) for each in starts), posts=starts)
    for child in runs.take(limit=6):
        runs.report(child, steps=(sleep(None),) * 20)
    before = runs.partition(1).replica.applied_index
    if by_deadline:
        runs.advance(1)
    else:
        runs.order(parent.run, RunControlAction.CANCEL)
    assert all(run.has_ended for run in runs.audit())
    assert runs.partition(1).replica.applied_index >= before + 6


def test_a_large_result_reaches_many_callers_over_several_entries(runs):
    child = runs.held()
    for parent in [runs.held() for _ in range(10)]:
        runs.report(parent, steps=(call(child.run),))
    before = runs.partition(1).replica.applied_index
    runs.report(child, NextRunAction.COMPLETE, output=bytes(1 << 20))
    assert runs.partition(1).replica.applied_index == before + 3
    assert sum(run.state == RunState.READY for run in runs.audit()) == 10
    assert len(runs.take(limit=10)) == 1


def test_a_sleeping_run_causes_no_entry(runs):
    runs.report(runs.held(), steps=(sleep(365 * 86_400_000),))
    runs.advance(60)
    before = runs.partition(1).replica.applied_index
    runs.advance(364 * 86_400)
    assert runs.partition(1).replica.applied_index == before
    runs.advance(86_400)
    assert runs.take()[0].steps[0].status == StepStatus.ELAPSED


def test_a_short_sleep_ends_without_a_tick(runs):
    task = runs.held()
    waiting = runs.cluster.start(runs.taking(wait_ms=5000))
    runs.cluster.settle()
    runs.report(task, steps=(sleep(3),))
    ((delay_s, ring),) = runs.cluster.nodes[2].alarms
    runs.cluster.clock.advance(0.004)
    ring()
    runs.cluster.settle()
    assert (delay_s, waiting.answer.tasks[0].run) == (0.003, task.run)
