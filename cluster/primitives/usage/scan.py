"""One pass over a stored state, in short steps, that sums up the bytes of each namespace."""

from __future__ import annotations

from heapq import heappush, heappushpop
from typing import TYPE_CHECKING, Final

from cluster.primitives.kv import keyspace
from cluster.primitives.queue.rows import Queue, decode_queue, id_prefix, size_in
from cluster.primitives.runs.record import read_run
from cluster.primitives.usage.weights import (
    QUEUES,
    RUNS,
    STREAMS,
    kind_of,
    namespace_of,
    weigh,
    weigh_run,
)
from cluster.state.store import Table
from flo.wire.limits import NAMESPACES_MAX
from flo.wire.routing import routing_part

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction

STEP_ROWS: Final = 64
LARGEST_MAX: Final = 10
_PREFIXES_MAX: Final = 256
_BYTES_PER_ROW: Final = 8192
_RUN_ROWS: Final = 3
_STREAM_ROWS: Final = 24
"""What reading costs, in rows."""


class UsageScan:
    """The sums of `tracked` namespaces follow later changes; see `UsageMeter`."""

    def __init__(self, index: int, at_ms: int, tracked: frozenset[bytes]) -> None:
        self.index = index
        """The last stored entry when it began."""
        self.at_ms = at_ms
        self.tracked = tracked
        self.all_counted = False
        """See `HistoryLimits`; set it before the first step."""
        self.totals: dict[bytes, list[int]] = {each: [0, 0, 0, 0] for each in tracked}
        """By namespace and kind. Beyond `NAMESPACES_MAX`, small untracked ones may be missing."""
        self.largest: dict[int, list[tuple[int, bytes]]] = {QUEUES: [], STREAMS: []}
        """Heaps of sizes and full keys."""
        self.prefixes: dict[tuple[bytes, bytes], int] = {}
        """The bytes of keys, by namespace and the `a:b:` or `{tag}` that decides their partition.
        Small ones may be missing, or too low."""
        self.rows = 0
        self.is_done = False
        self._has_keys = False
        self._after = b""
        self._ranges: list[tuple[Table, bytes]] = []
        self._queue_bytes = 0
        """Of the queue `_after`, if it has no count of bytes: its unread rows, and the sum."""

    def has_passed(self, key: bytes, *, is_run: bool) -> bool:
        if is_run:
            return self.is_done or (self._has_keys and key <= self._after)
        return self._has_keys or key <= self._after

    def step(self, txn: ReadTransaction) -> None:
        """Raises `CorruptState`."""
        until = self.rows + STEP_ROWS
        self.rows += 1
        if self._ranges:
            self._read_messages(txn, until)
        elif self._has_keys:
            self._read_runs(txn, until)
        else:
            self._read_keys(txn, until)

    def _read_keys(self, txn: ReadTransaction, until: int) -> None:
        for full, record in keyspace.scan(txn, b"", self._after):
            self._after = full
            self.rows += 1 + len(record.value) // _BYTES_PER_ROW
            namespace = namespace_of(full)
            if namespace:
                kind, size = kind_of(full), weigh(txn, full, record, all_counted=self.all_counted)
                # In a tracked namespace, the changes bring what `queue/backfill.py` adds.
                if kind == QUEUES and namespace not in self.tracked:
                    queue = decode_queue(record.value)
                    if queue.uncounted:
                        self._ranges, self._queue_bytes = _ranges_of(queue), size - queue.nbytes
                        return
                if kind == STREAMS:
                    self.rows += _STREAM_ROWS
                elif full[0]:
                    self._add_prefix(namespace, full[len(namespace) + 1 :], size)
                self._add(namespace, kind, size)
            if self.rows >= until:
                return
        self._has_keys, self._after = True, b""

    def _read_messages(self, txn: ReadTransaction, until: int) -> None:
        table, start = self._ranges.pop()
        for key, row in txn.scan(table, start):
            if not key.startswith(start[:8]):
                break
            if self.rows >= until:
                self._ranges.append((table, key))
                break
            self.rows += 1
            self._queue_bytes += size_in(table, key, row)
        if not self._ranges:
            self._add(namespace_of(self._after), QUEUES, self._queue_bytes)

    def _read_runs(self, txn: ReadTransaction, until: int) -> None:
        for key, _ in txn.scan(Table.RUNS, self._after + b"\x00"):
            self._after = key
            run = read_run(txn, key)
            if run is not None:
                self._add(run.namespace, RUNS, weigh_run(txn, run))
            self.rows += _RUN_ROWS
            if self.rows >= until:
                return
        self.is_done = True

    def _add(self, namespace: bytes, kind: int, size: int) -> None:
        if namespace not in self.totals:
            if len(self.totals) - len(self.tracked) >= 2 * NAMESPACES_MAX:
                self._drop_smallest()
            self.totals[namespace] = [0, 0, 0, 0]
        self.totals[namespace][kind] += size
        heap = self.largest.get(kind)
        if heap is not None and len(heap) < LARGEST_MAX:
            heappush(heap, (size, self._after))
        elif heap is not None:
            heappushpop(heap, (size, self._after))

    def _add_prefix(self, namespace: bytes, key: bytes, size: int) -> None:
        part, sizes = routing_part(key), self.prefixes
        if len(part) == len(key):
            return
        tag = b"{" + part + b"}"
        name = namespace, tag if tag in key else part + b":"
        if name not in sizes and len(sizes) >= _PREFIXES_MAX:
            for each in sorted(sizes, key=lambda at: sizes[at])[: _PREFIXES_MAX // 2]:
                del sizes[each]
        sizes[name] = sizes.get(name, 0) + size

    def _drop_smallest(self) -> None:
        sizes = [(sum(self.totals[each]), each) for each in self.totals if each not in self.tracked]
        for _, namespace in sorted(sizes)[:-NAMESPACES_MAX]:
            del self.totals[namespace]


def _ranges_of(queue: Queue) -> list[tuple[Table, bytes]]:
    live, dead = id_prefix(queue.live_id), id_prefix(queue.queue_id)
    return [(Table.QUEUE_DEAD, dead), (Table.QUEUE_STATE, live), (Table.QUEUE_READY, live)]
