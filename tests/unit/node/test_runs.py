"""Runs without waits: lines, leases, the fence, orders."""

import pytest

from flo.wire.messages import run as wire
from flo.wire.messages.engine import SystemKeysCommit
from flo.wire.messages.engine_terms import AFTER_MARK, mark
from flo.wire.run_terms import (
    CrashedRunFilter,
    FunctionDefineMode,
    NextRunAction,
    RunControlAction,
    RunState,
    StepStatus,
)
from flo.wire.status import Reason
from tests.unit.node.run_kit import NS, call, done, sleep


def test_a_job_is_taken_completed_and_removed(runs):
    task = runs.held()
    waiting = runs.cluster.start(wire.RunAwait(NS, task.run, 5000))
    assert runs.take() == ()
    assert (task.input, task.attempt, waiting.given) == (b"in", 1, [])
    runs.report(task, NextRunAction.COMPLETE, output=b"out")
    assert waiting.answer == (RunState.COMPLETED, b"out", b"success")
    assert runs.ask(wire.RunStart(NS, task.run, b"f", b"")).existed
    assert runs.ask(wire.RunAwait(b"other", task.run)).reason == Reason.NOT_FOUND
    runs.advance(86_400)
    assert runs.audit() == []


def test_runs_go_by_priority_and_age_to_workers_with_their_labels_and_version(runs):
    old, newer = runs.start(), runs.start(version=2)
    urgent, gpu = runs.start(priority=11, labels=(b"a=1",)), runs.start(labels=(b"gpu=true",))
    late = runs.start(priority=99, delay_ms=500)
    assert [each.run for each in runs.take(version=1, labels=(b"a=1",), limit=9)] == [urgent, old]
    assert runs.ask(wire.FunctionList(NS, 1)).functions[0].wanted_version == 2
    runs.advance(0.5)
    tasks = runs.take(version=3, labels=(b"gpu=true",), limit=9)
    assert [(each.run, each.version) for each in tasks] == [(late, 3), (newer, 3), (gpu, 3)]


def test_a_function_has_256_sets_of_labels(runs):
    started = [runs.start(labels=(b"n=%d" % number,)) for number in range(256)]
    assert "256 different sets" in runs.ask(runs.starting()).message
    runs.order(started[0], RunControlAction.CANCEL)
    runs.start()


def test_an_idle_take_writes_no_entry_and_any_of_its_functions_wakes_it(runs):
    runs.define(b"g")
    take = wire.RunTaskPoll(
        NS, 1, (wire.ServedFunction(b"f"), wire.ServedFunction(b"g")), b"w", wait_ms=5000
    )
    for name in (b"f", b"g"):
        before = runs.partition(1).commands_applied
        waiting = runs.cluster.start(take)
        runs.start(labels=(b"gpu=true",))
        opened_session = name == b"f"
        assert runs.partition(1).commands_applied == before + 1 + opened_session
        index = runs.partition(1).replica.applied_index
        assert runs.start(name) == waiting.answer.tasks[0].run
        assert runs.partition(1).replica.applied_index == index + 1


def test_the_start_of_an_event_shares_its_entry_with_a_waiting_take(runs):
    runs.held()  # This opens the session.
    waiting = runs.cluster.start(runs.taking(wait_ms=5000))
    start = runs.starting(labels=(mark(AFTER_MARK, "0"),))
    refused = SystemKeysCommit(NS, 1, (wire.ExpectedVersion(b"cursor", 7),), posts=(start,))
    assert runs.ask(refused).reason == Reason.CAS_MISMATCH
    assert not waiting.given
    index = runs.partition(1).replica.applied_index
    runs.ask(SystemKeysCommit(NS, 1, posts=(start,)))
    assert waiting.answer.tasks[0].run == start.run
    assert runs.partition(1).replica.applied_index == index + 1


def test_a_lease_ends_in_two_steps(runs):
    task = runs.held()
    touch = wire.RunTouch(NS, 1, b"w", (wire.Lease(task.run, task.task),))
    runs.advance(3600)
    runs.advance(7)
    assert runs.ask(touch).reasons == (0,)
    runs.advance(22.5)
    runs.advance(7)
    assert runs.state(task.run) == RunState.HELD
    runs.advance(0.5)
    assert runs.take()[0].failures == 1
    assert runs.ask(touch).reasons == (Reason.STALE_REPORT,)
    assert runs.report(task, NextRunAction.COMPLETE).reason == Reason.STALE_REPORT


