"""The steps that a retry drops."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import LARGE_RUNS, ROLLBACK_OUTCOMES
from cluster.primitives.runs import rollbacks, rows, steps
from cluster.primitives.runs.record import LARGE, Run
from flo.wire.messages.run_sagas import CUT, REOPENED, ROLLBACK, ROLLED_BACK, UNDO
from flo.wire.run_terms import RUN_BYTES_MAX, WAITS_MAX, StepStatus

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.context import Context

_FAILED: Final = int(StepStatus.FAILED)
_CUT: Final = int(StepStatus.CUT)
_DROPPED: Final = int(StepStatus.DROPPED)
_OF_ROLLBACKS: Final = (ROLLBACK, ROLLED_BACK, UNDO, CUT)
_TAIL_STEPS: Final = 2 * WAITS_MAX
"""More than a map begins after one of its calls has failed."""


def drop_steps(context: Context, run: Run, first: int) -> None:
    """Drops the steps from `first` on, and the unsuccessful ones at which the run has stopped.

    A failure stays if a step that stays came after it: the code has caught it, and would give that
    step's result to another one if it took another way now. From level 20 on, the other calls of
    its map do not count: they may have begun before the code saw the failure.
    """
    context.posts.room -= steps.STEP_COST * run.steps
    latest_ms, latest_map, other_ms = -1, b"", -1
    for step in _candidates(context, run, first):
        context.yield_points.step()
        is_call = step.kind == steps.CALL
        of_map = _map_of(step.id) if is_call and context.level >= LARGE_RUNS else b""
        is_sibling = bool(of_map) and of_map == latest_map
        if step.number >= first or step.status == _CUT or step.kind == steps.TRY:
            is_dropped = True
        elif step.status == _FAILED or (is_call and step.status == steps.ELAPSED):
            # A call gets its number when it begins, any other step when it has failed.
            went_on_ms = other_ms if is_sibling else latest_ms
            is_dropped = went_on_ms < (max(step.ended_ms, step.began_ms + 1) if is_call else 0)
        else:
            is_dropped = False
            is_of_rollback = context.level >= ROLLBACK_OUTCOMES and step.id.startswith(
                _OF_ROLLBACKS
            )
            if step.status in (steps.DONE, steps.ELAPSED) and not is_of_rollback:
                if not is_sibling:
                    other_ms = max(other_ms, min(latest_ms, step.began_ms))
                if step.began_ms > latest_ms:
                    latest_ms, latest_map = step.began_ms, of_map
        if is_dropped:
            _drop(context, run, step)


def drop_failed_undos(context: Context, run: Run) -> None:
    """Opens an unfinished rollback again. Its last step gets another id, since workers of every
    release take even a dropped `ROLLED_BACK` for the sign of a retry."""
    context.posts.room -= steps.STEP_COST * run.steps
    last = rollbacks.end_step(context.txn, run)
    if last is not None:
        run.nbytes += len(REOPENED) - len(last.id)
        last.id = REOPENED
        _drop(context, run, last)
    for step in _candidates(context, run, run.steps):
        context.yield_points.step()
        if step.id.startswith(UNDO) and (step.status == _FAILED or step.kind == steps.TRY):
            _drop(context, run, step)


def _drop(context: Context, run: Run, step: steps.Step) -> None:
    step.status = _DROPPED
    step.write(context.txn, run)
    if run.size_class == LARGE:
        rows.delete(context.txn, run, rows.UNSUCCESSFUL + rows.encode_step(step.number))


def _map_of(step_id: bytes) -> bytes:
    """The id of a map's call is that of the map, a dot and an index. Empty for another id."""
    head, _, index = step_id.rpartition(b".")
    return head if index.isdigit() else b""


def _candidates(context: Context, run: Run, first: int) -> Iterator[steps.Step]:
    """Steps by falling number. Of those that a run has stored while it was large, only the ones to
    drop, the unsuccessful ones, and the last ones, which tell whether it has gone on."""
    txn, number = context.txn, run.steps
    count, room = _TAIL_STEPS, RUN_BYTES_MAX
    while number > 0 and (run.size_class != LARGE or number > first or (count > 0 and room > 0)):
        number -= 1
        step = steps.read_step(txn, run, number)
        if number < first:
            count, room = count - 1, room - len(step.output)
        yield step
    if number > 0:
        listed = [rows.step_of(at) for at, _ in rows.scan(txn, run, rows.UNSUCCESSFUL)]
        earlier: list[int] = list(range(min(number, run.large_from)))
        earlier += [each for each in listed if run.large_from <= each < number]
        for each in reversed(earlier):
            yield steps.read_step(txn, run, each)
