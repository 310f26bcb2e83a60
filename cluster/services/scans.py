"""Scans keys over all partitions, merged in byte order."""

from __future__ import annotations

import heapq
from functools import partial
from math import ceil, sqrt
from typing import TYPE_CHECKING, cast

from cluster.levels import WITHHELD_VALUES
from cluster.primitives.kv.queries import SCAN, SCAN_WITHHOLDING
from cluster.routing.gather import ResultGatherer
from cluster.state.commands import STATUS_AT
from cluster.util.byte_budget import LARGE_BYTES
from flo.wire.kv.scan import value_entry
from flo.wire.messages import core as wire
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from cluster.config.node import Limits
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import DoneCallback
    from cluster.routing.calls import Outcome
    from cluster.routing.dispatch import Dispatcher
    from cluster.services.scan_cursors import ScanCursors
    from cluster.util.byte_budget import ByteBudget


_LIMIT_DEFAULT = 100
_DEVIATIONS = 2.5
"""A partition's first share exceeds the mean of hashed keys by so many standard deviations."""
_MARGIN = 1.25
_VERSIONS_AT = 3
_WITHHELD_AT = 4


class _LargeValueLimiter:
    """Keeps only the first of the large values with which the pages of partitions begin. The others
    belong to later pages, and all of them might exceed the budget."""

    def __init__(self, gather: ResultGatherer) -> None:
        self._gather = gather
        self._first: tuple[bytes, int] | None = None
        """Its key and partition."""

    def take(self, partition: int, outcome: Outcome) -> None:
        is_page = not isinstance(outcome, Refusal) and outcome[STATUS_AT] == 0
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
        *,
        level: Callable[[], int],
    ) -> None:
        self.level = level
        self.dispatcher = dispatcher
        self.partition_count = partition_count
        self.cursors = cursors
        self.bytes_max = limits.scan_page_bytes_max
        self.budget = budget

    def scan(self, client_request: ClientRequest, done: DoneCallback) -> None:
        """Answers with one page, which is empty only if it is the last."""
        body = cast(wire.KvScan, client_request.body)
        page = _PageRead(self, client_request, done)
        self.cursors.resolve(body.namespace, body.cursor, page.begin_after, done)


