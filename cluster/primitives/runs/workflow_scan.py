"""The read behind listings of workflows' runs. Its work is bounded, whatever it finds."""

from __future__ import annotations

import heapq
from typing import TYPE_CHECKING, Any, Final

from cluster.primitives.objects import read_object, scan_objects
from cluster.primitives.runs import refusals, rows
from cluster.primitives.runs.functions import Function, decode_function, function_key
from cluster.primitives.runs.record import Run, find_run, read_run
from cluster.state.checksum import corrupt, unseal
from cluster.state.store import Table
from flo.wire.limits import U64_MAX
from flo.wire.messages.engine_terms import WORKFLOW
from flo.wire.messages.run_ids import format_id
from flo.wire.runs.workflow_runs import shown_id, standing_of, states_of, status_of, workflow_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.view import ReadView, Result
    from cluster.state.store import ReadTransaction

WORKFLOWS_MAX: Final = 100
_ROOM_BYTES: Final = 1 << 20
_RUN_BYTES: Final = 4096
"""What it costs to look at a run, beside its input and memo: one read looks at 256 at most."""


def scan(view: ReadView, args: Sequence[Any]) -> Result:
    namespace, workflow, after, first, behind, before_ms, status, search, limit = args
    view.check_timers()
    txn = view.txn
    if behind and not first:
        anchor = find_run(txn, namespace, behind)
        if anchor is None:
            return refusals.no_run(behind)
        start = int.from_bytes(anchor.number, "big") - 1
    else:
        start = first or U64_MAX
    functions, last = _workflows(txn, namespace, workflow, after)
    states = range(len(functions[0].counts) if functions else 0)
    if status is not None:
        states = states_of(status)
    merge = _RunMerger(
        txn, [each for each in functions if any(each.counts[at] for at in states)], start
    )
    sieve = _RunFilter(txn, status, search)
    found: list[rows.Row] = []
    while (run := merge.pop()) is not None:
        if len(found) == limit or sieve.room <= 0:
            found.append((int.from_bytes(run.number, "big"), run.created_ms, b"", b"", None))
            break
        sieve.room -= _RUN_BYTES
        if run.state in states and not 0 < before_ms <= run.created_ms:
            row = sieve.row_of(run)
            if row is not None:
                found.append(row)
    return 0, found, last


def _workflows(
    txn: ReadTransaction, namespace: bytes, workflow: bytes, after: bytes
) -> tuple[list[Function], bytes]:
    """Their functions, and the name of the last one if more follow."""
    head = function_key(namespace, WORKFLOW)
    if workflow:
        only = read_object(txn, head + workflow, decode_function)
        return [] if only is None else [only], b""
    found: list[Function] = []
    last = b""
    for full, function in scan_objects(txn, head, head + after if after else b"", decode_function):
        if len(found) == WORKFLOWS_MAX:
            return found, last
        found.append(function)
        last = full[len(head) :]
    return found, b""


class _RunMerger:
    """The runs of several functions from a number on, highest first."""

    def __init__(self, txn: ReadTransaction, functions: list[Function], start: int) -> None:
        self._txn = txn
        self._heads: list[tuple[bytes, bytes, bytes]] = []
        """The inverted number of each function's next run, its key, and its row."""
        for function in functions:
            self._push(function.listed_key(start.to_bytes(8, "big")))

    def _push(self, start: bytes) -> None:
        for key, row in self._txn.scan(Table.LISTED, start):
            if key[:8] == start[:8]:
                heapq.heappush(self._heads, (key[8:], key, row))
            return

    def pop(self) -> Run | None:
        if not self._heads:
            return None
        _, key, row = heapq.heappop(self._heads)
        self._push(key + b"\x00")
        run = read_run(self._txn, unseal(Table.LISTED, key, row))
        if run is None:
            raise corrupt(Table.LISTED, key, "the run index refers to a missing run")
        return run


class _RunFilter:
    """Finds the runs with a status and a text, and counts the bytes that it reads."""

    def __init__(self, txn: ReadTransaction, status: int | None, search: bytes) -> None:
        self._txn = txn
        self._status = status
        self._search = _folded(search)
        self.room = _ROOM_BYTES

    def row_of(self, run: Run) -> rows.Row | None:
        standing = None
        if run.memo_bytes and (self._search or not run.has_ended):
            self.room -= run.memo_bytes
            standing = standing_of(rows.need(self._txn, run, rows.MEMO)[rows.MEMO_DATA_AT])
        status = status_of(run.state, standing)
        if self._status is not None and self._status != status:
            return None
        data, labels = rows.need(self._txn, run, rows.BIRTH)[: rows.BIRTH_VERSION_AT]
        self.room -= len(data)
        shown, workflow = shown_id(run.id, labels), workflow_of(run.function)
        if self._search:
            texts = [_folded(shown), format_id(run.id), _folded(workflow), _folded(data)]
            if standing is not None:
                texts += (standing.step.casefold(), standing.attributes.casefold())
            if not any(self._search in text for text in texts):
                return None
        return int.from_bytes(run.number, "big"), run.created_ms, shown, workflow, status


def _folded(text: bytes) -> str:
    return text.decode(errors="replace").casefold()
