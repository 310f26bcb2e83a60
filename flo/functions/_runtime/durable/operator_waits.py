"""A saga that meets a value which cannot be stored waits for an operator.

It stores an open step without a time limit, whose output is the error, and blocks. No worker gets
past that step. A patch ends it with a result, a resume abandons it, and a cancel cuts it.
"""

from collections.abc import Iterable

from flo.exceptions import ValidationError
from flo.functions._runtime.task.journal import Journal, JournalStepEntry, TaskOutcome, blocked
from flo.functions._store.step_ids import REFUSED
from flo.functions._store.values import cut, text_of
from flo.wire.messages.run import NewStep
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import BLOCKED_MS_MAX, REASON_BYTES_MAX, StepKind, StepStatus

_STEP, _OPEN = StepKind.STEP.value, StepStatus.OPEN.value
_ERROR_BYTES_MAX = REASON_BYTES_MAX - 500
"""The reason ends with the remedies."""


def step_for(error: ValidationError, step_id: bytes = REFUSED, name: bytes = b"refused") -> NewStep:
    """In the place of the step whose result it is, if there is one."""
    return NewStep(step_id, name, _STEP, _OPEN, cut(str(error), _ERROR_BYTES_MAX))


def outcome_of_refusal(journal: Journal, run: bytes) -> TaskOutcome | None:
    """None unless an earlier task has stored `REFUSED`, and that is still open."""
    entry = journal.stored.pop(REFUSED, None)
    if entry is None or journal.rollback is not None:
        return None
    return outcome(journal, run, [entry])


def outcome(journal: Journal, run: bytes, waits: Iterable[JournalStepEntry]) -> TaskOutcome | None:
    """None unless one of the task's waits is for an operator."""
    waits = list(waits)
    entry = next((it for it in waits if it.step.kind == _STEP and it.step.status == _OPEN), None)
    if entry is None:
        return None
    shown = format_id(run)
    if entry.step.id == REFUSED:
        remedies = f"Deploy a fix or patch the step that is the cause, then: flo run resume {shown}"
    else:
        remedies = (
            f"The step has succeeded. Give it a result: flo run patch {shown} "
            f"{journal.number_of(entry)} VALUE. Or execute it again: flo run resume {shown}"
        )
    end = "roll the run back" if journal.compensates_on_cancel else "end it without a rollback"
    error = text_of(entry.step.output).removesuffix(".")
    reason = f"{error}. The run waits for an operator. {remedies}. Or {end}: flo run cancel {shown}"
    # Only the waits of other branches have a use for timed tries.
    return blocked(reason)._replace(amount=BLOCKED_MS_MAX if len(waits) == 1 else None)
