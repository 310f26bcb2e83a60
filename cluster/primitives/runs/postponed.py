"""Recognizes a run that its worker has released because a node refused its code."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.runs import rows
from cluster.primitives.runs.record import HELD, Run
from flo.wire.run_terms import POSTPONED

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction

_NEXT_TASK_MS: Final = 60_000
"""Twice the longest delay of such a run."""


def refusal_of(txn: ReadTransaction, run: Run) -> bytes:
    """The error that has postponed the run, until its next task ends; else empty."""
    row = rows.get(txn, run, rows.note_place(run.notes - 1)) if run.notes else None
    if row is None or run.has_ended:
        return b""
    kind, error, at_ms = row
    is_current = run.taken_ms <= at_ms + (_NEXT_TASK_MS if run.state == HELD else 0)
    return bytes(error) if kind == POSTPONED and is_current else b""
