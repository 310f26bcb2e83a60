"""XINFO, and the size of a stream."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from cluster.primitives.redis.numbers import to_int
from cluster.primitives.redis.replies import CommandError, array, bulk, integer, mapping, null
from cluster.primitives.redis.streams import entries
from cluster.primitives.redis.streams.groups import wrong_words
from cluster.primitives.redis.streams.handle import find_stream
from cluster.primitives.redis.streams.ids import id_reply
from cluster.primitives.redis.streams.records import in_range
from cluster.primitives.stream.gaps import count_from
from cluster.primitives.stream.rows import FIRST_ID, LAST_ID, next_id

if TYPE_CHECKING:
    from cluster.primitives.group.members import Member
    from cluster.primitives.group.rows import Group
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.streams.handle import StreamHandle

_COUNT_DEFAULT: Final = 10
_RECORD_BYTES: Final = 80
"""About what a record takes in the store beside its content."""


def _need(db: Database, key: bytes) -> StreamHandle:
    named = find_stream(db, key)
    if named is None:
        raise CommandError("ERR no such key")
    return named


def _checked(db: Database, reply: bytes) -> bytes:
    db.check_reply(len(reply))
    return reply


def stream_bytes(db: Database, key: bytes) -> int:
    """An estimate: all records are taken to have the fields of the first."""
    named = _need(db, key)
    stream, first = named.stream, named.first_from(FIRST_ID)
    each = 0 if first is None else _RECORD_BYTES + len(first.headers)
    return stream.payload_bytes + stream.count * each


def stream_info(db: Database, words: Words) -> bytes:
    named = _need(db, words[2])
    stream, options = named.stream, [word.upper() for word in words[3:5]]
    if (len(words), options) not in ((3, []), (4, [b"FULL"]), (6, [b"FULL", b"COUNT"])):
        raise wrong_words(words)
    first = named.first_from(FIRST_ID)
    fields = {
        b"length": integer(stream.count),
        b"radix-tree-keys": integer(0),
        b"radix-tree-nodes": integer(0),
        b"last-generated-id": id_reply(stream.last),
        b"max-deleted-entry-id": id_reply(stream.max_deleted),
        b"entries-added": integer(stream.appended),
        b"recorded-first-entry-id": id_reply(FIRST_ID if first is None else first.id),
    }
    if options:
        given = to_int(words[5]) if len(words) == 6 else -1
        count = _COUNT_DEFAULT if given < 0 else given
        fields[b"entries"] = array(in_range(named, FIRST_ID, LAST_ID, count))
        fields[b"groups"] = array(
            [_full_group(named, name, group, count) for name, group in named.groups()]
        )
    else:
        fields[b"groups"] = integer(stream.groups)
        for name, back in ((b"first-entry", False), (b"last-entry", True)):
            found = in_range(named, FIRST_ID, LAST_ID, 1, back=back)
            fields[name] = found[0] if found else null(db.resp3)
    return _checked(db, mapping(fields, db.resp3))


def _progress(named: StreamHandle, group: Group) -> dict[bytes, bytes]:
    """Not from `cursor_ordinal`, which falls behind if the cursor was set beyond the last id."""
    named.db.step(8)
    lag = count_from(named.db.txn, named.stream, named.first_from(next_id(group.cursor)))
    return {
        b"last-delivered-id": id_reply(group.cursor),
        b"entries-read": integer(named.stream.appended - lag),
        b"lag": integer(lag),
    }


def _full_group(named: StreamHandle, name: bytes, group: Group, count: int) -> bytes:
    pending = [
        array(
            [id_reply(of), bulk(each.consumer), integer(each.delivered_ms), integer(each.counted)]
        )
        for of, each in islice(entries.scan_pending(named, group, FIRST_ID), count or None)
    ]
    consumers = [
        _full_consumer(named, group, consumer, member, count)
        for consumer, member in entries.members(named, group)
    ]
    fields = {b"name": bulk(name)} | _progress(named, group)
    fields[b"pel-count"], fields[b"pending"] = integer(group.pending), array(pending)
    fields[b"consumers"] = array(consumers)
    return mapping(fields, named.db.resp3)


def _full_consumer(
    named: StreamHandle, group: Group, name: bytes, member: Member, count: int
) -> bytes:
    pending = [
        array([id_reply(of), integer(each.delivered_ms), integer(each.counted)])
        for of, each in islice(entries.scan_pending(named, group, FIRST_ID, name), count or None)
    ]
    fields = {
        b"name": bulk(name),
        b"seen-time": integer(member.seen_ms),
        b"pel-count": integer(member.entries),
        b"pending": array(pending),
    }
    return mapping(fields, named.db.resp3)


def groups_info(db: Database, words: Words) -> bytes:
    named = _need(db, words[2])
    found: list[bytes] = []
    for name, group in named.groups():
        fields = {
            b"name": bulk(name),
            b"consumers": integer(len(entries.members(named, group))),
            b"pending": integer(group.pending),
        }
        found.append(mapping(fields | _progress(named, group), db.resp3))
    return _checked(db, array(found))


def consumers_info(db: Database, words: Words) -> bytes:
    named = _need(db, words[2])
    group = named.group(words[3])
    if group is None:
        raise entries.no_group(words[2], words[3])
    found: list[bytes] = []
    for name, member in entries.members(named, group):
        idle = integer(max(0, db.now_ms - member.seen_ms))
        fields = {b"name": bulk(name), b"pending": integer(member.entries), b"idle": idle}
        found.append(mapping(fields, db.resp3))
    return _checked(db, array(found))