@pytest.mark.parametrize(("trusted", "suspected"), [(1, 1), (2, 1), (2, 3)])
def test_a_run_that_loses_its_leases_becomes_a_suspect_and_times_out(runs, trusted, suspected):
    runs.define(attempts=trusted + suspected)
    run = runs.start()
    for wanted in [CrashedRunFilter.NONE] * trusted + [CrashedRunFilter.ONLY] * suspected:
        assert not runs.take(suspects=CrashedRunFilter.NONE + CrashedRunFilter.ONLY - wanted)
        assert runs.take(suspects=wanted)
        runs.advance(30)
        runs.advance(30)
    assert runs.state(run) == RunState.TIMED_OUT
    assert b"worker 'w' lost its lease" in runs.get(run).error


def test_a_suspect_can_be_blocked(runs):
    runs.define(attempts=2)
    runs.held()
    runs.advance(30)
    runs.advance(30)
    [task] = runs.take(suspects=CrashedRunFilter.ONLY)
    runs.report(task, NextRunAction.RELEASE, outcome=b"blocked", output=b"why", amount=1000)
    assert runs.get(task.run).summary.blocked == b"why"
    runs.advance(2)
    assert runs.take(suspects=CrashedRunFilter.NONE)


@pytest.mark.parametrize(("limit", "state"), [("task_ms", "READY"), ("run_ms", "TIMED_OUT")])
def test_a_touch_does_not_extend_the_longest_time(runs, limit, state):
    runs.define(**{limit: 1000})
    task = runs.held()
    runs.advance(1)
    runs.ask(wire.RunTouch(NS, 1, b"w", (wire.Lease(task.run, task.task),)))
    runs.advance(7.5)
    assert runs.state(task.run) == RunState[state]


@pytest.mark.parametrize(("counts_all", "tasks"), [(False, 4), (True, 3)])
def test_failures_are_counted_since_the_last_new_step(runs, counts_all, tasks):
    runs.define(counts_all=counts_all)
    run = runs.start()
    for number in range(tasks):
        steps = (done(b"a"),) if number == 1 else ()
        runs.report(runs.take()[0], NextRunAction.AGAIN, output=b"boom", steps=steps)
        assert runs.take() == ()
        runs.advance(2)
    assert (runs.state(run), runs.get(run).error) == (RunState.FAILED, b"boom")


def test_without_numbers_the_holder_may_repeat_its_result(runs):
    report = wire.RunTaskReport(NS, runs.held().run, 0, 0, b"w", NextRunAction.COMPLETE, b"out")
    assert runs.ask(report._replace(worker=b"other")).reason == Reason.STALE_REPORT
    assert runs.ask(report) == runs.ask(report) == (RunState.COMPLETED,)
    assert runs.ask(report._replace(output=b"else")).reason == Reason.STALE_REPORT


def test_a_pause_ends_the_task_with_its_next_report(runs):
    task = runs.held()
    assert runs.order(task.run, RunControlAction.PAUSE) == (True, RunState.HELD)
    assert runs.order(task.run, RunControlAction.PATCH, 0).reason == Reason.CONDITION_FAILED
    assert runs.report(task, NextRunAction.GO_ON, steps=(done(b"a"),), memo=b"m") == (
        RunState.READY,
    )
    assert runs.take() == ()
    runs.order(task.run, RunControlAction.PATCH, 0, b"patched")
    runs.order(task.run, RunControlAction.RESUME)
    (task,) = runs.take()
    assert (task.steps[0].output, task.memo) == (b"patched", b"m")


def test_a_retry_keeps_the_steps_that_succeeded(runs):
    task = runs.held()
    assert "cancel it first" in runs.order(task.run, RunControlAction.RETRY).message
    failed = done(b"b")._replace(status=StepStatus.FAILED)
    runs.report(task, NextRunAction.FAIL, steps=(done(b"a"), failed, sleep(9)))
    runs.order(task.run, RunControlAction.RETRY)
    (task,) = runs.take()
    assert [step.status for step in task.steps] == [StepStatus.DONE, *[StepStatus.DROPPED] * 2]


