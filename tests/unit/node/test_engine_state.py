"""What partitions keep for the engine: its runs, its keys, and who listens to events."""

import json

import pytest

from cluster import levels
from cluster.primitives.runs import event_listeners, inputs, posts
from cluster.primitives.runs.delivery import to_posts
from cluster.primitives.runs.system import needs_engine
from cluster.primitives.table import level_of
from cluster.state.store import Table
from flo.wire.messages import engine
from flo.wire.messages import run as wire
from flo.wire.messages.engine_terms import AFTER_MARK, ENGINE, NAME_MARK, mark, name_key, value_at
from flo.wire.messages.run_ids import near_engine_id, new_id
from flo.wire.messages.run_rules import CancelOnEventRule, RunSchedulingRules
from flo.wire.routing import partition_of
from flo.wire.run_terms import PATHS_MAX, FunctionDefineMode, NextRunAction, RunState, StepStatus
from flo.wire.runs.run_ops import COMMIT
from flo.wire.status import Reason
from tests.unit.node.event_kit import event, listeners, take
from tests.unit.node.run_kit import NS, call, done, receive


def test_only_the_engine_takes_its_runs_and_sees_their_last_step(runs):
    assert not runs.partition(1).read_applied(needs_engine)
    runs.rule(b"w", engine=True, version=4)
    assert runs.partition(1).read_applied(needs_engine)
    run, _ = runs.start(b"w"), runs.start()
    assert runs.take(b"w") == ()
    ((namespace, task),) = take(runs)
    assert (namespace, task.run, task.version) == (NS, run, 4)
    runs.report(task, steps=(done(b"a"), receive(b"m")), memo=b"memo")
    runs.send(run, b"m", b"yes")
    ((_, task),) = take(runs)
    assert (task.memo, task.step_count, [step.output for step in task.steps]) == (
        b"memo",
        2,
        [b"yes"],
    )
    runs.report(task, NextRunAction.TIME_OUT, output=b"late")
    details = runs.get(run)
    assert (details.summary.state, details.error, details.memo) == (
        RunState.TIMED_OUT,
        b"late",
        b"memo",
    )


def test_a_waiting_take_gets_a_run_that_starts_later(runs):
    runs.rule(b"w", engine=True)
    waiting = runs.cluster.start(engine.EngineTaskPoll(ENGINE, 1, b"w", wait_ms=5000))
    run = runs.start(b"w")
    assert [each.task.run for each in waiting.answer.tasks] == [run]


@pytest.mark.parametrize(("slot", "make_id"), [(1, near_engine_id), (2, new_id)])
def test_a_call_and_its_answer_share_their_entries_with_waiting_takes(runs, slot, make_id):
    def entries():
        return [runs.partition(each).replica.applied_index for each in sorted({1, slot})]

    runs.rule(b"w", engine=True)
    runs.start(b"w")
    ((_, task),) = take(runs)
    for number in (1, 2):  # The first round also opens sessions.
        worker = runs.cluster.start(runs.taking(slot=slot, wait_ms=5000))
        waiting = runs.cluster.start(engine.EngineTaskPoll(ENGINE, 1, b"w", wait_ms=5000))
        runs.cluster.settle()
        child = wire.RunStart(NS, make_id(slot, number, 2**63), b"f", b"")
        before = entries()
        runs.report(task, steps=(call(child.run),), posts=(child,))
        runs.report(worker.answer.tasks[0], NextRunAction.COMPLETE)
        ((_, task),) = waiting.answer.tasks
    assert task.step_count == 2
    assert entries() == [each + 2 for each in before]


def test_a_function_stays_with_its_server_and_a_disabled_one_starts_nothing(runs):
    assert runs.rule(engine=True).reason == Reason.CONDITION_FAILED
    assert runs.rule(disabled=True).functions[0].rules == RunSchedulingRules(disabled=True)
    assert "disabled" in runs.ask(runs.starting()).message


def test_the_history_of_a_run_is_read_from_its_beginning(runs):
    runs.rule(b"w", engine=True)
    run = runs.start(b"w")
    ((_, task),) = take(runs)
    for number in (1, 2):
        runs.report(
            task,
            NextRunAction.GO_ON,
            number,
            notes=(wire.RunHistoryEntry(b"n%d" % number, b""),) * 100,
        )
    page = runs.ask(engine.RunHistoryRead(NS, run, 99, 2))
    assert (page.first, [note.kind for note in page.notes], page.more) == (99, [b"n1", b"n2"], True)
    assert {note.kind for note in runs.get(run).notes} == {b"n2"}


def test_a_name_goes_with_its_run(runs):
    runs.rule(b"w", wire.FunctionRunSettings(keep_ms=1000), engine=True)
    start = runs.starting(b"w", labels=(mark(NAME_MARK, "order-7"),))
    key, home = name_key(b'"order-7"'), partition_of(NS, b'"order-7"', 4)
    absent, write = (wire.ExpectedVersion(key, 0),), (engine.SystemKeyChange(key, start.run),)
    commit = engine.SystemKeysCommit(NS, home, absent, write, (start,))
    runs.ask(commit)
    assert runs.ask(commit).reason == Reason.CAS_MISMATCH
    runs.report(take(runs)[0].task, NextRunAction.COMPLETE)
    assert runs.ask(engine.SystemKeysRead(NS, home, key)).rows[0].value == start.run
    runs.advance(2)
    assert runs.ask(engine.SystemKeysRead(NS, home, key)).rows == ()