class _PageRead:
    """Reads one page. Each partition is first asked for its expected share. While the page is
    short, the partition at which it ends is asked for more. That read replaces its earlier one, so
    the keys of a partition are from one moment.

    A partition whose first value would take half the page names only its key, until the page
    reaches that. Otherwise each would send such a value for a page that holds one of them."""

    def __init__(
        self, service: KeyScanService, client_request: ClientRequest, done: DoneCallback
    ) -> None:
        self._service = service
        self._request = client_request
        self._body = cast(wire.KvScan, client_request.body)
        self._done = done
        self._limit = self._body.limit or _LIMIT_DEFAULT
        self._bytes_max = min(service.bytes_max, client_request.protocol_limits.answer_bytes_max)
        self._after = b""
        self._shares: list[float] = []
        """By partition, the fraction of a page that it is asked for."""
        self._withholding: set[int] = set()
        """The partitions that may leave out a large first value."""
        self._kept: dict[int, tuple[object, ...]] = {}
        self._is_due = False
        self._is_asking = False

    def begin_after(self, after: bytes) -> None:
        count = self._service.partition_count
        expected = self._limit / count
        share = (expected + _DEVIATIONS * sqrt(expected)) / self._limit
        self._after, self._shares = after, [min(1.0, share)] * count
        if not self._body.keys_only and self._service.level() >= WITHHELD_VALUES:
            self._withholding = set(range(count))
        self._ask({})

    def _ask(self, kept: dict[int, tuple[object, ...]]) -> None:
        """Reads the partitions whose results are not `kept`."""
        self._kept, self._is_due = kept, True
        if self._is_asking:
            return  # Stale reads are answered synchronously: the loop avoids recursion.
        self._is_asking = True
        while self._is_due:
            self._is_due = False
            self._read(self._kept)
        self._is_asking = False

    def _ask_again(self, partition: int, results: dict[int, tuple[object, ...]]) -> None:
        self._ask({each: kept for each, kept in results.items() if each != partition})

    def _read(self, kept: dict[int, tuple[object, ...]]) -> None:
        service, body = self._service, self._body
        self._kept = {}
        gather = ResultGatherer(service.partition_count, service.budget, self._gathered, self._done)
        large = _LargeValueLimiter(gather)
        for partition, share in enumerate(self._shares):
            if partition in kept:
                large.take(partition, kept[partition])
                continue
            limit, bytes_max = ceil(self._limit * share), ceil(self._bytes_max * share)
            code = SCAN
            args: tuple[object, ...]
            args = (body.namespace, body.prefix, self._after, limit, bytes_max, body.keys_only)
            if partition in self._withholding:
                code, args = SCAN_WITHHOLDING, (*args, self._bytes_max // 2)
            slot = partial(large.take, partition)
            service.dispatcher.read(partition, code, args, self._request.context, slot)
        gather.start()

    def _gathered(self, results: dict[int, tuple[object, ...]]) -> None:
        entries, end = merge(list(results.values()), self._limit, self._bytes_max)
        withheld = _first_withheld(results)
        if withheld is not None and (end is None or withheld[0] < end):
            entries = tuple([each for each in entries if each.key < withheld[0]])
            if len(entries) < self._limit and 2 * _size_of(entries) < self._bytes_max:
                self._withholding.remove(withheld[1])
                self._ask_again(withheld[1], results)
                return
            end = entries[-1].key
        if end is not None and not entries:
            self.begin_after(end)  # Only expired keys so far.
            return
        for partition, result in results.items():
            if end is not None and result[2] == end and self._widen(partition, entries):
                self._ask_again(partition, results)
                return
        body, context = self._body, self._request.context
        most = self._request.protocol_limits.cursor_bytes_max
        cursor = None if end is None else self._service.cursors.make(body.namespace, end, most)
        if context is not None and context.detailed and not body.keys_only:
            self._done(_with_versions(wire.Page(entries, cursor), list(results.values())))
        else:
            self._done(wire.Page(entries, cursor))

    def _widen(self, partition: int, entries: tuple[wire.PageEntry, ...]) -> bool:
        """Raises a partition's share to what will probably fill the page, unless that is full."""
        by_count = len(entries) / self._limit
        by_bytes = _size_of(entries) / self._bytes_max
        share = self._shares[partition]
        # Values are costly to read again, and the next one may not fit.
        if share >= 1 or by_count >= 1 or by_bytes >= (1.0 if self._body.keys_only else 0.5):
            return False
        self._shares[partition] = min(1.0, share * _MARGIN / max(by_count, by_bytes))
        return True


def _size_of(entries: tuple[wire.PageEntry, ...]) -> int:
    return sum([len(each.key) + len(each.value) for each in entries])


def _first_withheld(results: dict[int, tuple[object, ...]]) -> tuple[bytes, int] | None:
    """The lowest key whose value was left out, and its partition."""
    found = [
        (cast(bytes, result[_WITHHELD_AT]), partition)
        for partition, result in results.items()
        if len(result) > _WITHHELD_AT
    ]
    return min(found) if found else None


def _with_versions(page: wire.Page, results: list[tuple[object, ...]]) -> wire.Page:
    """The page as it is if a node of a release before 0.18.0 has answered, which sends none."""
    versions: dict[bytes, int] = {}
    for result in results:
        entries = cast("Sequence[tuple[bytes, bytes]]", result[1])
        if entries and len(result) <= _VERSIONS_AT:
            return page
        for index, entry in enumerate(entries):
            versions[entry[0]] = cast("Sequence[int]", result[_VERSIONS_AT])[index]
    found = [value_entry(each.key, versions[each.key], each.value) for each in page.entries]
    return wire.Page(tuple(found), page.cursor)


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
