"""XREAD and XREADGROUP."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.retained_versions import STREAM
from cluster.primitives.redis.command import BlockedOnKeys
from cluster.primitives.redis.numbers import to_int
from cluster.primitives.redis.replies import (
    SYNTAX,
    CommandError,
    TooMuchError,
    array,
    bulk,
    bulks,
    null_array,
)
from cluster.primitives.redis.streams import entries
from cluster.primitives.redis.streams.handle import find_stream
from cluster.primitives.redis.streams.ids import id_reply, to_id
from cluster.primitives.redis.streams.records import record_reply
from cluster.primitives.stream.rows import FIRST_ID, LAST_ID, Id, newest_id, next_id, scan_records

if TYPE_CHECKING:
    from cluster.primitives.group.rows import Group
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.streams.handle import StreamHandle
    from cluster.primitives.stream.rows import RecordRow

PAGE_RECORDS: Final = 10_000
PAGE_BYTES: Final = 1 << 20
"""After so many, a read ends as if it had a `COUNT`. An error would stop a consumer that is far
behind for ever."""

RESOLVE: Final = b"FLO.XREAD"
_ONLY_GROUPS: Final = "ERR The {} option is only supported by XREADGROUP. You called XREAD instead."
_NO_DOLLAR: Final = (
    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this"
    " consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just"
    " return an empty result set."
)
_UNBALANCED: Final = (
    "ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified."
)
_NO_ARROW: Final = (
    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer>"
    " option."
)


class _XReadArguments:
    """The words of either command. `timeout_ms` is negative without `BLOCK`."""

    __slots__ = ("consumer", "count", "group", "ids", "is_acked", "keys", "timeout_ms")

    def __init__(self, words: Words) -> None:
        self.timeout_ms = -1
        self.count = 0
        self.group: bytes | None = None
        self.consumer = b""
        self.is_acked = True
        self._read(words)

    def _read(self, words: Words) -> None:
        # Not in `__init__`: compiled, `group` would keep the type None there.
        in_group, at = words[0].upper() == b"XREADGROUP", 1
        while at + 1 >= len(words) or words[at].upper() != b"STREAMS":
            at = self._read_option(words, at, in_group)
        half, odd = divmod(len(words) - at - 1, 2)
        if odd:
            raise CommandError(_UNBALANCED)
        if in_group and self.group is None:
            raise CommandError("ERR Missing GROUP option for XREADGROUP")
        self.keys = words[at + 1 : at + 1 + half]
        self.ids = words[at + 1 + half :]

    def _read_option(self, words: Words, at: int, in_group: bool) -> int:
        option, more = words[at].upper() if at < len(words) else b"", len(words) - at - 1
        if option == b"BLOCK" and more:
            self.timeout_ms = _timeout_ms(words[at + 1])
            return at + 2
        if option == b"COUNT" and more:
            self.count = max(0, to_int(words[at + 1]))
            return at + 2
        if option != b"NOACK" and (option != b"GROUP" or more < 2):
            raise CommandError(SYNTAX)
        if not in_group:
            raise CommandError(_ONLY_GROUPS.format(option.decode()))
        if option == b"NOACK":
            self.is_acked = False
            return at + 1
        self.group, self.consumer = words[at + 1], words[at + 2]
        return at + 3


def _timeout_ms(text: bytes) -> int:
    timeout_ms = to_int(text, "ERR timeout is not an integer or out of range")
    if timeout_ms < 0:
        raise CommandError("ERR timeout is negative")
    return timeout_ms


class _XReadReply:
    """The reply, stream by stream."""

    __slots__ = ("_count", "_db", "_nbytes", "_records", "_streams", "_total")

    def __init__(self, db: Database, count: int) -> None:
        self._db = db
        self._count = count
        self._streams: list[bytes] = []
        self._records: list[bytes] = []
        self._total = self._nbytes = 0

    @property
    def is_full(self) -> bool:
        return self._total >= PAGE_RECORDS or self._nbytes >= PAGE_BYTES

    def add(self, of: Id, row: RecordRow | None) -> bool:
        """Whether another record of this stream may follow."""
        db = self._db
        if row is None:
            self._records.append(array([id_reply(of), null_array(db.resp3)]))
        else:
            self._records.append(record_reply(db, row))
        self._total += 1
        self._nbytes += len(self._records[-1])
        return len(self._records) != self._count and not self.is_full

    def end_stream(self, key: bytes) -> None:
        pair = bulk(key) + array(self._records)
        self._streams.append(pair if self._db.resp3 else b"*2\r\n" + pair)
        self._nbytes += len(key)
        self._records = []

    def reply(self) -> bytes:
        if not self._streams:
            return null_array(self._db.resp3)
        return b"%" + array(self._streams)[1:] if self._db.resp3 else array(self._streams)


def keys_of(words: Words) -> Words:
    try:
        return _XReadArguments(words).keys
    except CommandError:
        return ()


def consumer_of(words: Words) -> tuple[bytes, bytes]:
    """The group and the consumer of XREADGROUP. Raises `CommandError`."""
    read = _XReadArguments(words)
    return read.group or b"", read.consumer


def blocks(words: Words) -> BlockedOnKeys | None:
    read = _XReadArguments(words)
    if read.timeout_ms < 0:
        return None
    resolves = read.group is None and b"$" in read.ids
    resolve = (RESOLVE, *words[1:]) if resolves else ()
    line, narrow = read.group or b"", _narrow if read.group is None else None
    return BlockedOnKeys(
        STREAM, read.keys, read.timeout_ms, line=line, resolve=resolve, narrow=narrow
    )


def _narrow(words: Words, kept: list[int]) -> Words:
    read = _XReadArguments(words)
    options = words[: len(words) - 2 * len(read.keys)]
    return (*options, *[read.keys[at] for at in kept], *[read.ids[at] for at in kept])


def _starts(db: Database, read: _XReadArguments) -> list[tuple[StreamHandle | None, Id]]:
    """The streams, each with the id after which XREAD begins."""
    db.spend(len(read.keys), 0)
    found: list[tuple[StreamHandle | None, Id]] = []
    for key, text in zip(read.keys, read.ids, strict=True):
        named = find_stream(db, key)
        if text == b">":
            raise CommandError(_NO_ARROW)
        last = FIRST_ID if named is None else named.stream.last
        found.append((named, last if text == b"$" else to_id(text)))
    return found


def resolve(db: Database, words: Words) -> bytes:
    """Replies the same XREAD with the present last ids in place of `$`."""
    read = _XReadArguments(words)
    ids = [b"%d-%d" % after for _, after in _starts(db, read)]
    return bulks([b"XREAD", *words[1 : len(words) - len(ids)], *ids])


def xread(db: Database, words: Words) -> bytes:
    read = _XReadArguments(words)
    page = _XReadReply(db, read.count)
    for named, after in _starts(db, read):
        db.step()
        if named is not None and not page.is_full and _has_more(named, after):
            for row in scan_records(db.txn, named.stream, next_id(after)):
                if not page.add(row.id, row):
                    break
            page.end_stream(named.key)
    return page.reply()


def _has_more(named: StreamHandle, after: Id) -> bool:
    return after < named.stream.last and after < newest_id(named.db.txn, named.stream)


def xreadgroup(db: Database, words: Words) -> bytes:
    read = _XReadArguments(words)
    name, where = read.group or b"", " in XREADGROUP with GROUP option"
    db.spend(len(read.keys), 0)
    starts: list[Id] = []
    searched = 0
    for key, text in zip(read.keys, read.ids, strict=True):
        group = entries.need_group(db, key, name, where)[1]
        if text == b"$":
            raise CommandError(_NO_DOLLAR)
        starts.append(LAST_ID if text == b">" else to_id(text))
        entries.check_shared(group)
        if starts[-1] != LAST_ID:
            searched += group.pending
    entries.check_name(read.consumer, "consumer")
    # Once the first stream has changed, no limit could stop the search in the others.
    if len(starts) > 1 and searched > db.limits.elements:
        raise TooMuchError(
            f"ERR the groups have more than {db.limits.elements} pending entries: read those of one"
            " stream at a time"
        )
    page = _XReadReply(db, read.count)
    for key, after in zip(read.keys, starts, strict=True):
        if page.is_full:
            break
        # Looked up again, as a key may be named twice.
        named, group = entries.need_group(db, key, name)
        if after != LAST_ID:
            _read_history(named, group, read, after, page)
        elif named.stream.count and group.cursor < named.stream.last:
            _read_new(named, group, read, page)
    return page.reply()


def _read_new(named: StreamHandle, group: Group, read: _XReadArguments, page: _XReadReply) -> None:
    db = named.db
    taken: list[RecordRow] = []
    for row in scan_records(db.txn, named.stream, next_id(group.cursor)):
        taken.append(row)
        if not page.add(row.id, row):
            break
    if not taken:
        return
    page.end_stream(named.key)
    work = named.work(read.group or b"", group)
    entries.greet(work, read.consumer)
    if read.is_acked:
        for row in taken:
            entries.assign(work, row.id, read.consumer, 1, db.now_ms)
    group.cursor_ms, group.cursor_sequence = taken[-1].id
    group.cursor_ordinal = taken[-1].ordinal + 1
    work.finish()


def _read_history(
    named: StreamHandle, group: Group, read: _XReadArguments, after: Id, page: _XReadReply
) -> None:
    counts: list[tuple[Id, int]] = []
    for of, entry in entries.scan_pending(named, group, next_id(after), read.consumer):
        row = entries.record_of(named, of)
        if row is not None:
            counts.append((of, entry.counted + 1))
        if not page.add(of, row):
            break
    page.end_stream(named.key)
    work = named.work(read.group or b"", group)
    entries.greet(work, read.consumer)
    for of, count in counts:
        entries.assign(work, of, read.consumer, count, named.db.now_ms)
    work.finish()
