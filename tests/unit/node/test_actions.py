"""Actions, from their registration to the end of their runs."""

import pytest

from flo.wire.messages.action import (
    ActionComplete,
    ActionDelete,
    ActionEntry,
    ActionFail,
    ActionInvoke,
    ActionInvoked,
    ActionList,
    ActionListRuns,
    ActionPage,
    ActionRegister,
    ActionRuns,
    ActionStatusRequest,
    ActionTaskPoll,
    ActionTaskPollResult,
    ActionTouch,
)
from flo.wire.messages.run import RunAwait, RunAwaitResult
from flo.wire.messages.worker import WorkerRegister
from flo.wire.run_terms import DATA_BYTES_MAX
from flo.wire.runs.action_runs import id_of
from flo.wire.status import Reason, Refusal
from tests.unit.node.action_kit import HOMES, NS, A, Actions

PENDING, RUNNING, COMPLETED, FAILED, _, TIMED_OUT = range(6)


@pytest.fixture
def node() -> Actions:
    return Actions()


def test_a_run_is_pending_running_and_completed(node: Actions) -> None:
    run = node.invoke()
    pending = node.status(run)
    assert pending == (run, PENDING, pending.created_ms, None, None, 0, None, None, None)
    node.wait(1)
    task = node.take()
    assert task is not None
    assert task[:6] == (run, A, pending.created_ms, 1, b"in", b"")
    running = node.status(run)
    assert (running.status, running.worker) == (RUNNING, b"w")
    assert (running.started_ms or 0) > pending.created_ms
    node.do(ActionComplete(NS, b"w", A, run, b"out", b"failure"))
    ended = node.status(run)
    assert (ended.status, ended.output, ended.attempt) == (COMPLETED, b"out", 1)
    assert ended.ended_ms is not None
    assert node.ask(RunAwait(NS, id_of(run)), RunAwaitResult).outcome == b"failure"
    node.wait(25 * 3600)
    assert node.refused(ActionStatusRequest(NS, run)) is Reason.NOT_FOUND


def test_only_the_holder_reports_and_may_repeat_its_result(node: Actions) -> None:
    run = node.invoke()
    node.take()
    complete = ActionComplete(NS, b"w", A, run, b"out")
    others = (ActionFail(NS, b"w", A, run, b"no"), ActionTouch(NS, b"w", A, run))
    for report in (complete, *others):
        assert node.refused(report._replace(worker=b"x")) is Reason.STALE_REPORT
        assert node.refused(report._replace(namespace=b"other")) is Reason.NOT_FOUND
        assert node.refused(report._replace(run=b"ar-1")) is Reason.NOT_FOUND
    node.do(complete)
    node.do(complete)
    for report in (complete._replace(result=b"other"), *others):
        assert node.refused(report) is Reason.STALE_REPORT


def test_failures_pause_and_use_up_the_attempts(node: Actions) -> None:
    run = node.invoke()
    for pause_s in (1, 2):
        assert node.taken() == run
        node.do(ActionFail(NS, b"w", A, run, b"boom"))
        assert (node.status(run).status, node.status(run).error) == (PENDING, b"boom")
        node.wait(pause_s * 0.45)
        assert node.taken() is None
        node.wait(pause_s)
    assert node.taken() == run
    node.do(ActionFail(NS, b"w", A, run, b"\xff" + "é".encode() * 20_000))
    ended = node.status(run)
    assert (ended.status, ended.attempt) == (FAILED, 3)
    assert (ended.error or b"").decode().startswith("\ufffdéé")


@pytest.mark.parametrize(("attempts", "retry"), [(0, True), (1, True), (3, False)])
def test_a_single_attempt(node: Actions, attempts: int, retry: bool) -> None:
    node.do(ActionRegister(NS, A, attempts=attempts))
    run = node.invoke()
    node.take()
    node.do(ActionFail(NS, b"w", A, run, b"boom", retry))
    assert node.status(run).status == FAILED


def test_leases_end_unless_they_are_touched(node: Actions) -> None:
    run = node.invoke()
    node.do(ActionRegister(NS, A, 1000, 2))
    node.take()
    node.do(ActionTouch(NS, b"w", A, run, 20_000))
    node.wait(19)
    assert node.status(run).status == RUNNING
    node.wait(5)
    assert node.taken(b"next") == run
    assert node.refused(ActionComplete(NS, b"w", A, run, b"")) is Reason.STALE_REPORT
    node.wait(4)  # An idle partition looks at its timers a second late.
    assert node.status(run).status == TIMED_OUT


def test_a_timeout_of_0_never_ends(node: Actions) -> None:
    node.do(ActionRegister(NS, A, 0))
    run = node.invoke()
    node.take()
    node.wait(86_400)
    assert node.status(run).status == RUNNING


def test_priority_age_delay_and_idempotency(node: Actions) -> None:
    plain = ActionInvoke(NS, A, b"")
    keyed = plain._replace(idempotency_key=b"k")
    bodies = (plain._replace(delay_ms=5000), keyed, plain, plain._replace(priority=11))
    late, old, young, urgent = (node.ask(body, ActionInvoked).run for body in bodies)
    assert [node.taken() for _ in range(4)] == [urgent, old, young, None]
    node.do(ActionComplete(NS, b"w", A, old, b""))
    assert node.run(keyed, node=2) == ActionInvoked(old)
    assert node.ask(keyed._replace(action=HOMES[0], delay_ms=60_000), ActionInvoked).run != old
    node.wait(6)
    assert [node.taken(), node.taken()] == [late, None]
    listed = node.ask(ActionListRuns(NS, A, 3), ActionRuns).runs
    assert [each[:2] for each in listed] == [(urgent, RUNNING), (young, RUNNING), (old, COMPLETED)]


