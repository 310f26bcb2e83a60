"""Edits of steps, the deletion of runs, long histories, and the commands that need level 11."""

import pytest

from cluster import levels
from cluster.primitives.runs.delivery import to_posts
from cluster.primitives.runs.layouts import DELIVER
from cluster.primitives.table import REQUESTS, SINCE, level_of
from flo.wire import run_terms as terms
from flo.wire.messages import run as wire
from flo.wire.messages.engine import FunctionDefineWithRules, SystemKeysCommit
from flo.wire.messages.engine_terms import EVENTS, KEPT_S
from flo.wire.messages.run_edits import HEAD_BYTES_MAX, StepEdit, decode_edited, encode_edit
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.messages.stream import Retention, StreamCreate
from flo.wire.run_terms import NextRunAction, RunControlAction, RunState, StepStatus
from flo.wire.status import Reason
from tests.unit.node.export_kit import copy_of
from tests.unit.node.run_kit import NS, done, notes_of, receive

HEAD = b'{"kind":"injected"}'


def waiting(runs, output=b"old"):
    task = runs.held()
    runs.report(task, steps=(done(b"a", output), receive(b"m")))
    return task.run


def edit(runs, run, step, output):
    return runs.order(run, RunControlAction.EDIT, step, encode_edit(HEAD, output))


async def test_an_edit_keeps_the_whole_former_output(runs):
    large = b"x\n" * (terms.DATA_BYTES_MAX // 2)
    run = waiting(runs, large)
    ended_ms = runs.get(run).steps[0].ended_ms
    assert edit(runs, run, 0, b"new\nlines") == wire.RunControlResult(True, RunState.READY)
    edit(runs, run, 1, b"message")
    for each in (runs, await copy_of(runs)):
        assert [decode_edited(note.detail) for note in notes_of(each, run)] == [
            StepEdit(0, StepStatus.DONE, ended_ms, HEAD, large),
            StepEdit(1, StepStatus.OPEN, 0, HEAD, b""),
        ]
        details = each.get(run)
        assert [step.output for step in details.steps] == [b"new\nlines", b"message"]
        assert len(details.notes[0].detail) == terms.TEXT_BYTES_MAX


def test_wrong_edits_change_nothing(runs):
    run, held = waiting(runs), runs.held()
    for data in (b"no line", b"x" * (HEAD_BYTES_MAX + 1) + b"\n"):
        assert "must begin with a line" in runs.order(run, RunControlAction.EDIT, 0, data).message
    assert edit(runs, run, 2, b"").reason == Reason.OUT_OF_RANGE
    assert edit(runs, held.run, 0, b"").reason == Reason.CONDITION_FAILED
    assert (
        runs.report(held, notes=(wire.RunHistoryEntry(b"edited", b""),)).reason == Reason.MALFORMED
    )
    runs.rule(b"w", engine=True)
    assert "workflow" in edit(runs, runs.start(b"w"), 0, b"").message
    assert not notes_of(runs, run)
    with pytest.raises(ValueError, match="one line"):
        encode_edit(b"{\n}", b"")


def test_edits_count_towards_the_bytes_of_a_run(runs):
    # The first edit keeps a small output, and takes the minimum. Without that one more would fit.
    size = terms.RUN_BYTES_MAX // 17 - HEAD_BYTES_MAX // 20
    run, outputs = waiting(runs), [b"%c" % (65 + n) * size for n in range(17)]
    assert all(edit(runs, run, 0, each).changed for each in outputs[:16])
    assert "bytes of data" in edit(runs, run, 0, outputs[16]).message
    assert runs.get(run).steps[0].output == outputs[15]


@pytest.mark.extended(after=1)
async def test_later_notes_push_out_all_but_edits(runs):
    run = waiting(runs)
    edit(runs, run, 0, b"new")
    (task,) = runs.take()
    for number in range(1, 12):
        notes = (wire.RunHistoryEntry(b"n%d" % number, b"x" * 2000),) * 100
        runs.report(task, NextRunAction.GO_ON, number, notes=notes)
    for each in (runs, await copy_of(runs)):
        edited, *others = notes_of(each, run)
        assert decode_edited(edited.detail).output == b"old"
        assert others[0].kind == b"n2"
        assert [len(note.detail) for note in others] == [1024] * 900 + [2000] * 100
        assert {note.kind for note in each.get(run).notes} == {b"n11"}


@pytest.mark.parametrize("keep_ms", [0, 5000])
def test_only_an_ended_run_is_deleted(runs, keep_ms):
    runs.define(keep_ms=keep_ms)
    run = waiting(runs)
    assert "cancel it first" in runs.order(run, RunControlAction.DELETE).message
    runs.order(run, RunControlAction.CANCEL)
    assert runs.order(run, RunControlAction.DELETE) == wire.RunControlResult(
        True, RunState.CANCELLED
    )
    assert runs.order(run, RunControlAction.DELETE).reason == Reason.NOT_FOUND
    runs.advance(10)
    assert runs.audit() == []


def level_needed(body):
    operation = REQUESTS[type(body)]
    assert operation.code in SINCE
    return level_of((operation.code, 0, 0, 0, *operation.arguments(body)))


def test_what_is_new_needs_level_11_wherever_it_stands():
    order, rule = (
        wire.RunControl(NS, bytes(16), RunControlAction.PATCH),
        FunctionDefineWithRules(NS, 0, b"f"),
    )
    new = [order._replace(order=each) for each in (RunControlAction.EDIT, RunControlAction.DELETE)]
    new += [
        rule._replace(rules=each)
        for each in (RunSchedulingRules(release_paused=True), RunSchedulingRules(sticky_ms=1))
    ]
    for body in (order, rule, *new):
        report = wire.RunTaskReport(NS, bytes(16), 1, 1, b"w", NextRunAction.CANCEL, posts=(body,))
        needed = {
            level_needed(each) for each in (body, report, SystemKeysCommit(NS, 0, posts=(body,)))
        }
        needed.add(level_of((DELIVER, 0, 0, 0, 0, (1,), to_posts((body,)))))
        assert (needed == {levels.HISTORY}) if body in new else (max(needed) == levels.ENGINE)
    kept = StreamCreate(NS, EVENTS, 1, Retention(max_age_s=KEPT_S))
    assert level_needed(kept) == levels.HISTORY
    assert level_needed(kept._replace(stream=b"other")) == levels.FIRST
