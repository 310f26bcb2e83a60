"""Finds a run's step that is being retried, or its failed undo, in a bounded number of reads."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from cluster.primitives.runs import rows
from cluster.primitives.runs.postponed import refusal_of
from cluster.primitives.runs.record import COMPLETED, WAITING, Run
from cluster.primitives.runs.steps import ELAPSED, FAILED, TRY, Step, first_wait, read_step
from flo.wire.messages.run_sagas import ROLLBACK, UNDO

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction

_STEPS_MAX: Final = 8
_OUTPUT_BYTES_MAX: Final = 64 << 10
_ROLLBACK_STEPS_MAX: Final = 256


def retried_step(txn: ReadTransaction, run: Run) -> Step | None:
    """The latest failed attempt of a step that is in its backoff, or in its next attempt."""
    if run.has_ended:
        return None
    if run.waits == 1 and (step := first_wait(txn, run)).kind == TRY:
        return step
    if run.waits > 1:
        for place, _ in islice(rows.scan(txn, run, rows.WAIT), _STEPS_MAX):
            if (step := read_step(txn, run, rows.step_of(place))).kind == TRY:
                return step
    later: set[bytes] = set()
    for back in range(0 if run.state == WAITING else min(run.steps, _STEPS_MAX)):
        step = read_step(txn, run, run.steps - 1 - back)
        step_id = step.id.rpartition(b".")[0] if step.kind == TRY else step.id
        if step.kind == TRY and step.status == ELAPSED and step_id not in later:
            return step
        if step.id == ROLLBACK or len(step.output) > _OUTPUT_BYTES_MAX:
            break
        later.add(step_id)
    return None


def step_error(txn: ReadTransaction, run: Run) -> bytes:
    """The error of a postponement, or of `retried_step` unless a whole task has failed since."""
    if refusal := refusal_of(txn, run):
        return refusal
    step = None if run.failures else retried_step(txn, run)
    return b"" if step is None else step.output


def failed_undo(txn: ReadTransaction, run: Run, *, only_executed: bool = False) -> Step | None:
    """An undo of the run's latest rollback that has failed permanently. With `only_executed`, not
    a repeated step, nor one that says what is left."""
    for back in range(0 if run.state == COMPLETED else min(run.steps, _ROLLBACK_STEPS_MAX)):
        step = read_step(txn, run, run.steps - 1 - back)
        is_skipped = only_executed and step.id.startswith(UNDO + b"@")
        if step.status == FAILED and step.id.startswith(UNDO) and not is_skipped:
            return step
        if step.id == ROLLBACK or not step.id.startswith(b"@"):
            break
    return None
