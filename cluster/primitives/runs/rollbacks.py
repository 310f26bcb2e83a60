"""The outcome of a run's rollback. From level 21 on its record has it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.runs import rows
from cluster.primitives.runs.failed_steps import failed_undo
from cluster.primitives.runs.record import COMPLETED, HELD, Run
from cluster.primitives.runs.steps import TRY, Step, read_step
from flo.wire.messages.run_memos import split_memo
from flo.wire.messages.run_sagas import (
    FINISHED,
    REPEAT,
    ROLLBACK,
    ROLLED_BACK,
    RUNNING,
    UNDO,
    UNFINISHED,
    decode_stop,
)

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction

_LONG_UNDO_MS: Final = 60_000
_STOPPED: Final = b"the rollback was stopped: every compensation that has not completed is left"


def _last_step(txn: ReadTransaction, run: Run) -> Step | None:
    return read_step(txn, run, run.steps - 1) if run.steps else None


def _is_inside(step: Step) -> bool:
    return step.id == ROLLBACK or step.id.startswith(UNDO)


def end_step(txn: ReadTransaction, run: Run) -> Step | None:
    """The `ROLLED_BACK` with which the run has ended, and not one from before a retry."""
    last = _last_step(txn, run)
    if last is None or last.id != ROLLED_BACK:
        return None
    return last if last.output or last.ended_ms == run.ended_ms else None


def not_undone(txn: ReadTransaction, run: Run) -> bytes:
    """What the rollback of an ended run has left. Earlier workers do not say it themselves."""
    last = end_step(txn, run)
    if last is None or last.output:
        return _STOPPED if last is None else last.output
    step = failed_undo(txn, run)
    return b"" if step is None else b"%b failed: %b" % (step.name, step.output)


def outcome_of(txn: ReadTransaction, run: Run) -> int:
    """Also of a run from an import or a lower level, whose record lacks it."""
    if run.rollback or run.by_engine or run.state == COMPLETED:
        return run.rollback
    if run.has_ended and end_step(txn, run) is not None:
        return UNFINISHED if not_undone(txn, run) else FINISHED
    last = _last_step(txn, run)
    memo = rows.need(txn, run, rows.MEMO)[rows.MEMO_DATA_AT] if run.memo_bytes else b""
    if decode_stop(split_memo(memo)[1]) is None and (last is None or not _is_inside(last)):
        return 0
    return UNFINISHED if run.has_ended else RUNNING


def is_stuck(txn: ReadTransaction, run: Run, now_ms: int) -> bool:
    """Whether an undo has failed, or has been executing for long."""
    last = _last_step(txn, run)
    if last is None or not _is_inside(last):
        return False
    is_long = run.state == HELD and now_ms - max(last.ended_ms, run.taken_ms) > _LONG_UNDO_MS
    is_retried = last.kind == TRY and not last.id.startswith(REPEAT)
    return is_long or is_retried or failed_undo(txn, run, only_executed=True) is not None