@pytest.mark.parametrize("prefix", [b"\x01dir/", b"\x01dir/key"])
def test_a_read_of_system_keys_waits_for_a_change(runs, prefix):
    seen = runs.ask(engine.SystemKeysRead(NS, 1, prefix)).digest
    waiting = runs.cluster.start(engine.SystemKeysRead(NS, 1, prefix, seen=seen, wait_ms=5000))
    assert not waiting.given
    runs.ask(engine.SystemKeysCommit(NS, 1, writes=(engine.SystemKeyChange(b"\x01dir/key", b"v"),)))
    assert [row.value for row in waiting.answer.rows] == [b"v"]


def test_a_wait_hears_only_a_later_record_with_its_value_and_only_once(runs):
    task = runs.held()
    runs.report(task, steps=(event(b"paid", b"05", b"id", b"7"), event(b"paid", b"05", ms=1000)))
    assert set(runs.ask(engine.EventMatchPathsRequest(NS, 1, (b"paid",))).paths[0]) == {b"", b"id"}
    matches = [
        (b"paid", b"id", value, at)
        for value, at in ((b"7", b"05"), (b"8", b"06"), (b"7", b"07"), (b"7", b"08"))
    ]
    assert listeners(runs, *matches) == (((2, task.run, 0),), False)
    hear = engine.RunDeliverEvent(NS, task.run, 0, b"07", b"first")
    tries = (hear._replace(position=b"05"), hear, hear._replace(data=b"second"))
    assert [runs.ask(each).changed for each in tries] == [False, True, False]
    runs.advance(1)
    ends = [(step.status, step.output) for step in runs.take()[0].steps]
    assert ends == [(StepStatus.DONE, b"first"), (StepStatus.ELAPSED, b"")]
    assert runs.ask(engine.EventMatchPathsRequest(NS, 1, (b"paid",))).paths == ((),)


def test_an_event_cancels_the_runs_with_its_value(runs):
    runs.rule(cancel_on=(CancelOnEventRule(b"stop", b"id"),))
    run = runs.start(data=b'{"id": "a"}', labels=(mark(AFTER_MARK, "05"),))
    runs.start(data=b'{"id": "b"}'), runs.start(data=b"no JSON")
    assert len(runs.take(limit=3)) == 3, "a mark asks nothing of workers"
    assert listeners(runs, (b"stop", b"id", b'"a"', b"05")).listeners == ()
    assert listeners(runs, (b"stop", b"id", b'"a"', b"06")).listeners == ((0, run, None),)
    assert runs.ask(engine.RunDeliverEvent(NS, run, None, b"06", b"why")) == (
        True,
        RunState.CANCELLED,
    )


def test_a_page_of_listeners_ends_when_their_cancels_have_many_waits_to_cut(runs, monkeypatch):
    monkeypatch.setattr(event_listeners, "CUTS_MAX", 5)
    runs.rule(cancel_on=(CancelOnEventRule(b"stop"),))
    for _ in range(3):
        runs.report(runs.held(), steps=(receive(b"m"),) * 3)
    page = listeners(runs, (b"stop", b"", b"", b"06"))
    assert (len(page.listeners), page.more) == (2, True)


def test_too_many_paths_fail_the_run(runs):
    task = runs.held()
    waits = tuple(event(b"e", b"", b"p%d" % number, b"1") for number in range(PATHS_MAX + 1))
    assert "different paths" in runs.report(task, steps=waits).message
    assert runs.state(task.run) == RunState.FAILED


@pytest.mark.parametrize("text", ["1.50", "1e3", "-7", "true", '"\\u00e9"', "null", "[1]"])
def test_inputs_and_events_have_the_same_values(text):
    data = '{"a": {"b": %s}}' % text  # noqa: UP031
    assert inputs.value_at(data.encode(), b"a.b") == value_at(json.loads(data), b"a.b")


def test_a_mark_needs_the_level_that_knows_it(runs):
    for labels, level in (((b"gpu=true",), levels.RUNS), ((mark(AFTER_MARK, "0"),), levels.ENGINE)):
        (post,) = to_posts((runs.starting(labels=labels),))
        assert level_of((post[0], 0, 0, 0, *post[1:])) == level
        assert level_of((COMMIT, 0, 0, 0, 0, (), (), (post,))) == level


def test_cancels_that_an_entry_has_no_room_for_come_by_post(runs, monkeypatch):
    runs.rule(cancel_on=(CancelOnEventRule(b"stop"),))
    started = [runs.start() for _ in range(8)]
    monkeypatch.setattr(posts, "ENTRY_ROOM", 4096)
    cancels = tuple(engine.RunDeliverEvent(NS, run, None, b"01", b"why") for run in started)
    runs.ask(engine.SystemKeysCommit(NS, 1, posts=cancels))
    runs.advance(1)
    assert runs.partition(1).read_applied(lambda txn: txn.get(Table.META, b"in\x00\x01")), (
        "no delivery"
    )
    assert {runs.state(run) for run in started} == {RunState.CANCELLED}


def test_an_action_cannot_delete_a_function_of_the_engine(runs):
    runs.rule(b"w", engine=True)
    assert (
        runs.ask(wire.FunctionDefine(NS, 1, b"w", FunctionDefineMode.DELETE)).reason
        == Reason.CONDITION_FAILED
    )
