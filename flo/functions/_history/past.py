"""A run as it was at an earlier time."""

from dataclasses import replace
from typing import NamedTuple

from flo._util.display import moment
from flo.exceptions import NotFoundError
from flo.functions._history.conversions import details_of, step_of
from flo.functions._history.core import History, RunFinalOutcome
from flo.functions._history.excerpts import OMITTED
from flo.functions.run_types import RunDetails
from flo.wire.messages import run as wire
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import NOTES_MAX, TEXT_BYTES_MAX, RunState, StepKind, StepStatus
from flo.wire.status import Ran, Reason

_OPEN, _DONE, _DROPPED = StepStatus.OPEN.value, StepStatus.DONE.value, StepStatus.DROPPED.value
_STEP, _TRY = StepKind.STEP.value, StepKind.TRY.value
_FAILURES = (b"failed", b"lost")


class PastRunState(NamedTuple):
    run: wire.RunDetails
    steps: dict[int, wire.Step]
    """By their numbers. One that a worker was running is open."""

    def details(self) -> RunDetails:
        steps = tuple([step_of(*each) for each in self.steps.items() if each[1] is not OMITTED])
        return replace(details_of(self.run, []), steps=steps)


def past_of(history: History, at_ms: int) -> PastRunState:
    """The run at the end of that millisecond. Raises NotFoundError."""
    now = history.summary
    if at_ms < now.created_ms:
        raise NotFoundError(
            f"run {format_id(now.run)} did not exist at that time: it was created at"
            f" {moment(now.created_ms)}, which is {now.created_ms} in unix milliseconds",
            reason=Reason.NOT_FOUND,
            ran=Ran.NO,
        )
    if at_ms >= history.changed_ms:
        return PastRunState(history.run, dict(enumerate(history.steps)))
    steps = _steps_at(history, at_ms)
    notes = [note for note in history.notes.values() if note.at_ms <= at_ms]
    end = _end_at(history, at_ms)
    summary, error = _summary_at(history, at_ms, steps, notes)
    output = b""
    if end is not None:
        summary = summary._replace(state=end.state, paused=False, ended_ms=end.at_ms)
        output, error = (end.text, b"") if end.state == RunState.COMPLETED else (b"", end.text)
    run = history.run._replace(
        summary=summary,
        output=output,
        outcome=history.run.outcome if end is not None and end.retry is None else b"",
        error=error,
        memo=b"",
        notes=tuple([it._replace(detail=it.detail[:TEXT_BYTES_MAX]) for it in notes[-NOTES_MAX:]]),
    )
    return PastRunState(run, steps)


def _end_at(history: History, at_ms: int) -> RunFinalOutcome | None:
    for end in history.ends:
        if end.at_ms <= at_ms and (end.retry is None or at_ms < history.notes[end.retry].at_ms):
            return end
    return None


def _steps_at(history: History, at_ms: int) -> dict[int, wire.Step]:
    found: dict[int, wire.Step] = {}
    for number, step in enumerate(history.originals):
        if step.began_ms > at_ms:
            continue
        edits = history.edits_of.get(number)
        if edits and (made := sum([edit.at_ms <= at_ms for edit in edits])):
            output = history.output_after(number, made)
            then = history.steps[number]._replace(status=_DONE, output=output)
        elif step.status != _OPEN and step.ended_ms > at_ms:
            until_ms = step.ended_ms if step.status == StepStatus.ELAPSED else 0
            output = step.output if step.kind == _TRY else b""
            then = step._replace(status=_OPEN, output=output, detail=b"", ended_ms=until_ms)
        else:
            then = step
        is_dropped = history.dropped_ms.get(number, at_ms + 1) <= at_ms
        found[number] = then._replace(status=_DROPPED) if is_dropped else then
    return found


def _summary_at(
    history: History, at_ms: int, steps: dict[int, wire.Step], notes: list[wire.RunHistoryEntry]
) -> tuple[wire.RunSummary, bytes]:
    """That of a run which had not ended, and its latest error. No take is stored but the latest,
    so between two steps the run counts as running."""
    now, started_ms = history.summary, history.started_ms
    has_started = started_ms is not None and started_ms <= at_ms
    taken_ms = now.taken_ms if now.taken_ms <= at_ms else 0
    times = [step.began_ms if step.status == _OPEN else step.ended_ms for step in steps.values()]
    worked_ms = max([taken_ms, *times])
    paused, error, failures, idle = False, b"", 0, None
    for kind, detail, noted_ms in notes:
        if kind in (b"paused", b"resumed", b"retried"):
            paused = kind == b"paused"
        if kind in (*_FAILURES, b"retried"):
            error = detail if kind in _FAILURES else b""
        if noted_ms >= worked_ms and kind in (*_FAILURES, b"resumed", b"retried"):
            failures = 0 if kind == b"retried" else failures + (kind in _FAILURES)
            idle = RunState.DELAYED if kind == b"failed" else RunState.READY
    kinds = [step.kind for step in steps.values() if step.status == _OPEN]
    # An edit wakes a waiting run, which a pause keeps from going back to its waits.
    is_woken = paused and any(worked_ms <= it.at_ms <= at_ms for it in history.edits.values())
    if _STEP in kinds:
        state = RunState.HELD
    elif kinds and not is_woken:
        state = RunState.WAITING
    elif paused or not has_started:
        state = RunState.READY
    else:
        state = RunState.HELD if idle is None else idle
    summary = now._replace(
        state=state,
        paused=paused,
        attempt=now.attempt if taken_ms else int(has_started),
        failures=failures,
        worker=now.worker if taken_ms else b"",
        taken_ms=taken_ms or (started_ms if has_started else 0) or 0,
        ended_ms=0,
        due_ms=0,
        step_count=len(steps),
        waits=len(kinds) - kinds.count(_STEP),
        messages=0,
        blocked=b"",
        rollback=0,
        not_undone=b"",
    )
    return summary, error
