"""What has happened to a run, derived from its record, its steps and its notes.

Nothing is stored for this alone. A retry overwrites the status of the steps that it drops, and the
run's end: these are inferred from what it leaves, which are outputs, times and notes.
"""

import json
import re
from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from functools import cached_property
from itertools import groupby
from typing import NamedTuple

from flo.functions._history.edits import StepEditRecord, edit_in
from flo.wire.messages import run as wire
from flo.wire.run_terms import HISTORY_BYTES_MAX, REJECTED, RunState, StepKind, StepStatus

_CAUSES = {
    b"cancelled": RunState.CANCELLED,
    b"failed": RunState.FAILED,
    b"lost": RunState.TIMED_OUT,
}
"""The notes that may end a run."""
_BEGINS_AS_JSON = re.compile(rb'\s*("|\{\s*"|\[\s*[-"{\[0-9tfn])')
_CALL_FAILURES = (b"failed", b"cancelled", b"timed_out", b"refused")
_WAITS = (StepKind.SLEEP, StepKind.RECEIVE, StepKind.EVENT, StepKind.CALL, StepKind.TRY)
_STEP, _DROPPED = StepKind.STEP.value, StepStatus.DROPPED.value


class RunFinalOutcome(NamedTuple):
    at_ms: int
    state: int
    text: bytes
    """The result or the error."""
    cause: int | None
    """The number of the note that has ended the run."""
    retry: int | None
    """That of the note with which it went on."""


