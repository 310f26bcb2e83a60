"""Lists the runs of a function. A page reads a bounded number of runs and bytes, whatever the
filter, so it may be empty and still have a cursor."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.primitives.objects import read_object
from cluster.primitives.runs import refusals, rows
from cluster.primitives.runs.functions import Function, decode_function, function_key
from cluster.primitives.runs.reads import PAGE_BYTES, summary_of
from cluster.primitives.runs.record import COMPLETED, Run, read_run
from cluster.state.checksum import corrupt, unseal
from cluster.state.store import Table
from flo.wire.limits import cut_text
from flo.wire.messages.run import bytes_of_origin
from flo.wire.run_terms import OF_BLOCKED, SHORT_ERROR_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.view import ReadView, Result
    from cluster.state.store import ReadTransaction

_LOOKED_AT_MAX: Final = 2000
"""Runs that one page may read."""
_READ_BYTES_MAX: Final = 8 << 20
"""Inputs and errors that it may read for labels, keys and short errors."""
_NO_FILTER: Final[rows.Row] = ((), 0, 0, False)


class _RunPageBuilder:
    def __init__(self, txn: ReadTransaction, limit: int, wanted: Sequence[Any]) -> None:
        self.txn = txn
        self.found: list[rows.Row] = []
        self._limit = limit
        self._labels: set[bytes] = set(wanted[0])
        self._since_ms: int = wanted[1]
        self._until_ms: int = wanted[2]
        self._detailed: bool = wanted[3]
        self._room = PAGE_BYTES
        self._read_bytes = 0

    def is_full(self, looked_at: int) -> bool:
        if len(self.found) == self._limit or looked_at == _LOOKED_AT_MAX:
            return True
        return self._room < 0 or self._read_bytes > _READ_BYTES_MAX

    def offer(self, run: Run) -> None:
        """Adds the run if it passes the filter."""
        if run.created_ms < self._since_ms or 0 < self._until_ms <= run.created_ms:
            return
        details: rows.Row = ()
        if self._labels or self._detailed:
            birth = rows.need(self.txn, run, rows.BIRTH)
            origin = birth[rows.ORIGIN_AT :] or rows.NO_ORIGIN
            self._read_bytes += len(birth[0]) + bytes_of_origin(origin)
            if not self._labels.issubset(birth[1]):
                return
            if self._detailed:
                details = (origin[0], self._short_error(run))
                self._room -= len(details[0]) + len(details[1])
        self.found.append(summary_of(run) + details)
        self._room -= len(run.blocked)

    def _short_error(self, run: Run) -> bytes:
        end = None if run.state == COMPLETED else rows.get(self.txn, run, rows.END)
        if end is None:
            return b""
        self._read_bytes += len(end[2])
        return cut_text(end[2], SHORT_ERROR_BYTES_MAX)


def list_runs(view: ReadView, args: Sequence[Any]) -> Result:
    """The arguments may end before the filter."""
    namespace, name, states, first, limit = args[:5]
    view.check_timers()
    function = read_object(view.txn, function_key(namespace, name), decode_function)
    if function is None:
        return refusals.no_function(name)
    page = _RunPageBuilder(view.txn, limit, args[5:] or _NO_FILTER)
    if states == OF_BLOCKED:
        cursor = _add_blocked(page, function, first)
    else:
        cursor = _add_newest(page, function, states, first)
    return 0, page.found, cursor, len(args) > 5


def _add_newest(page: _RunPageBuilder, function: Function, states: int, first: int) -> int:
    """Returns the cursor: the number of the next run to look at."""
    left = sum(count for state, count in enumerate(function.counts) if states >> state & 1)
    start = function.listed_key(first.to_bytes(8, "big")) if first else function.number
    for looked_at, (key, row) in enumerate(page.txn.scan(Table.LISTED, start)):
        if not left or not key.startswith(function.number):
            break
        run = read_run(page.txn, unseal(Table.LISTED, key, row))
        if run is None:
            raise corrupt(Table.LISTED, key, "the run index refers to a missing run")
        if page.is_full(looked_at):
            return int.from_bytes(run.number, "big")
        if states >> run.state & 1:
            left -= 1
            page.offer(run)
    return 0


def _add_blocked(page: _RunPageBuilder, function: Function, first: int) -> int:
    """Returns the cursor: the position behind the last run that was looked at."""
    line, cursor = function.blocked_line(), 0
    for looked_at, (key, row) in enumerate(page.txn.scan(Table.LINES, function.blocked_key(first))):
        if page.is_full(looked_at) or not key.startswith(line):
            break
        run = read_run(page.txn, unseal(Table.LINES, key, row))
        if run is None:
            raise corrupt(Table.LINES, key, "the index of blocked runs refers to a missing run")
        page.offer(run)
        cursor = run.position + 1
    return cursor
