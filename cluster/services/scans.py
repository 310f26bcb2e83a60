"""Scans keys over all partitions, merged in byte order."""

from __future__ import annotations

import heapq
from functools import partial
from typing import TYPE_CHECKING, cast

from cluster.primitives.kv.queries import SCAN
from cluster.routing.gather import ResultGatherer
from cluster.util.byte_budget import LARGE_BYTES
from flo.wire.messages import core as wire
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from cluster.config.node import Limits
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import DoneCallback
    from cluster.routing.calls import Outcome
    from cluster.routing.dispatch import Dispatcher
    from cluster.services.scan_cursors import ScanCursors
    from cluster.util.byte_budget import ByteBudget


_LIMIT_DEFAULT = 100


class _LargeValueLimiter:
    """Keeps only the first of the large values with which the pages of partitions begin. The others
    belong to later pages, and all of them might exceed the budget."""

    def __init__(self, gather: ResultGatherer) -> None:
        self._gather = gather
        self._first: tuple[bytes, int] | None = None
        """Its key and partition."""

    def take(self, partition: int, outcome: Outcome) -> None:
        is_page = not isinstance(outcome, Refusal) and outcome[0] == 0
        entries = cast("Sequence[tuple[bytes, bytes]]", outcome[1] if is_page else ())
        if entries and len(entries[0][1]) > LARGE_BYTES:
            key, first = entries[0][0], self._first
            if first is not None and first[0] < key:
                outcome = (0, (), first[0])
            else:
                self._first = (key, partition)
                if first is not None:
                    self._gather.replace(first[1], (0, (), key))
        self._gather.slot(partition)(outcome)


class KeyScanService:
    def __init__(
        self,
        dispatcher: Dispatcher,
        partition_count: int,
        cursors: ScanCursors,
        limits: Limits,
        budget: ByteBudget,
    ) -> None:
        self._dispatcher = dispatcher
        self._partition_count = partition_count
        self._cursors = cursors
        self._bytes_max = limits.scan_page_bytes_max
        self._budget = budget

    def scan(self, client_request: ClientRequest, done: DoneCallback) -> None:
        """Answers with one page. While partitions return only expired keys, it asks them again, so
        only the last page may be empty."""
        body = cast(wire.KvScan, client_request.body)
        self._cursors.resolve(
            body.namespace,
            body.cursor,
            lambda after: self._scan_after(client_request, after, done),
            done,
        )

    def _scan_after(self, client_request: ClientRequest, after: bytes, done: DoneCallback) -> None:
        body = cast(wire.KvScan, client_request.body)
        limit = body.limit or _LIMIT_DEFAULT
        bytes_max = min(self._bytes_max, client_request.protocol_limits.answer_bytes_max)
        asking = False
        empty_up_to: bytes | None = after

        def gathered(results: dict[int, tuple[object, ...]]) -> None:
            nonlocal empty_up_to
            entries, end = merge(list(results.values()), limit, bytes_max)
            if entries or end is None:
                most = client_request.protocol_limits.cursor_bytes_max
                cursor = None if end is None else self._cursors.make(body.namespace, end, most)
                done(wire.Page(entries, cursor))
                return
            empty_up_to = end
            if not asking:
                ask_on()

        def ask_on() -> None:
            # Stale reads are answered synchronously: a loop avoids recursion.
            nonlocal asking, empty_up_to
            asking = True
            while empty_up_to is not None:
                start, empty_up_to = empty_up_to, None
                gather = ResultGatherer(self._partition_count, self._budget, gathered, done)
                self._ask_all(client_request, start, limit, gather)
            asking = False

        ask_on()

    def _ask_all(
        self, client_request: ClientRequest, after: bytes, limit: int, gather: ResultGatherer
    ) -> None:
        body = cast(wire.KvScan, client_request.body)
        args = (body.namespace, body.prefix, after, limit, self._bytes_max, body.keys_only)
        large = _LargeValueLimiter(gather)
        for partition in range(self._partition_count):
            slot = partial(large.take, partition)
            self._dispatcher.read(partition, SCAN, args, client_request.context, slot)
        gather.start()


def merge(
    results: list[tuple[object, ...]], limit: int, max_bytes: int
) -> tuple[tuple[wire.PageEntry, ...], bytes | None]:
    """Merges one `(0, entries, end)` of each partition into a page in byte order. Also returns
    where the page ends, if more may follow."""
    pages = [cast("Iterable[tuple[bytes, bytes]]", result[1]) for result in results]
    # A partition with more keys may have some right after its end, so the page must end at the
    # lowest such end.
    ends = [cast(bytes, result[2]) for result in results if result[2] is not None]
    end = min(ends, default=None)
    entries: list[wire.PageEntry] = []
    size = 0
    for key, value in heapq.merge(*pages, key=_key_of):
        if end is not None and key > end:
            break
        if len(entries) == limit or (entries and size > max_bytes):
            return tuple(entries), entries[-1].key
        entries.append(wire.PageEntry(key, value))
        size += len(key) + len(value)
    return tuple(entries), end


def _key_of(entry: tuple[bytes, bytes]) -> bytes:
    return entry[0]
