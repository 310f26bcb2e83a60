"""Lists queues and streams over all partitions, merged in byte order."""

from __future__ import annotations

import heapq
from typing import TYPE_CHECKING, TypeAlias, cast

from cluster.primitives.queue.operations import to_summary as to_queue
from cluster.primitives.queue.queries import QUEUE_LIST
from cluster.primitives.stream.operations import to_summary as to_stream
from cluster.primitives.stream.queries import STREAM_LIST
from cluster.routing.gather import ResultGatherer
from flo.wire.messages.queue import QueueList, QueueListing
from flo.wire.messages.stream import StreamList, StreamListing

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.config.node import Limits
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import Answer
    from cluster.routing.dispatch import Dispatcher
    from cluster.services.scan_cursors import ScanCursors
    from cluster.util.byte_budget import ByteBudget

_LIMIT_DEFAULT = 100

Named: TypeAlias = "Sequence[object]"
"""An entry of a listing, which starts with the name."""
Page: TypeAlias = "tuple[list[Named], bytes | None]"
"""Entries, and the last name if more follow."""
Numbered: TypeAlias = tuple[bytes, int, int, int, int, int]
"""A queue or stream as returned by the state machine."""


class ListingService:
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

    def queues(self, client_request: ClientRequest, done: Callable[[Answer], None]) -> None:
        """Lists queues of all partitions."""

        def answer(entries: list[Numbered], cursor: bytes | None) -> None:
            done(QueueListing(tuple(map(to_queue, entries)), cursor))

        self._list(client_request, QUEUE_LIST, answer, done)

    def streams(self, client_request: ClientRequest, done: Callable[[Answer], None]) -> None:
        """Lists streams of all partitions."""

        def answer(entries: list[Numbered], cursor: bytes | None) -> None:
            done(StreamListing(tuple(map(to_stream, entries)), cursor))

        self._list(client_request, STREAM_LIST, answer, done)

    def _list(
        self,
        client_request: ClientRequest,
        code: int,
        answer: Callable[[list[Numbered], bytes | None], None],
        done: Callable[[Answer], None],
    ) -> None:
        body = cast("QueueList | StreamList", client_request.body)
        limit = body.limit or _LIMIT_DEFAULT

        def gathered(entries: list[Named], last: bytes | None) -> None:
            most = client_request.protocol_limits.cursor_bytes_max
            cursor = None if last is None else self._cursors.make(body.namespace, last, most)
            answer(cast("list[Numbered]", entries), cursor)

        def ask_all(after: bytes) -> None:
            bytes_max = min(self._bytes_max, client_request.protocol_limits.answer_bytes_max)
            args = (body.namespace, body.prefix, after, limit)
            gather = ResultGatherer(
                self._partition_count,
                self._budget,
                lambda results: gathered(*merge(list(results.values()), limit, bytes_max)),
                done,
            )
            for partition in range(self._partition_count):
                slot = gather.slot(partition)
                self._dispatcher.read(partition, code, args, client_request.context, slot)
            gather.start()

        self._cursors.resolve(body.namespace, body.cursor, ask_all, done)


def merge(results: list[tuple[object, ...]], limit: int, max_bytes: int) -> Page:
    """Merges one `(0, entries, more)` of each partition into a page in byte order."""
    pages = [cast("Sequence[Named]", result[1]) for result in results]
    # A partition with more names may have some right after its last one, so the page must end at
    # the lowest such end.
    ends = [_name_of(page[-1]) for page, result in zip(pages, results, strict=True) if result[2]]
    end = min(ends, default=None)
    entries: list[Named] = []
    size = 0
    for entry in heapq.merge(*pages, key=_name_of):
        past_end = end is not None and _name_of(entry) > end
        if past_end or len(entries) == limit or (entries and size > max_bytes):
            return entries, _name_of(entries[-1])
        entries.append(entry)
        size += len(_name_of(entry))
    return entries, end


def _name_of(entry: Named) -> bytes:
    return cast(bytes, entry[0])
