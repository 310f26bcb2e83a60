"""Commands that need several partitions, or several pages of one."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cluster.primitives.redis.keys.listing import PAGE_ROWS_MAX, ScanOptions, check_flush, to_cursor
from cluster.primitives.redis.limits import LARGE
from cluster.primitives.redis.replies import (
    OK,
    CommandError,
    array,
    bulk,
    bulks,
    integer,
    null,
    wrong_arity,
)
from cluster.protocols.resp.scripts import EVERYWHERE
from cluster.protocols.resp.steps import RefusedError, request, values_of
from cluster.routing.cursor_cache import RESTARTS_MAX, ScanPosition, restarts_of
from flo.wire.status import Ran, Refusal

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.protocols.resp.client import Client, Keyspace
    from cluster.protocols.resp.steps import Serve, Steps

_LARGE_PAGES: Final[Words] = (b"COUNT", b"%d" % PAGE_ROWS_MAX)


def _by_partition(space: Keyspace, words: Words, step: int) -> dict[int, list[bytes]]:
    """The command of each partition; a key comes with `step` - 1 further words."""
    parts: dict[int, list[bytes]] = {}
    for at in range(1, len(words), step):
        parts.setdefault(space.home_of(words[at]), [words[0]]).extend(words[at : at + step])
    return parts


def _run_parts(
    space: Keyspace, parts: dict[int, list[bytes]], *, writes: bool
) -> Steps[list[object]]:
    return values_of([request(space, at, tuple(part), writes=writes) for at, part in parts.items()])


def _mget(client: Client, words: Words) -> Steps[bytes]:
    parts = _by_partition(client.space, words, 1)
    answers = yield from _run_parts(client.space, parts, writes=False)
    found: dict[bytes, bytes] = {}
    for part, values in zip(parts.values(), answers, strict=True):
        for key, value in zip(part[1:], cast("list[bytes | None]", values), strict=True):
            found[key] = null(client.resp3) if value is None else bulk(value)
    LARGE.check_reply(sum(len(found[key]) for key in words[1:]))
    return array([found[key] for key in words[1:]])


def _mset(client: Client, words: Words) -> Steps[bytes]:
    if len(words) % 2 == 0:
        raise CommandError(wrong_arity("mset"))
    yield from _run_parts(client.space, _by_partition(client.space, words, 2), writes=True)
    return OK


def _count(client: Client, words: Words) -> Steps[bytes]:
    parts, writes = _by_partition(client.space, words, 1), words[0].lower() in (b"del", b"unlink")
    counts = yield from _run_parts(client.space, parts, writes=writes)
    return integer(sum(cast("list[int]", counts)))


class _PartitionPager:
    """Goes through the partitions of a space, one after another; `place` is None at the end."""

    def __init__(self, space: Keyspace, options: Words) -> None:
        self._space = space
        self._options = options
        self.place: ScanPosition | None = ScanPosition(space.namespace, space.partitions[0], b"")

    def read(self) -> Steps[list[bytes]]:
        space, place = self._space, self.place
        assert place is not None, "cannot read the next page of keys: the scan has already finished"
        words = (b"flo.page", place.after, *self._options)
        values = yield from values_of([request(space, place.partition, words)])
        last, keys = cast("list[object]", values[0])
        if last:
            self.place = ScanPosition(space.namespace, place.partition, cast(bytes, last))
        elif place.partition < space.partitions[-1]:
            self.place = ScanPosition(space.namespace, place.partition + 1, b"")
        else:
            self.place = None
        return cast("list[bytes]", keys)


def _scan(client: Client, words: Words) -> Steps[bytes]:
    cursor, cursors = to_cursor(words[1]), client.server.cursors
    count = ScanOptions(words[2:], has_type=True).count
    pages = _PartitionPager(client.space, words[2:])
    restarts = restarts_of(cursor)
    if cursor:
        if cursors.fetch(cursor, client.wake):
            yield []
        place, space = cursors.find(cursor), client.space
        if place is None:
            restarts += 1  # SCAN may return a key twice, but it must end.
        elif place.namespace == space.namespace and place.partition in space.partitions:
            pages.place = place
        else:
            raise CommandError("ERR invalid cursor: it belongs to another database; start with 0")
        if restarts > RESTARTS_MAX:
            raise CommandError(
                "ERR invalid cursor: it is unknown or has expired; start the scan again with 0"
            )
    keys = yield from pages.read()
    while pages.place is not None and not pages.place.after and len(keys) < count:
        more = yield from pages.read()
        keys += more
    cursor = 0 if pages.place is None else cursors.make(pages.place, restarts)
    return array([bulk(b"%d" % cursor), bulks(keys)])


def _keys(client: Client, words: Words) -> Steps[bytes]:
    pages = _PartitionPager(client.space, (b"MATCH", words[1], *_LARGE_PAGES))
    parts: list[bytes] = []
    count = nbytes = 0
    while pages.place is not None:
        page = yield from pages.read()
        parts.append(b"".join([bulk(key) for key in page]))
        count += len(page)
        nbytes += sum(len(key) for key in page)
        LARGE.check_reply(nbytes)
        if count > LARGE.elements:
            raise CommandError(f"ERR too many elements: more than {LARGE.elements} keys; use SCAN")
    return b"".join([b"*%d\r\n" % count, *parts])


def _dbsize(client: Client, _words: Words) -> Steps[bytes]:
    pages, count = _PartitionPager(client.space, _LARGE_PAGES), 0
    while pages.place is not None:
        page = yield from pages.read()
        count += len(page)
    return integer(count)


def _random(client: Client, words: Words) -> Steps[bytes]:
    values = yield from values_of(
        [request(client.space, at, words) for at in client.space.partitions]
    )
    keys = [each for each in values if isinstance(each, bytes)]
    return bulk(client.server.rng.choice(keys)) if keys else null(client.resp3)


def flush_all(client: Client, words: Words) -> Steps[bytes]:
    check_flush(words)
    spaces = [space for space in client.server.databases if space.is_tagged]
    asks = [request(each, each.partition, (b"flushdb",), writes=True) for each in spaces]
    try:
        yield from values_of(asks)
    except RefusedError as failure:
        if cast(Refusal, failure.args[0]).ran != Ran.NO:
            client.caller.audit("redis.flushall")
        raise
    client.caller.audit("redis.flushall")
    return OK


PAGED: Final[dict[str, Serve]] = {"scan": _scan, "keys": _keys}
"""By name: the commands that take steps in any database, unless they are in a transaction."""
WHOLE: Final[dict[str, Serve]] = {"dbsize": _dbsize, "randomkey": _random, **EVERYWHERE}
"""Those that need all partitions where keys are spread."""
SPLIT: Final[dict[str, Serve]] = {
    "mget": _mget,
    "mset": _mset,
    "exists": _count,
    "touch": _count,
    "del": _count,
    "unlink": _count,
}
"""Those that take keys of several partitions. Each partition's part is atomic."""
