"""A watch of a store: the newest entry of each key, and then every change, from the store's feed.

The SDKs name no position when they connect again. Since a watch begins with the present values and
tombstones, they then miss only what was overwritten or purged meanwhile.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from functools import partial
from time import monotonic
from typing import NamedTuple

from cluster.engine.ironflow.calls import ApiError
from cluster.engine.ironflow.kv import rows
from cluster.engine.ironflow.kv.rows import BucketEntry, ChangeRecord
from cluster.engine.ironflow.kv.store import READS_MAX, BucketStore, no_bucket
from cluster.state.renumbering import VERSIONS_APART
from flo._kv_watch import START
from flo.functions._store.followers import id_after, position_of
from flo.functions._store.gateway import BLOCK_MS
from flo.wire.messages.engine_terms import system_key
from flo.wire.messages.kv_watch import KvChanges, KvWatch, KvWatchCursor
from flo.wire.messages.stream import Records, StreamId, StreamInfo, StreamInfoResult, StreamRead
from flo.wire.routing import partition_of_slot

_RECORDS_MAX = 256


class _ChangePage(NamedTuple):
    changes: list[ChangeRecord]
    """Without a revision if the mark has expired."""
    last: StreamId
    feed: StreamInfoResult
    """From after the read."""
    partition_revision: int


class BucketWatcher:
    """`fits` chooses among the keys that begin with `prefix`."""

    def __init__(self, store: BucketStore, prefix: str, fits: Callable[[str], bool]) -> None:
        self._store = store
        self._prefix = prefix
        self._fits = fits
        self._position = StreamId(0, 0)
        self._floor = 0
        """Entries up to this revision come from the keys, and later ones from the feed."""
        self._revision = 0
        """The highest one seen. A rollback leaves a large gap after it, and so does an import."""
        self._level_at = 0.0
        """Since this time the records were appended that the watch has not read."""

    async def open(self, frame_of: Callable[[BucketEntry], object]) -> AsyncIterator[object]:
        """Notes where the changes begin, and returns the frames."""
        await self.begin()
        return self._frames(frame_of)

    async def begin(self) -> None:
        self._level_at = monotonic()
        self._position = (await _feed_of(self._store)).last
        self._floor = self._revision = await self._store.revision()

    async def entries(self) -> AsyncGenerator[BucketEntry, None]:
        """Call `begin` first. Raises ApiError."""
        async for entry in self._present():
            yield entry
        while True:
            for entry in await self._next():
                if entry.operation == rows.END:
                    raise no_bucket(self._store.home)
                yield entry

    async def _frames(self, frame_of: Callable[[BucketEntry], object]) -> AsyncIterator[object]:
        try:
            async for entry in self.entries():
                yield frame_of(entry)
        except ApiError as error:
            yield _error_frame(error)

    async def _present(self) -> AsyncIterator[BucketEntry]:
        store, after, more = self._store, "", True
        while more:
            page, more = await store.gateway.persist(partial(store.page, self._prefix, after))
            heads = [each for each in page if self._fits(each[0])]
            for at in range(0, len(heads), READS_MAX):
                read = partial(store.get_all, heads[at : at + READS_MAX])
                for entry in await store.gateway.persist(read):
                    if entry.revision <= self._floor:
                        yield entry
            after = page[-1][0] if page else after

    async def _next(self) -> list[BucketEntry]:
        store, position, asked_at = self._store, self._position, monotonic()
        same = store.gateway.namespace, store.home, position
        read = partial(store.sharing.read, same, partial(_read, store, position))
        page: _ChangePage = await store.gateway.persist(read)
        ours = [
            each.entry
            for each in page.changes
            if each.life == store.settings.life
            and (each.entry.operation == rows.END or self._fits(each.entry.key))
        ]
        if self._may_have_lost(page.feed) or not all(entry.revision for entry in ours):
            raise ApiError(
                "out_of_range",
                f"the watch has fallen behind by about {rows.FEED_KEEP_S} s or"
                f" {rows.FEED_BYTES_MAX >> 20} MiB of changes: watch again for the current values",
            )
        known = KvWatchCursor(self._revision, self._revision, 0, None)
        has_gap = page.partition_revision - self._revision >= VERSIONS_APART
        if has_gap and (await _watch(self._store, known)).lost:
            raise ApiError(
                "out_of_range",
                "the cluster has returned to older data: watch again for the current values",
            )
        self._revision = max(self._revision, page.partition_revision)
        if page.last == position:
            self._level_at = asked_at
        self._position = page.last
        return [entry for entry in ours if entry.revision > self._floor]

    def _may_have_lost(self, feed: StreamInfoResult) -> bool:
        """Whether the feed may have dropped a record behind the position, for its size or age."""
        if feed.record_count and feed.first <= self._position:
            return False
        is_full = feed.payload_bytes > rows.FEED_BYTES_MAX // 2
        return is_full or monotonic() - self._level_at > 0.9 * rows.FEED_KEEP_S


async def refusal(error: ApiError) -> AsyncIterator[object]:
    """A watch that only says what is wrong: clients do not see the body of a refused handshake."""
    yield _error_frame(error)


def _error_frame(error: ApiError) -> object:
    return {"type": "error", "code": error.code, "message": error.message}


async def _feed_of(store: BucketStore) -> StreamInfoResult:
    body = StreamInfo(store.gateway.namespace, store.home)
    info: StreamInfoResult = await store.gateway.ask(body, store.slot)
    return info


async def _read(store: BucketStore, after: StreamId) -> _ChangePage:
    start = id_after(position_of(after))
    body = StreamRead(
        store.gateway.namespace, store.home, start, limit=_RECORDS_MAX, wait_ms=BLOCK_MS
    )
    page: Records = await store.gateway.ask(body, store.slot, BLOCK_MS)
    changes = [change for each in page.records if (change := rows.change_of(each.payload))]
    revisions = await _revisions(store, [store.mark_key(each.mark) for each in changes])
    numbered = [
        each._replace(entry=each.entry._replace(revision=revision))
        for each, revision in zip(changes, revisions, strict=True)
    ]
    last = page.records[-1].id if page.records else after
    reached = max(revisions, default=0) or (await _watch(store, START)).place.written
    return _ChangePage(numbered, last, await _feed_of(store), reached)


async def _watch(store: BucketStore, place: KvWatchCursor) -> KvChanges:
    """Of a prefix without keys. It tells the partition's revision without a write."""
    partition = partition_of_slot(store.slot, store.gateway.partition_count)
    body = KvWatch(partition, store.gateway.namespace, store.home + b"\xff", False, place)
    answer: KvChanges = await store.gateway.ask(body, store.slot)
    return answer


async def _revisions(store: BucketStore, marks: list[bytes]) -> list[int]:
    """0 for a mark that has expired."""
    prefix, found = system_key(store.home, rows.MARKS), dict[bytes, int]()
    for mark in sorted(marks):
        if mark not in found:
            page = await rows.read_page(store.gateway, store.slot, prefix, mark[:-1], len(marks))
            found.update((row.key, row.version) for row in page.rows)
    return [found.get(mark, 0) for mark in marks]