def test_labels_select_the_worker(node: Actions) -> None:
    run = node.invoke(labels=b'{"gpu": true, "gb": 24}')
    for metadata in (None, b'["a" "b"]', b'{"gpu":true}', b'{"gpu":1,"gb":24}'):
        node.do(WorkerRegister(NS, b"w", 0, 1, metadata=metadata))
        assert node.taken() is None
    node.do(WorkerRegister(NS, b"w", 0, 1, metadata=b'{"gb":24.0,"x":[],"gpu":true}'))
    assert node.taken() == run
    for labels in (b"[1]", b"{", b'{"a":{}}', b'{"a":NaN}', b"[" * 60_000):
        assert node.refused(ActionInvoke(NS, A, b"", labels)) is Reason.MALFORMED


def test_a_deleted_action_keeps_its_runs(node: Actions) -> None:
    run = node.invoke()
    node.do(ActionDelete(NS, A))
    assert node.refused(ActionDelete(NS, b"unknown")) is Reason.NOT_FOUND
    for name in (A, b"unknown"):
        assert node.refused(ActionInvoke(NS, name, b"")) is Reason.NOT_FOUND
    assert A not in [each.name for each in node.ask(ActionList(NS), ActionPage).actions]
    assert node.taken() == run


@pytest.mark.parametrize("limit", [1, 3, 100])
def test_pages_of_actions(node: Actions, limit: int) -> None:
    names = [b"p%02d" % number for number in range(20)]
    for name in names * 2:
        node.do(ActionRegister(NS, name, 5, 7, b"media"))
    for name in names[:8]:
        node.invoke(name)
        node.do(ActionDelete(NS, name))
    found: list[ActionEntry] = []
    cursor: bytes | None = b""
    while cursor is not None:
        page, cursor = node.ask(ActionList(NS, b"p", limit, cursor), ActionPage)
        assert len(page) <= limit
        found += page
    assert found == [ActionEntry(name, 2, 5, 7, b"media") for name in names[8:]]


def test_a_result_over_the_limit_fails_the_run(node: Actions) -> None:
    run = node.invoke()
    node.take()
    refusal = node.ask(ActionComplete(NS, b"w", A, run, bytes(DATA_BYTES_MAX + 1)), Refusal)
    assert "1048577 bytes: at most 1048576" in refusal.message
    assert node.status(run).status == FAILED
    assert b"1048577" in (node.status(run).error or b"")


@pytest.mark.parametrize("action", HOMES)
def test_an_await_is_woken_in_any_partition(node: Actions, action: bytes) -> None:
    waiting = node.start(ActionTaskPoll(NS, b"w", HOMES))
    node.wait(2)
    assert not waiting.given
    run = node.invoke(action)
    assert isinstance(waiting.answer, ActionTaskPollResult)
    assert waiting.answer.assignment is not None
    assert waiting.answer.assignment.run == run
    assert node.nodes[1].router.admission.calls == 0


def test_idle_awaits_write_nothing(node: Actions) -> None:
    applied: list[list[int]] = []
    for _ in range(2):
        waiting = node.start(ActionTaskPoll(NS, b"w", HOMES, 1000))
        node.wait(1.5)
        assert waiting.answer == ActionTaskPollResult()
        partitions = [each for one in node.nodes.values() for each in one.partitions.values()]
        applied.append([each.replica.applied_index for each in partitions])
    assert applied[0] == applied[1]


@pytest.mark.parametrize("pause_s", [0.06, 2])
@pytest.mark.parametrize("wait_ms", [0, 1000])
def test_partitions_take_turns_and_nothing_is_hoarded(
    node: Actions, pause_s: int, wait_ms: int
) -> None:
    runs = [node.invoke(action) for action in HOMES * 10]
    served: set[bytes] = set()
    for count in range(1, 11):
        task = node.take(wait_ms=wait_ms)
        assert task is not None
        assert task.attempt == 1
        served.add(task.action)
        assert sum(node.status(run).status == RUNNING for run in runs) == count
        node.tick(pause_s)
    assert served == set(HOMES)


@pytest.mark.parametrize("steps", range(0, 40, 3))
def test_a_cancelled_await_keeps_nothing(node: Actions, steps: int) -> None:
    runs = [node.invoke(action) for action in HOMES]
    waiting = node.start(ActionTaskPoll(NS, b"w", HOMES))
    for _ in range(steps):
        node.step()
    assert waiting.call is not None
    waiting.call.cancel()
    node.settle()
    assert sum(node.status(run).attempt for run in runs) == len(waiting.given)


def test_a_partition_without_a_leader_holds_up_no_other(node: Actions) -> None:
    del node.nodes[2]
    run = node.invoke(HOMES[0])
    waiting = node.start(ActionTaskPoll(NS, b"w", HOMES))
    node.wait(1)
    assert waiting.given
    assert node.status(run).status == RUNNING


def test_runs_that_died_with_a_worker_have_their_last_attempt_apart(node: Actions) -> None:
    node.do(ActionRegister(NS, A, 5000, 2))
    runs = {node.invoke(), node.invoke()}
    assert {node.taken(b"dies"), node.taken(b"dies")} == runs
    node.wait(10)
    first = node.taken()
    assert first in runs
    fresh = node.invoke()
    assert node.taken() == fresh
    waiting = node.start(ActionTaskPoll(NS, b"w", HOMES))
    node.wait(1)
    assert not waiting.given
    node.run(ActionComplete(NS, b"w", A, first, b""), node=2)
    node.wait(0.5)
    assert sorted(node.status(run).status for run in runs) == [RUNNING, COMPLETED]
