"""A run's history as a list. A *mark* is the place and type of an entry, and costs little to make;
only those of a page become entries."""

import re
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from flo._util.display import span
from flo.functions._history.conversions import HIDDEN_NOTES
from flo.functions._history.core import History, RunFinalOutcome, has_succeeded
from flo.functions._store import step_ids
from flo.functions._store.values import text_of
from flo.functions.run_types import STATES, RunEntry
from flo.wire.messages.run import Step
from flo.wire.run_terms import RunState, StepKind, StepStatus

COMPENSATE = b"compensate:"
"""It begins the name of an undo of Ironflow's SDKs."""

_CREATED, _EARLY_NOTE, _STARTED, _STEP, _NOTE, _END = range(6)
"""The order within a millisecond."""
_QUOTED_CHARACTERS = 200
_PLACE = re.compile(r"([0-9]{1,20})\.([0-9])\.([0-9]{1,20})")
_NOTE_TYPES = {
    b"paused": "run.paused",
    b"resumed": "run.resumed",
    b"retried": "run.retried",
    b"blocked": "run.blocked",
    b"failed": "attempt.failed",
    b"lost": "attempt.lost",
}
_ENDINGS = {
    StepStatus.DONE.value: "completed",
    StepStatus.FAILED.value: "failed",
    StepStatus.ELAPSED.value: "timed_out",
}
_SENTENCES = {
    "run.created": "The run was created",
    "run.started": "A worker took the run",
    "run.paused": "The run was paused",
    "run.resumed": "The run was resumed",
    "run.retried": "The run was retried",
    "run.blocked": "The run was blocked",
    "run.completed": "The run completed",
    "run.failed": "The run failed",
    "run.cancelled": "The run was cancelled",
    "run.timed_out": "The run timed out",
    "attempt.failed": "An attempt failed",
    "attempt.lost": "An attempt was lost",
    "saga.rollback.started": "The rollback began",
    "saga.rollback.ended": "The rollback ended",
    "history.trimmed": "Earlier attempts, pauses and retries are no longer kept",
}
_SUBJECTS = {
    StepKind.SLEEP.value: "The sleep",
    StepKind.RECEIVE.value: "The wait for the message",
    StepKind.EVENT.value: "The wait for the event",
    StepKind.CALL.value: "The call of",
    StepKind.TRY.value: "An attempt of the step",
}
_VERBS = {
    "started": "began",
    "timed_out": "timed out",
    "cancelled": "was abandoned",
    "registered": "was registered",
    "patched": "was patched",
    "injected": "had its output replaced",
}
_ROLLBACK_TYPES = {
    step_ids.ROLLBACK: "saga.rollback.started",
    step_ids.ROLLED_BACK: "saga.rollback.ended",
    step_ids.REOPENED: "saga.rollback.ended",
}
_REGISTERED = "saga.compensation.registered"
_ROUTINE = ("step.started", "step.completed", "step.cancelled", _REGISTERED, "note")
_TRY, _INSTANT = StepKind.TRY.value, (StepKind.VALUE.value, StepKind.POST.value)
_OPEN = StepStatus.OPEN.value


class EntryPosition(NamedTuple):
    at_ms: int
    rank: int
    turn: int
    type: str
    source: int = 0
    """The number of its step, note or end."""

    @property
    def is_significant(self) -> bool:
        return self.type not in _ROUTINE

    @property
    def place(self) -> str:
        """It names the entry, and is the cursor behind it."""
        return f"{self.at_ms}.{self.rank}.{self.turn}"


def marks_of(history: History) -> list[EntryPosition]:
    """Oldest first."""
    found = [EntryPosition(history.summary.created_ms, _CREATED, 0, "run.created")]
    if history.started_ms is not None:
        found.append(EntryPosition(history.started_ms, _STARTED, 0, "run.started"))
        found += _step_marks(history, history.started_ms)
    found += _note_marks(history)
    found.sort()
    return found


def behind(marks: Sequence[EntryPosition], place: str) -> Sequence[EntryPosition]:
    """The marks after a place; all without one. Raises ValueError."""
    if not place:
        return marks
    found = _PLACE.fullmatch(place)
    if found is None:
        raise ValueError("invalid history cursor: pass the previous page's cursor")
    return marks[bisect_right(marks, tuple(map(int, found.groups())), key=lambda it: it[:3]) :]


def _step_marks(history: History, started_ms: int) -> Iterator[EntryPosition]:
    for number, step in enumerate(history.originals):
        began_ms = max(step.began_ms, started_ms)
        if step.kind == _TRY:
            # Its status and its end are those of the pause. Without an id it repeats a note.
            if step.id:
                yield EntryPosition(began_ms, _STEP, 2 * number, "step.failed", number)
            continue
        if step.id.startswith(step_ids.MISMATCH):
            continue  # The block and the edit that accepts it have entries.
        if step.id in _ROLLBACK_TYPES or step.id.startswith(step_ids.COMPENSATE):
            what = _ROLLBACK_TYPES.get(step.id, _REGISTERED)
            yield EntryPosition(began_ms, _STEP, 2 * number + 1, what, number)
            continue
        family = "saga.compensation." if _is_undo(step) else "step."
        if step.kind not in _INSTANT:
            yield EntryPosition(began_ms, _STEP, 2 * number, family + "started", number)
        if step.status != _OPEN:
            ending = "completed" if has_succeeded(step) else _ENDINGS.get(step.status, "cancelled")
            yield EntryPosition(
                max(step.ended_ms, began_ms), _STEP, 2 * number + 1, family + ending, number
            )


