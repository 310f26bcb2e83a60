"""The stream and the groups behind a key, in a read or in a log entry."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.group.cache import CachedGroup, find_opened, group_key
from cluster.primitives.group.retained_settings import scan_kept, take_kept
from cluster.primitives.group.rows import decode_group, group_prefix
from cluster.primitives.group.work import GroupUpdate
from cluster.primitives.kv.retained_versions import STREAM
from cluster.primitives.objects import read_object, scan_objects
from cluster.primitives.redis.command import KEY_BYTES_MAX
from cluster.primitives.redis.replies import WRONG_TYPE, CommandError
from cluster.primitives.stored_texts import STREAM_NAME_TAKEN
from cluster.primitives.stream.commands import open_stream
from cluster.primitives.stream.keys import live_stream, put_key
from cluster.primitives.stream.rows import (
    STREAM_KIND,
    decode_stream,
    scan_records,
)
from flo.wire.limits import GROUP_NAME_BYTES_MAX
from flo.wire.messages.engine_terms import EVENTS, TOPICS
from flo.wire.routing import routing_part, stream_home

if TYPE_CHECKING:
    from cluster.primitives.group.rows import Group
    from cluster.primitives.redis.database import Database
    from cluster.primitives.stream.rows import Id, RecordRow, Stream

_STREAMS: Final = b"\x00" + STREAM_KIND


class StreamHandle:
    """A stream that exists. A command calls `work` or `change` before it changes anything."""

    __slots__ = ("db", "full", "key", "stream")

    def __init__(self, db: Database, key: bytes, stream: Stream) -> None:
        self.db = db
        self.key = key
        self.full = _STREAMS + db.prefix + key
        self.stream = stream

    def change(self) -> None:
        """A stream that Flo's own client has made in a numbered database gets its key now. In other
        namespaces it never does: there keys and streams may share their names."""
        context = self.db.writing()
        self.db.forget()
        if self.db.is_tagged and not self.stream.has_key:
            put_key(context, self.full, self.stream, 0)
        context.streams.changed(self.full, self.stream)

    def first_from(self, start: Id) -> RecordRow | None:
        """The first record from this id on. It counts as read, also if only its place matters."""
        row = next(scan_records(self.db.txn, self.stream, start), None)
        if row is not None:
            self.db.spend(0, len(row.headers) + len(row.payload))
        return row

    def ordinal_from(self, start: Id) -> int:
        """How many records were appended before this id."""
        row = self.first_from(start)
        return self.stream.appended if row is None else row.ordinal

    def group(self, name: bytes) -> Group | None:
        if len(name) > GROUP_NAME_BYTES_MAX:
            return None
        context = self.db.context
        if context is None:
            return read_object(self.db.txn, group_key(self.stream, name), decode_group)
        opened = find_opened(context, self.full, self.stream, name)
        return None if opened is None else opened.group

    def groups(self) -> list[tuple[bytes, Group]]:
        head = group_key(self.stream, b"")
        self.db.spend(self.stream.groups, 0)
        found: list[tuple[bytes, Group]] = []
        for full, stored in scan_objects(self.db.txn, head, b"", decode_group):
            self.db.step(4)
            # A stored record may be older than the one in memory.
            found.append((full[len(head) :], self.group(full[len(head) :]) or stored))
        return found

    def prefix(self, group: Group) -> bytes:
        return group_prefix(self.stream.stream_id, group.group_id)

    def work(self, name: bytes, group: Group) -> GroupUpdate:
        context = self.db.writing()
        if self.db.is_tagged and not self.stream.has_key:
            self.change()
        opened = context.opened_groups.get((self.full, name))
        if opened is None or opened.stream is not self.stream or opened.group is not group:
            opened = CachedGroup(self.full, self.stream, name, group)
        return GroupUpdate(context, opened)


def find_stream(db: Database, key: bytes) -> StreamHandle | None:
    _check_name(db, key)
    record = db.find(key)
    if record is not None and record.kind != STREAM:
        raise CommandError(WRONG_TYPE)
    stream = stored_stream(db, key)
    if stream is None or (stream.has_key and record is None):
        return None
    return StreamHandle(db, key, stream)


def make_stream(db: Database, key: bytes) -> StreamHandle:
    """For a key that `find_stream` has not found."""
    check_not_engine(db, key)
    context, full = db.writing(), _STREAMS + db.prefix + key
    db.forget()
    live_stream(context, full)  # Deletes a hidden one.
    stream = open_stream(context, full)
    put_key(context, full, stream, 0)
    return StreamHandle(db, key, stream)


def make_room(db: Database, key: bytes) -> bytes:
    """Deletes a key in favour of a stream; returns the full key for that."""
    _check_name(db, key)
    check_not_engine(db, key)
    other, full = stored_stream(db, key), _STREAMS + db.prefix + key
    if other is not None and not other.has_key:
        raise CommandError(STREAM_NAME_TAKEN.at(db.writing().level).decode())
    db.delete(key)
    db.forget()
    context = db.writing()
    live_stream(context, full)
    for name in list(scan_kept(context.txn, full, b"")):
        take_kept(context, full, name)
    return full


def is_engine(db: Database, key: bytes) -> bool:
    return not db.is_tagged and key in (EVENTS, TOPICS)


def check_not_engine(db: Database, key: bytes) -> None:
    """The engine takes the ids in its streams for times, and they must not go with a key."""
    if is_engine(db, key):
        raise CommandError(
            f"ERR only Flo creates and appends to {key.decode()}: use its client, or another name"
        )


def _check_name(db: Database, key: bytes) -> None:
    if not db.is_tagged and routing_part(stream_home(key)) != routing_part(key):
        raise CommandError(
            "ERR a stream named *.dlq lives in the partition of the stream without that ending:"
            " give it a tag, as {x}a.dlq, or use a numbered database"
        )


def quoted(word: bytes) -> str:
    """A name in an error, which Redis ends at a NUL."""
    return word[:KEY_BYTES_MAX].partition(b"\x00")[0].decode("utf-8", "surrogateescape")


def stored_stream(db: Database, key: bytes) -> Stream | None:
    full, context = _STREAMS + db.prefix + key, db.context
    if context is None:
        return read_object(db.txn, full, decode_stream)
    return context.streams.get(context.txn, full)