def test_a_retry_keeps_a_failure_after_which_the_run_went_on(runs):
    task, caught = runs.held(), done(b"pay")._replace(status=StepStatus.FAILED)
    runs.report(task, NextRunAction.FAIL, steps=(caught, done(b"mark")))
    runs.order(task.run, RunControlAction.RETRY)
    assert [step.status for step in runs.take()[0].steps] == [StepStatus.FAILED, StepStatus.DONE]


def test_a_retry_keeps_a_failed_call_that_was_caught_in_the_same_millisecond(runs):
    parent, child = runs.held(), runs.held()
    runs.report(parent, steps=(call(child.run),))
    runs.advance(1)
    runs.report(child, NextRunAction.FAIL)
    runs.report(runs.take()[0], NextRunAction.FAIL, steps=(done(b"fallback"),))
    runs.order(parent.run, RunControlAction.RETRY)
    assert [step.status for step in runs.take()[0].steps] == [StepStatus.FAILED, StepStatus.DONE]


def test_a_retry_repeats_only_the_failed_one_of_parallel_calls(runs):
    parent, starts = runs.held(), (runs.starting(slot=2), runs.starting(slot=2))
    runs.report(parent, steps=tuple(call(each.run) for each in starts), posts=starts)
    for child, what in zip(
        runs.take(slot=2, limit=2), (NextRunAction.FAIL, NextRunAction.COMPLETE), strict=True
    ):
        runs.advance(1)
        runs.report(child, what)
    runs.report(runs.take()[0], NextRunAction.FAIL)
    runs.order(parent.run, RunControlAction.RETRY)
    assert [step.status for step in runs.take()[0].steps] == [StepStatus.DROPPED, StepStatus.DONE]


def test_the_waits_of_failing_tasks_are_no_progress(runs):
    run = runs.start()
    for _ in range(3):
        runs.report(runs.take()[0], NextRunAction.AGAIN, amount=0, steps=(sleep(None),))
    assert runs.state(run) == RunState.FAILED


def test_a_start_wakes_one_of_many_different_workers(runs):
    takes = [runs.taking(labels=(b"pid=%d" % number,), wait_ms=5000) for number in range(9)]
    waiting = [runs.cluster.start(take) for take in takes]
    runs.cluster.settle()
    before = runs.partition(1).commands_applied
    assert runs.start() == waiting[0].answer.tasks[0].run
    assert runs.partition(1).commands_applied == before + 2


def test_a_deleted_function_goes_with_its_last_run(runs):
    runs.start()
    runs.ask(wire.FunctionDefine(NS, 1, b"f", FunctionDefineMode.DELETE))
    assert "'f' is not defined" in runs.ask(runs.starting()).message
    runs.report(runs.take()[0], NextRunAction.COMPLETE, steps=(done(b"a"),))
    runs.advance(86_400)
    assert runs.ask(wire.FunctionList(NS, 1)).functions == ()


def test_listings_come_in_pages_newest_first(runs):
    started = [runs.start() for _ in range(4)]
    runs.order(started.pop(1), RunControlAction.CANCEL)
    listing = wire.RunList(NS, 1, b"f", 1 << RunState.READY, limit=2)
    first = runs.ask(listing)
    last = runs.ask(listing._replace(cursor=first.cursor))
    assert ([each.run for each in first.runs + last.runs], last.cursor) == (started[::-1], 0)


@pytest.mark.parametrize(
    ("steps", "reports", "words"),
    [
        ((done(b"a"),) * 1000, 11, "11000 steps, at most 10000"),
        ((sleep(None),) * 501, 2, "1002 open waits, at most 1000"),
        ((done(b"", bytes(1 << 20)),), 16, "bytes of data, at most 16777216"),
    ],
)
@pytest.mark.extended(after=1)
def test_a_report_over_a_limit_ends_the_run(runs, steps, reports, words):
    task = runs.held()
    for number in range(1, reports):
        assert runs.report(task, NextRunAction.GO_ON, number, steps=steps) == (RunState.HELD,)
    assert words in runs.report(task, NextRunAction.GO_ON, reports, steps=steps).message
    assert runs.state(task.run) == RunState.FAILED
    assert words.encode() in runs.get(task.run).error