def _is_undo(step: Step) -> bool:
    is_inside = step.id.startswith(step_ids.UNDO) and not step.id.startswith(step_ids.REPEAT)
    return is_inside or step.name.startswith(COMPENSATE)


def _note_marks(history: History) -> Iterator[EntryPosition]:
    notes = history.notes
    early = {note.at_ms for note in notes.values() if note.kind in (b"resumed", b"retried")}

    def mark(at_ms: int, turn: int, what: str, source: int) -> EntryPosition:
        return EntryPosition(at_ms, _EARLY_NOTE if at_ms in early else _NOTE, turn, what, source)

    for index, end in enumerate(history.ends):
        what = f"run.{STATES[end.state]}"
        if end.retry is None:
            yield EntryPosition(end.at_ms, _END, 0, what, index)
        else:
            yield mark(end.at_ms, 3 * end.retry + 1, what, index)
    causes = {end.cause for end in history.ends}
    expected, trimmed = 0, None
    for number, note in notes.items():
        if number != expected:
            trimmed = mark(note.at_ms, 3 * number, "history.trimmed", number)
        expected = number + 1
        if number in history.edits:
            yield mark(note.at_ms, 3 * number + 2, f"step.{history.edits[number].kind}", number)
        elif number not in causes and note.kind not in HIDDEN_NOTES:
            yield mark(note.at_ms, 3 * number + 2, _NOTE_TYPES.get(note.kind, "note"), number)
    if trimmed is not None:
        yield trimmed


def entry_of(history: History, mark: EntryPosition) -> RunEntry:
    at_ms, rank, _, what, source = mark
    if rank == _STEP:
        return _step_entry(history.originals[source], mark)
    if what.startswith("step."):
        return _edit_entry(history, mark)
    if what == "note":
        kind, detail, _ = history.notes[source]
        said = _with(_quoted(kind).replace("_", " ").capitalize(), detail)
        return RunEntry(at_ms, what, said, False, output=detail)
    if what.startswith("attempt.") or what == "run.blocked":
        error = history.notes[source].detail
        return RunEntry(at_ms, what, _with(_SENTENCES[what], error), True, output=error)
    if what.removeprefix("run.") in STATES:
        return _end_entry(history, history.ends[source], what)
    return RunEntry(at_ms, what, _SENTENCES[what], True)


def _step_entry(step: Step, mark: EntryPosition) -> RunEntry:
    if step.id in _ROLLBACK_TYPES:
        is_unfinished = bool(step.output) and step.id != step_ids.ROLLBACK
        said = _with(_SENTENCES[mark.type] + " unfinished" * is_unfinished, step.output)
        return RunEntry(mark.at_ms, mark.type, said, True, mark.source, output=step.output or None)
    verb = mark.type.rpartition(".")[2]
    said, output = f"{_subject(step)} {_VERBS.get(verb, verb)}", None
    if verb == "failed":
        output = step.detail if step.kind == StepKind.POST else step.output
        said = _with(said, output)
    elif verb == "completed":
        said += f" after {span(step.ended_ms - step.began_ms)}" if step.kind in _SUBJECTS else ""
        output = None if step.kind == StepKind.SLEEP else step.output
    name = text_of(step.name)
    return RunEntry(mark.at_ms, mark.type, said, mark.is_significant, mark.source, name, output)


def _edit_entry(history: History, mark: EntryPosition) -> RunEntry:
    edit = history.edits[mark.source]
    step, made = history.steps[edit.step], history.edits_of[edit.step]
    before = next(count for count, each in enumerate(made) if each is edit)
    said = f"{_subject(step)} {_VERBS[edit.kind]}" + (
        edit.by and f" by {_quoted(edit.by.encode())}"
    )
    return RunEntry(
        edit.at_ms,
        mark.type,
        _with(said, edit.reason.encode()),
        significant=True,
        step=edit.step,
        name=text_of(step.name),
        output=history.output_after(edit.step, before + 1),
        former=None if not before and history.originals[edit.step].status == _OPEN else edit.former,
        reason=edit.reason,
        by=edit.by,
    )


def _end_entry(history: History, end: RunFinalOutcome, what: str) -> RunEntry:
    if end.state == RunState.CANCELLED:
        reason = end.text if end.cause is None else history.notes[end.cause].detail
        return RunEntry(
            end.at_ms, what, _with(_SENTENCES[what], reason), True, reason=text_of(reason)
        )
    error = b"" if end.state == RunState.COMPLETED else end.text
    return RunEntry(end.at_ms, what, _with(_SENTENCES[what], error), True, output=end.text)


def _subject(step: Step) -> str:
    name, subject = (
        text_of(step.name.removeprefix(COMPENSATE)),
        _SUBJECTS.get(step.kind, "The step"),
    )
    if step.id.startswith(step_ids.COMPENSATE):
        name, subject = name.removeprefix("compensate "), "The compensation"
    elif step.id.startswith(step_ids.CUT):
        subject = "The interrupted step"
    elif step.id.startswith((step_ids.RUNNING, step_ids.LEFT)):
        subject = "The compensation of"
    elif _is_undo(step):
        subject = "An attempt of the compensation" if step.kind == _TRY else "The compensation"
    is_unnamed = not name or (step.kind == StepKind.SLEEP and name == "sleep")
    return subject if is_unnamed else f"{subject} '{name}'"


def _with(sentence: str, detail: bytes) -> str:
    return f"{sentence}: {_quoted(detail)}" if detail else sentence


def _quoted(detail: bytes) -> str:
    """The beginning of a text, on one line."""
    text = " ".join(text_of(detail[: 4 * _QUOTED_CHARACTERS + 4]).split())
    return text if len(text) <= _QUOTED_CHARACTERS else f"{text[:_QUOTED_CHARACTERS]}..."
