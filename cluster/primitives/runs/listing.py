"""Lists the runs of a function. A page reads a bounded number of runs and bytes, whatever the
filter, so it may be empty and still have a cursor."""

from __future__ import annotations

import heapq
from typing import TYPE_CHECKING, Any, Final

from cluster.levels import TAGS
from cluster.primitives.objects import read_object
from cluster.primitives.runs import refusals, rollbacks, rows, tags
from cluster.primitives.runs.failed_steps import step_error
from cluster.primitives.runs.functions import Function, decode_function, function_key
from cluster.primitives.runs.layouts import ARG_SEARCH_LABELS_AT, ARG_SEARCH_TAGS_AT
from cluster.primitives.runs.reads import PAGE_BYTES, summary_of
from cluster.primitives.runs.record import COMPLETED, WAITING, Run, read_run
from cluster.state.checksum import corrupt, unseal
from cluster.state.fields import ROW_KEY_AT
from cluster.state.store import Table
from flo.wire.limits import cut_text
from flo.wire.messages.run import bytes_of_origin
from flo.wire.messages.run_sagas import UNFINISHED
from flo.wire.messages.run_tags import tags_in
from flo.wire.run_terms import OF_BLOCKED, SHORT_ERROR_BYTES_MAX
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.view import ReadView, Result
    from cluster.state.store import ReadTransaction

_LOOKED_AT_MAX: Final = 2000
"""Runs that one page may read."""
_READ_BYTES_MAX: Final = 8 << 20
"""Inputs and errors that it may read for labels, keys and short errors."""
_PAST_LAST: Final = 1 << 64
"""The *rank* of a run is its inverted number, so the newest has the lowest. No run has this."""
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
            self._read_bytes += len(birth[rows.BIRTH_INPUT_AT]) + bytes_of_origin(origin)
            if not self._labels.issubset(birth[rows.BIRTH_LABELS_AT]):
                return
            if self._detailed:
                key, headers, _ = origin
                details = (key, self._short_error(run), tags_in(headers))
                self._room -= len(details[0]) + len(details[1]) + sum(map(len, details[2]))
        if run.rollback:
            is_wanted = self._detailed and run.rollback == UNFINISHED
            left = rollbacks.not_undone(self.txn, run) if is_wanted else b""
            left = cut_text(left, SHORT_ERROR_BYTES_MAX)
            details = (*(details or (b"", b"", ())), run.rollback, left)
            self._room -= len(left)
        self.found.append(summary_of(run) + details)
        self._room -= len(run.blocked)

    def _short_error(self, run: Run) -> bytes:
        if run.state == COMPLETED:
            return b""
        error = step_error(self.txn, run) or (rows.get(self.txn, run, rows.END) or rows.NO_END)[2]
        has_read_results = run.steps and not run.has_ended and run.state != WAITING
        self._read_bytes += len(error) + (run.nbytes if has_read_results else 0)
        return cut_text(error, SHORT_ERROR_BYTES_MAX)


def list_runs(view: ReadView, args: Sequence[Any]) -> Result:
    """The arguments may end before the filter."""
    namespace, name, states, first, limit = args[:ARG_SEARCH_LABELS_AT]
    view.check_timers()
    function = read_object(view.txn, function_key(namespace, name), decode_function)
    if function is None:
        return refusals.no_function(name)
    page = _RunPageBuilder(view.txn, limit, args[ARG_SEARCH_LABELS_AT:] or _NO_FILTER)
    if states == OF_BLOCKED:
        cursor = _add_blocked(page, function, first)
    else:
        cursor = _add_newest(page, function, states, first)
    return 0, page.found, cursor, len(args) > ARG_SEARCH_LABELS_AT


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


class _TagList:
    """The runs of a function that have one tag and one state."""

    def __init__(self, txn: ReadTransaction, prefix: bytes) -> None:
        self._txn = txn
        self._prefix = prefix
        self._rank = -1
        self._row = (b"", b"")

    def seek(self, rank: int) -> int:
        """Moves on to the first run from this rank on, and returns its rank."""
        if self._rank < rank:
            self._rank = _PAST_LAST
            for key, row in self._txn.scan(Table.LISTED, self._prefix + rank.to_bytes(8, "big")):
                if key.startswith(self._prefix):
                    self._rank, self._row = int.from_bytes(key[-8:], "big"), (key, row)
                break
        return self._rank

    def run(self) -> Run:
        run = read_run(self._txn, unseal(Table.LISTED, *self._row))
        if run is None:
            raise corrupt(
                Table.LISTED, self._row[ROW_KEY_AT], "the index of tags refers to a missing run"
            )
        return run


def search_runs(view: ReadView, args: Sequence[Any]) -> Result:
    if view.level < TAGS:
        return int(Reason.UNKNOWN_OP), b"a search by tags needs cluster version %d" % TAGS
    namespace, name, states, first, limit = args[:ARG_SEARCH_LABELS_AT]
    view.check_timers()
    function = read_object(view.txn, function_key(namespace, name), decode_function)
    if function is None:
        return refusals.no_function(name)
    digests = [tags.digest_of(each) for each in args[ARG_SEARCH_TAGS_AT]]
    lists = {
        state: [_TagList(view.txn, tags.list_of(function, each, state)) for each in digests]
        for state, count in enumerate(function.counts)
        if count and states >> state & 1
    }
    page = _RunPageBuilder(view.txn, limit, args[ARG_SEARCH_LABELS_AT:ARG_SEARCH_TAGS_AT])
    cursor = _add_tagged(page, lists, first)
    return 0, page.found, cursor, True


def _add_tagged(page: _RunPageBuilder, lists: dict[int, list[_TagList]], first: int) -> int:
    """Merges the states. Within one, each tag's list skips to the next run of the others, so the
    rarest tag bounds the work. Returns the cursor: the number from which the search goes on."""
    start = _PAST_LAST - 1 - first if first else 0
    heads = [(start, state) for state in lists]
    looked_at = 0
    while heads and heads[0][0] < _PAST_LAST:
        rank, state = heads[0]
        if page.is_full(looked_at):
            return _PAST_LAST - 1 - max(rank, start)
        looked_at += 1
        following = rank
        for each in lists[state]:
            following = each.seek(following)
            if following == _PAST_LAST:
                break
        if following == rank:
            page.offer(lists[state][0].run())
            start = rank + 1  # The heads of other states may still stand at this run.
            following = lists[state][0].seek(start)
        heapq.heapreplace(heads, (following, state))
    return 0
