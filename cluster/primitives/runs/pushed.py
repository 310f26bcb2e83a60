"""Tasks that an engine has taken for an endpoint of an `App`, and whether they have arrived there.

The endpoint renews the lease before it runs any code, which adds `_ARRIVED` to the holder's name.
A living engine renews it too, and reports an endpoint that fails. So if the lease of a task ends
before it has arrived, the engine has died, and the run is not to blame.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import PUSH_ARRIVALS
from cluster.primitives.runs import rows
from cluster.primitives.runs.moves import function_of, note
from cluster.primitives.runs.refusals import shown
from flo.wire.messages.run_pushes import ENDPOINT_WORKER, TAKER

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.runs.record import Run

EXCUSES_MAX: Final = 5
"""In a row. The next loss is a failed attempt, since the task itself may crash the engine."""

_ARRIVED: Final = b"/endpoint"
_HAS_ENDPOINT: Final = b'"endpoint": true'
_UNDELIVERED: Final = b"undelivered"
_EXCUSE: Final = b"%b lost its lease before the endpoint had the task; this is no attempt"


def is_on_its_way(context: Context, run: Run) -> bool:
    """For a held run."""
    if TAKER not in run.holder or run.holder.endswith(_ARRIVED) or context.level < PUSH_ARRIVALS:
        return False
    return _HAS_ENDPOINT in function_of(context, run).about


def note_renewal(context: Context, run: Run, worker: bytes) -> None:
    if worker == ENDPOINT_WORKER and is_on_its_way(context, run):
        run.holder += _ARRIVED


def is_taker(run: Run, worker: bytes) -> bool:
    """Whether an engine has taken, under this name, a task that has arrived."""
    return TAKER in worker and run.holder == worker + _ARRIVED


def may_be_stranded(context: Context, run: Run) -> bool:
    """Whether nobody has renewed the lease of a task that is on its way."""
    first_due_ms = run.taken_ms + run.lease_ms - run.lease_ms // 4
    return run.lease_ms > 0 and run.due_ms == first_due_ms and is_on_its_way(context, run)


def excuse(context: Context, run: Run) -> bool:
    """Notes a lost lease that costs no attempt; false if this one does."""
    if not is_on_its_way(context, run):
        return False
    for number in range(run.notes - 1, run.notes - 1 - EXCUSES_MAX, -1):
        row = rows.get(context.txn, run, rows.note_place(number)) if number >= 0 else None
        if row is None or row[rows.NOTE_KIND_AT] != _UNDELIVERED:
            note(context, run, _UNDELIVERED, _EXCUSE % shown(run.holder))
            return True
    return False
