"""RENAME and COPY of a stream."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from cluster.primitives.group.rows import EVERYBODY
from cluster.primitives.group.work import open_group
from cluster.primitives.objects import name_id
from cluster.primitives.redis.limits import WRITE_COST
from cluster.primitives.redis.streams import entries
from cluster.primitives.redis.streams.handle import find_stream, make_room
from cluster.primitives.stream.commands import open_stream
from cluster.primitives.stream.gaps import copy_gaps
from cluster.primitives.stream.keys import put_key
from cluster.primitives.stream.rows import (
    FIRST_ID,
    put_record,
    scan_records,
    stream_name,
    topic_of,
    upset_topic_of,
)
from cluster.primitives.stream.trim import set_age_timer

if TYPE_CHECKING:
    from cluster.primitives.group.members import Member
    from cluster.primitives.group.rows import Group, UnackedEntry
    from cluster.primitives.group.work import GroupUpdate
    from cluster.primitives.redis.database import Database
    from cluster.primitives.stream.rows import Id, RecordRow


def rename_stream(db: Database, source: bytes, target: bytes, expires_at_ms: int) -> None:
    """Only the name moves: records and groups are stored behind the stream's id."""
    named = find_stream(db, source)
    assert named is not None, "the source key exists, but its stream is missing"
    full, context, stream = make_room(db, target), db.writing(), named.stream
    db.delete(source, with_elements=False)
    context.streams.delete(context.txn, named.full)
    context.streams.create(context.txn, full, stream)
    name_id(context.txn, stream.stream_id, full)
    put_key(context, full, stream, expires_at_ms)
    context.touch(upset_topic_of(named.full), EVERYBODY)
    context.touch(topic_of(full), EVERYBODY)


def copy_stream(db: Database, source: bytes, target: bytes, expires_at_ms: int) -> None:
    """With its retention and its groups, but without their dead letters."""
    named = find_stream(db, source)
    assert named is not None, "the source key exists, but its stream is missing"
    db.spend(named.stream.count, 0)
    records: list[RecordRow] = []
    for row in scan_records(db.txn, named.stream, FIRST_ID):
        db.spend(0, WRITE_COST * (len(row.headers) + len(row.payload)))
        records.append(row)
    groups = named.groups()
    for _, group in groups:
        entries.check_shared(group)
    members = [entries.members(named, group) for _, group in db.each(groups)]
    pending = [list(entries.scan_pending(named, group, FIRST_ID)) for _, group in db.each(groups)]
    full, context = make_room(db, target), db.writing()
    stream = replace(named.stream, created_ms=db.now_ms, groups=0, age_timer_ms=0)
    stream.stream_id = open_stream(context, full).stream_id
    put_key(context, full, stream, expires_at_ms)
    for row in records:
        db.step()
        put_record(context.txn, stream, row)
    if stream.deleted:
        copy_gaps(context.txn, named.stream, stream)
    set_age_timer(context, stream)
    for at, (name, group) in enumerate(groups):
        db.step(16)
        work = open_group(context, db.namespace, stream_name(full), name)
        _copy_group(db, work, group, members[at], pending[at])
    context.touch(topic_of(full), EVERYBODY)


def _copy_group(
    db: Database,
    work: GroupUpdate,
    source: Group,
    members: list[tuple[bytes, Member]],
    pending: list[tuple[Id, UnackedEntry]],
) -> None:
    group = work.group
    group.ack_timeout_ms, group.max_deliver = source.ack_timeout_ms, source.max_deliver
    group.retries, group.may_lead = source.retries, source.may_lead
    group.cursor_ms, group.cursor_sequence = source.cursor
    group.cursor_ordinal = source.cursor_ordinal
    for consumer, member in members:
        work.set_joined(consumer, joined=member.joined)
        work.saw(consumer, member.seen_ms)
    for of, entry in pending:
        db.step(2)
        work.restore(of, entry)
    work.finish()
