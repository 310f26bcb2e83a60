"""Converts answers about functions and runs to the public types."""

from collections.abc import Sequence
from dataclasses import fields, replace
from typing import Literal

from flo.functions._history.edits import edit_in
from flo.functions._history.excerpts import OMITTED
from flo.functions._store.argument_digests import ARGUMENTS_NOTE
from flo.functions._store.progress_values import progress_in
from flo.functions._store.step_fingerprints import PAGE_NOTE
from flo.functions._store.tags import decode_tags
from flo.functions._store.values import UNKNOWN, text_of
from flo.functions.run_types import STATES, FunctionInfo, RunDetails, RunInfo, RunNote, RunStep
from flo.wire.messages import run as wire
from flo.wire.messages.engine_terms import MARK, decode_listen
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import EVENT_CURSORS, RunState, StepKind, StepStatus

TRACEBACK = b"traceback"
"""The kind of the note in which a worker tells where the code has failed."""
HIDDEN_NOTES = (PAGE_NOTE, ARGUMENTS_NOTE, TRACEBACK, EVENT_CURSORS)
"""Kinds that are no events of a run's history."""

_LISTED = tuple(each.name for each in fields(RunInfo) if each.name not in ("traceback", "unserved"))
_ROLLBACKS: tuple[Literal["running", "finished", "unfinished"] | None, ...] = (
    None,
    "running",
    "finished",
    "unfinished",
)
_OTHER_ENDS = (b"retried", b"continued", b"lost", b"cancelled")
"""A traceback before such a note is not that of the run's error."""


def listed_fields(run: RunInfo) -> dict[str, object]:
    """The JSON form of a run in a list."""
    return {name: getattr(run, name) for name in _LISTED}


def shown_fields(run: RunInfo) -> dict[str, object]:
    """The JSON form of the status of one run."""
    return {**listed_fields(run), "traceback": run.traceback}


def status_of(run: wire.RunSummary) -> RunInfo:
    return RunInfo(
        id=format_id(run.run),
        function=text_of(run.function),
        state=STATES[run.state],
        paused=bool(run.paused),
        version=run.version,
        priority=run.priority,
        attempt=run.attempt,
        failures=run.failures,
        worker=text_of(run.worker) or None,
        created_ms=run.created_ms,
        taken_ms=run.taken_ms or None,
        ended_ms=run.ended_ms or None,
        due_ms=run.due_ms or None,
        step_count=run.step_count,
        waits=run.waits,
        messages=run.messages,
        blocked=text_of(run.blocked) if run.blocked else None,
        key=text_of(run.key) or None,
        error=text_of(run.error) or None,
        tags=decode_tags(run.tags),
        rollback=_ROLLBACKS[run.rollback],
        not_undone=text_of(run.not_undone) or None,
    )


def step_of(number: int, step: wire.Step) -> RunStep:
    return RunStep(
        number=number,
        id=text_of(step.id),
        name=text_of(step.name),
        kind=StepKind(step.kind).name.lower(),
        status=StepStatus(step.status).name.lower(),
        output=_match_of(step) if _is_listening(step) else step.output,
        child=format_id(step.child) if step.child else None,
        detail=text_of(step.detail),
        began_ms=step.began_ms,
        ended_ms=step.ended_ms or None,
    )


def _is_listening(step: wire.Step) -> bool:
    """A wait in the past has lost what it matched."""
    return step.kind == StepKind.EVENT and step.status == StepStatus.OPEN and bool(step.output)


def _match_of(step: wire.Step) -> bytes:
    _, path, value = decode_listen(step.output)
    return path and path + b"=" + value


def whole_status_of(run: wire.RunDetails) -> RunInfo:
    """With the whole error, and its traceback."""
    assert run.summary is not None, "the run's summary is missing from the response"
    error = None if run.summary.state == RunState.COMPLETED else _error_of(run)
    traceback = _traceback_in(run.notes) if error else None
    return replace(status_of(run.summary), error=error, traceback=traceback)


def _error_of(run: wire.RunDetails) -> str | None:
    has_failed = run.summary is not None and run.summary.state > RunState.COMPLETED
    return text_of((has_failed and run.output) or run.error) or None


def _traceback_in(notes: Sequence[wire.RunHistoryEntry]) -> str | None:
    for note in reversed(notes):
        if note.kind == TRACEBACK:
            return text_of(note.detail) or None
        if note.kind in _OTHER_ENDS:
            break
    return None


def details_of(
    run: wire.RunDetails, steps: Sequence[wire.Step], first: int = 0, before: Sequence[RunStep] = ()
) -> RunDetails:
    """`steps` begin with the number `first`, and follow those `before`."""
    assert run.summary is not None, "the run's summary is missing from the response"
    state = run.summary.state
    status = whole_status_of(run)
    converted = (
        *before,
        *[step_of(*each) for each in enumerate(steps, first) if each[1] is not OMITTED],
    )
    traceback = _traceback_in(run.notes)
    if traceback and any(each.kind == "try" and each.status == "open" for each in converted):
        status = replace(status, traceback=traceback)
    return RunDetails(
        status=status,
        input=run.input,
        output=run.output if state == RunState.COMPLETED else None,
        outcome=text_of(run.outcome),
        error=_error_of(run),
        labels=tuple(text_of(each) for each in run.labels if not each.startswith(MARK)),
        parent=format_id(run.parent) if run.parent else None,
        steps=converted,
        notes=tuple(_note_of(each) for each in run.notes if each.kind not in HIDDEN_NOTES),
        progress=progress_in(run.memo),
    )


def _note_of(note: wire.RunHistoryEntry) -> RunNote:
    if (edit := edit_in(note)) is not None:
        return RunNote("patched", f"step {edit.step} was: {text_of(edit.former)}", note.at_ms)
    return RunNote(text_of(note.kind), text_of(note.detail), note.at_ms)


_LIMITS = (
    "key",
    "concurrency",
    "release_waiting",
    "throttle_ms",
    "throttle_retries",
    "debounce_ms",
    "actor_key",
)


def function_of(parts: list[wire.FunctionInfo]) -> FunctionInfo:
    """Sums up a function over its partitions."""
    about = UNKNOWN.decode(parts[0].about, "about")
    app = about.get("app") if isinstance(about, dict) else None
    rules = parts[0].rules
    if isinstance(about, dict) and about.get("release_backoff"):
        rules = rules._replace(release_waiting=True)
    return FunctionInfo(
        name=text_of(parts[0].name),
        app=app if isinstance(app, str) else None,
        deleted=all(each.deleted for each in parts),
        attempts=parts[0].settings.attempts,
        counts={state: sum(each.counts[at] for each in parts) for at, state in enumerate(STATES)},
        wanted_version=max(each.wanted_version for each in parts),
        limits={
            name: text_of(value) if isinstance(value, bytes) else value
            for name in _LIMITS
            if (value := getattr(rules, name))
        },
    )
