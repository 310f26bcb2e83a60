"""The history of a run, derived from records that are made up here."""

import json
from random import Random

import pytest

from flo.functions._history.core import History
from flo.functions._history.edits import edit_in, head_of
from flo.functions._history.entries import behind, entry_of, marks_of
from flo.functions._history.past import past_of
from flo.wire.messages.run import RunDetails, RunHistoryEntry, RunSummary, Step
from flo.wire.messages.run_edits import EDITED, HEAD_BYTES_MAX, StepEdit, encode_edited
from flo.wire.run_terms import RunState, StepKind, StepStatus

BLANK = RunSummary._make([0] * len(RunSummary._fields))._replace(
    run=bytes(16),
    function=b"f",
    worker=b"",
    created_ms=1000,
    key=b"",
    error=b"",
    tags=(),
    not_undone=b"",
)
TEXTS = (b"", b"1", b'{"a":1}', b"broken", b"\xff", b"[" * 1000, b"step 1 was: 2", b"a\nb\nc")
HEADS = (*TEXTS, b'{"kind":"injected","reason":"\\ud800","by":7}', head_of("patched", "why"))
KINDS = (b"failed", b"lost", b"cancelled", b"paused", b"resumed", b"retried", b"patched", b"odd")


def step(name, began_ms, ended_ms, status=StepStatus.DONE, output=b"1"):
    return Step(name, name, StepKind.STEP, status, output, b"", b"", 0, began_ms, ended_ms)


def history_of(steps, notes=(), **fields):
    return History(RunDetails(BLANK._replace(**fields)), steps, dict(enumerate(notes)))


def told(history):
    entries = [entry_of(history, mark) for mark in marks_of(history)]
    return [(each.at_ms, each.type, each.name) for each in entries if each.name]


def test_the_steps_of_one_report_follow_each_other_if_there_was_time():
    steps = [step(b"a", 1090, 1100), step(b"b", 1050, 1100)]
    history = history_of(steps, taken_ms=1030)
    assert told(history) == [
        (1040, "step.started", "a"),
        (1050, "step.completed", "a"),
        (1050, "step.started", "b"),
        (1100, "step.completed", "b"),
    ]
    then = past_of(history, 1060).details()
    assert (then.status.state, [it.status for it in then.steps]) == ("running", ["done", "open"])
    assert past_of(history, 1010).details().status.state == "ready"
    assert [at_ms for at_ms, _, _ in told(history_of(steps, taken_ms=1050))] == [
        *(1050, 1090, 1100, 1100)
    ]


def test_a_step_is_dropped_by_the_retry_before_its_repetition():
    dropped = StepStatus.DROPPED
    steps = [
        step(b"a", 1001, 1002, dropped),
        step(b"b", 1003, 1004, dropped, b"broken"),
        step(b"b", 1011, 1012, dropped, b"broken"),
        step(b"a", 1021, 1022),
    ]
    notes = [
        RunHistoryEntry(kind, b"broken", at_ms)
        for failed_ms, retried_ms in ((1004, 1010), (1012, 1020))
        for kind, at_ms in ((b"failed", failed_ms), (b"retried", retried_ms))
    ]
    history = history_of(steps, notes, state=RunState.HELD)
    assert history.dropped_ms == {0: 1020, 1: 1010, 2: 1020}
    then = past_of(history, 1015).details()
    assert [each.status for each in then.steps] == ["done", "dropped", "failed"]
    assert (then.status.state, then.status.ended_ms, then.error) == ("failed", 1012, "broken")


@pytest.mark.parametrize("reason", ["é" * 5000, "\x01" * 5000, "a\nb", ""])
def test_a_head_fits_whatever_the_reason(reason):
    head = head_of("injected", reason, "\x02" * 300)
    assert len(head) <= HEAD_BYTES_MAX
    edit = edit_in(RunHistoryEntry(EDITED, encode_edited(StepEdit(0, 1, 0, head, b"1"))))
    assert (edit.kind, reason.startswith(edit.reason), bool(edit.reason)) == (
        ("injected", True, bool(reason))
    )


def random_history(rng):
    def time():
        return rng.randrange(1000, 1020)

    def note(at_ms):
        if rng.random() < 0.7:
            return RunHistoryEntry(rng.choice(KINDS), rng.choice(TEXTS), at_ms)
        edited = StepEdit(rng.randrange(-1, 8), rng.randrange(3), time(), *rng.sample(HEADS, 2))
        return RunHistoryEntry(
            EDITED, rng.choice([encode_edited(edited), rng.choice(TEXTS)]), at_ms
        )

    kinds = [kind for kind in StepKind if kind != StepKind.EVENT]
    steps = [
        step(rng.choice(TEXTS), *sorted((time(), time())), rng.choice(list(StepStatus)))._replace(
            kind=rng.choice(kinds), output=rng.choice(TEXTS)
        )
        for _ in range(rng.randrange(7))
    ]
    notes = map(note, sorted(time() for _ in range(rng.randrange(9))))
    state = rng.choice(list(RunState))
    return history_of(steps, notes, state=state, ended_ms=1020 * (state >= RunState.COMPLETED))


def test_any_record_gives_a_history_with_cursors_and_moments():
    rng = Random(26)
    for _ in range(300):
        history = random_history(rng)
        marks = marks_of(history)
        assert marks[0].type == "run.created"
        for count, mark in enumerate(marks, 1):
            assert behind(marks, mark.place) == marks[count:]
            entry = entry_of(history, mark)
            assert entry.significant == mark.is_significant
            assert json.dumps([entry.summary, entry.reason], ensure_ascii=False).encode()
            then = past_of(history, mark.at_ms).details()
            assert all(each.began_ms <= mark.at_ms for each in then.steps)
            assert all(each.at_ms <= mark.at_ms for each in then.notes)