class History:
    """`notes` are by their numbers, oldest first; some may be gone."""

    def __init__(
        self,
        run: wire.RunDetails,
        steps: Sequence[wire.Step],
        notes: Mapping[int, wire.RunHistoryEntry],
    ) -> None:
        assert run.summary is not None, "the run's summary is missing from the response"
        self.run = run
        self.summary = run.summary
        self.steps = steps
        self.notes = notes
        self.edits: dict[int, StepEditRecord] = {}
        """By the numbers of their notes."""
        self.edits_of: dict[int, list[StepEditRecord]] = {}
        """By the numbers of their steps."""
        for number, note in notes.items():
            if (edit := edit_in(note)) is not None and 0 <= edit.step < len(steps):
                self.edits[number] = edit
                self.edits_of.setdefault(edit.step, []).append(edit)

    def output_after(self, step: int, edits: int) -> bytes:
        """The output of a step after so many of its edits."""
        made = self.edits_of.get(step, ())
        return made[edits].former if edits < len(made) else self.steps[step].output

    @cached_property
    def originals(self) -> list[wire.Step]:
        """The steps as they were before any edit or retry."""
        found = [
            self.original(number) if step.status == _DROPPED or number in self.edits_of else step
            for number, step in enumerate(self.steps)
        ]
        timed: list[wire.Step] = []
        since_ms, taken_ms = self.summary.created_ms, self.summary.taken_ms
        for ended_ms, group in groupby(found, lambda it: it.ended_ms if it.kind == _STEP else 0):
            steps = list(group)
            if ended_ms and len(steps) > 1:
                steps = _in_turn(steps, max(since_ms, taken_ms if taken_ms <= ended_ms else 0))
            timed += steps
            since_ms = ended_ms or steps[-1].began_ms
        return timed

    def original(self, number: int) -> wire.Step:
        step = self.steps[number]
        if number not in self.edits_of:
            return step._replace(status=self._likely_status(step))
        edit = self.edits_of[number][0]
        step = step._replace(output=edit.former)
        if edit.former_status is not None:
            return step._replace(status=edit.former_status, ended_ms=edit.former_ended_ms)
        if step.kind in _WAITS and step.ended_ms == edit.at_ms:
            return step._replace(status=StepStatus.OPEN, ended_ms=0)
        return step._replace(status=self._likely_status(step))

    def _likely_status(self, step: wire.Step) -> int:
        if step.kind == StepKind.STEP:
            return StepStatus.DONE if _is_result(step.output) else StepStatus.FAILED
        if step.kind == StepKind.CALL and (step.detail or step.output):
            has_failed = not step.detail or step.detail in _CALL_FAILURES
            return StepStatus.FAILED if has_failed else StepStatus.DONE
        if step.kind == StepKind.POST and step.detail.startswith(REJECTED):
            return StepStatus.FAILED
        is_answered = step.output and step.kind in (StepKind.RECEIVE, StepKind.EVENT)
        if is_answered or step.kind not in _WAITS:
            return StepStatus.DONE
        return StepStatus.CUT if step.ended_ms in self._cut_at else StepStatus.ELAPSED

    @cached_property
    def _cut_at(self) -> set[int]:
        return {end.at_ms for end in self.ends if end.cause is not None}

    @cached_property
    def started_ms(self) -> int | None:
        """When a worker first took the run. Its record has only the latest time."""
        times = [self.summary.taken_ms] if self.summary.taken_ms else []
        times += [step.began_ms for step in self.steps]
        times += [note.at_ms for note in self.notes.values() if note.kind in (b"failed", b"lost")]
        return max(min(times), self.summary.created_ms) if times else None

    @cached_property
    def changed_ms(self) -> int:
        """The latest time that the run has."""
        run = self.summary
        times = [it.began_ms if it.status == StepStatus.OPEN else it.ended_ms for it in self.steps]
        times += [note.at_ms for note in self.notes.values()]
        return max(run.created_ms, run.taken_ms, run.ended_ms, *times)

    @cached_property
    def ends(self) -> list[RunFinalOutcome]:
        """Each time that the run has ended."""
        found: list[RunFinalOutcome] = []
        cause, latest_ms = None, self.summary.created_ms
        for number, note in self.notes.items():
            if note.kind == b"retried":
                found.append(self._end_before(number, cause, latest_ms))
                cause = None
            elif note.kind in _CAUSES:
                cause = number
            if number not in self.edits:
                latest_ms = note.at_ms
        run = self.summary
        if run.state >= RunState.COMPLETED:
            text = self.run.output if run.state == RunState.COMPLETED else self.run.error
            last = None if cause is None else self.notes[cause]
            if last is None or (last.at_ms, _CAUSES[last.kind]) != (run.ended_ms, run.state):
                cause = None
            found.append(RunFinalOutcome(run.ended_ms, run.state, text, cause, None))
        return found

    def _end_before(self, retry: int, cause: int | None, latest_ms: int) -> RunFinalOutcome:
        _, text, retried_ms = self.notes[retry]
        if cause is not None:
            kind, detail, at_ms = self.notes[cause]
            if kind == b"cancelled" or detail[:HISTORY_BYTES_MAX] == text[:HISTORY_BYTES_MAX]:
                return RunFinalOutcome(at_ms, _CAUSES[kind], text, cause, retry)
        # No note tells the time, which is that of the last step if one report has brought both.
        before = bisect_left(self._step_ends, retried_ms)
        at_ms = max(latest_ms, self._step_ends[before - 1] if before else 0)
        state = RunState.COMPLETED if _is_result(text) else RunState.FAILED
        return RunFinalOutcome(at_ms, state, text, None, retry)

    @cached_property
    def _step_ends(self) -> list[int]:
        return sorted([step.ended_ms for step in self.steps if step.status != StepStatus.OPEN])

    @cached_property
    def dropped_ms(self) -> dict[int, int]:
        """For each dropped step, the time of the retry that has most likely dropped it."""
        retries = [note.at_ms for note in self.notes.values() if note.kind == b"retried"]
        found: dict[int, int] = {}
        repeated_ms: dict[bytes, int] = {}
        for number in range(len(self.steps) - 1, -1, -1):
            step, edits = self.steps[number], self.edits_of.get(number)
            if step.status == _DROPPED:
                since_ms = max(step.ended_ms, edits[-1].at_ms if edits else 0)
                first = last = bisect_left(retries, since_ms)
                if edits or has_succeeded(self.originals[number]):
                    last = len(retries) - 1
                    if step.id in repeated_ms:
                        last = bisect_right(retries, repeated_ms[step.id]) - 1
                found[number] = retries[max(first, last)] if first < len(retries) else since_ms
            if step.id:
                repeated_ms[step.id] = step.ended_ms if step.kind == _STEP else step.began_ms
        return found


def _in_turn(steps: list[wire.Step], since_ms: int) -> list[wire.Step]:
    """The steps of one report have its time as their end, and their own lengths. They are taken to
    have followed each other, unless there was no time for that. Each length may be rounded up."""
    end_ms = steps[0].ended_ms
    if sum([step.ended_ms - step.began_ms - 1 for step in steps]) > end_ms - since_ms:
        return steps
    found, since_ms = [], min(since_ms, end_ms)
    for step in reversed(steps):
        began_ms = max(end_ms - (step.ended_ms - step.began_ms), since_ms)
        found.append(step._replace(began_ms=began_ms, ended_ms=end_ms))
        end_ms = began_ms
    return found[::-1]


def has_succeeded(step: wire.Step) -> bool:
    return step.status == StepStatus.DONE or (
        step.kind == StepKind.SLEEP and step.status == StepStatus.ELAPSED
    )


def _is_result(data: bytes) -> bool:
    """Results are JSON or any bytes, and errors are sentences. A long one may have been cut."""
    if len(data) >= HISTORY_BYTES_MAX:
        return _BEGINS_AS_JSON.match(data) is not None
    try:
        json.loads(data.decode() or "null")
    except (UnicodeDecodeError, RecursionError):
        return True
    except ValueError:
        return False
    return True
