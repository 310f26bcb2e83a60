"""Suspended runs that a worker keeps in its cache; `flo/wire/messages/run_cache.py` has the forms.

`Run.cached` is the number of the task that has suspended the run, then the output of its report.
While it is set, nothing but the end of a wait has changed the run's steps since that report.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import CACHED_RUNS
from cluster.primitives.runs import rows
from cluster.primitives.runs.reads import STEP_BYTES
from cluster.primitives.runs.steps import OPEN, bytes_of_step
from flo.wire.messages.run_cache import (
    CACHE_MARK,
    CACHE_NAME_BYTES,
    CACHED,
    SUSPENSION_BYTES_MAX,
    numbers_of,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.runs.record import Run
    from cluster.state.store import ReadTransaction

_TASK_BYTES: Final = 8


def cache_of(labels: Sequence[bytes]) -> bytes:
    """The label that names the cache of a take; empty if it has none."""
    for label in labels:
        if label.startswith(CACHE_MARK):
            return label
    return b""


def label_of(run: Run) -> bytes:
    """That of the cache which has the run."""
    return CACHE_MARK + run.cached[_TASK_BYTES : _TASK_BYTES + CACHE_NAME_BYTES]


def keep(context: Context, run: Run, outcome: bytes, output: bytes) -> bool:
    """Notes the cache that a report names, as the held run's favourite. Returns whether it does."""
    if outcome != CACHED or context.level < CACHED_RUNS or run.by_engine:
        return False
    if not CACHE_NAME_BYTES <= len(output) <= SUSPENSION_BYTES_MAX:
        return False
    run.cached = run.task.to_bytes(_TASK_BYTES, "big") + output
    run.favourite = run.favourite or label_of(run)  # That of a sticky lane comes first.
    return True


def resumption(txn: ReadTransaction, run: Run, room: int) -> tuple[rows.Row, int]:
    """The fields of a `Resumption`, and the capacity that is left."""
    task = int.from_bytes(run.cached[:_TASK_BYTES], "big")
    numbers: list[int] = []
    ended: list[rows.Row] = []
    left = room
    for number in numbers_of(run.cached[_TASK_BYTES:]):
        row = rows.get(txn, run, rows.step_place(number)) if number < run.steps else None
        if row is not None and row[rows.STEP_STATUS_AT] != OPEN:
            left -= STEP_BYTES + bytes_of_step(row)
            if left < 0:
                return (task, False, (), ()), room
            numbers.append(number)
            ended.append(row)
    return (task, True, numbers, ended), left
