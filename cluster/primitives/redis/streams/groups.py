"""XGROUP, XACK and XPENDING."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.group import rows as rows
from cluster.primitives.group.commands import drop_group
from cluster.primitives.group.retained_settings import take_kept
from cluster.primitives.group.rows import EVERYBODY
from cluster.primitives.group.work import open_group
from cluster.primitives.redis.numbers import to_int
from cluster.primitives.redis.replies import (
    OK,
    ONE,
    SYNTAX,
    ZERO,
    CommandError,
    array,
    bulk,
    bulks,
    integer,
    null,
    null_array,
    shown,
)
from cluster.primitives.redis.streams import entries
from cluster.primitives.redis.streams.handle import find_stream, make_stream
from cluster.primitives.redis.streams.ids import (
    check_stored,
    id_reply,
    to_bound,
    to_end,
    to_id,
    to_ids,
    to_start,
)
from cluster.primitives.stream.rows import FIRST_ID, LAST_ID, stream_name, topic_of
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.group.rows import Group, UnackedEntry
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.streams.handle import StreamHandle
    from cluster.primitives.stream.rows import Id

_NO_KEY: Final = (
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use"
    " the MKSTREAM option to create an empty stream automatically."
)


def wrong_words(words: Words) -> CommandError:
    return CommandError(
        f"ERR unknown subcommand or wrong number of arguments for '{shown(words[1])}'. Try"
        f" {shown(words[0].upper())} HELP."
    )


def _makes_stream(words: Words, *, creates: bool) -> bool:
    """Reads the options. `ENTRIESREAD` is only checked: a group knows that number."""
    makes, at = False, 5
    while at < len(words):
        if creates and words[at].upper() == b"MKSTREAM":
            makes = True
        elif words[at].upper() == b"ENTRIESREAD" and at + 1 < len(words):
            at += 1
            if to_int(words[at]) < -1:
                raise CommandError("ERR value for ENTRIESREAD must be positive or -1")
        else:
            raise wrong_words(words)
        at += 1
    return makes


def _need_stream(db: Database, words: Words) -> StreamHandle:
    named = find_stream(db, words[2])
    if named is None:
        raise CommandError(_NO_KEY)
    return named


def _need_shared(db: Database, words: Words) -> tuple[StreamHandle, Group]:
    named = _need_stream(db, words)
    group = named.group(words[3])
    if group is None:
        raise entries.no_group(words[2], words[3])
    entries.check_shared(group)
    return named, group


def create(db: Database, words: Words) -> bytes:
    key, name = words[2], words[3]
    named = find_stream(db, key) if _makes_stream(words, creates=True) else _need_stream(db, words)
    if len(words) > 8:
        raise wrong_words(words)
    cursor = FIRST_ID if named is None else named.stream.last
    if words[4] != b"$":
        cursor = to_id(words[4])
        check_stored(cursor)
    if named is not None and named.group(name) is not None:
        raise CommandError("BUSYGROUP Consumer Group name already exists")
    entries.check_name(name, "group")
    db.spend(1, 0)
    if named is None:
        named = make_stream(db, key)
    named.change()
    take_kept(db.writing(), named.full, name)
    work = open_group(db.writing(), db.namespace, stream_name(named.full), name)
    work.group.ack_timeout_ms = work.group.max_deliver = 0
    entries.move_cursor(named, work.group, cursor)
    work.finish()
    return OK


def set_id(db: Database, words: Words) -> bytes:
    _makes_stream(words, creates=False)
    named, group = _need_shared(db, words)
    if len(words) > 7:
        raise wrong_words(words)
    cursor = named.stream.last
    if words[4] != b"$":
        cursor = to_bound(words[4])
        check_stored(cursor)
    work = named.work(words[3], group)
    entries.move_cursor(named, group, cursor)
    work.finish()
    work.context.touch(topic_of(named.full), EVERYBODY)
    return OK


def destroy(db: Database, words: Words) -> bytes:
    named = _need_stream(db, words)
    group = named.group(words[3])
    if group is None:
        return ZERO
    drop_group(named.work(words[3], group))
    return ONE


def create_consumer(db: Database, words: Words) -> bytes:
    named, group = _need_shared(db, words)
    entries.check_name(words[4], "consumer")
    if entries.member_of(named, group, words[4]) is not None:
        return ZERO
    work = named.work(words[3], group)
    entries.greet(work, words[4])
    work.finish()
    return ONE


def delete_consumer(db: Database, words: Words) -> bytes:
    named, group = _need_shared(db, words)
    if entries.member_of(named, group, words[4]) is None:
        return ZERO
    pending = list(entries.scan_pending(named, group, FIRST_ID, words[4]))
    work = named.work(words[3], group)
    for of, entry in pending:
        db.step(2)
        work.drop(of, entry)
    work.set_joined(words[4], joined=False)
    work.finish()
    return integer(len(pending))


def xack(db: Database, words: Words) -> bytes:
    named = find_stream(db, words[1])
    group = None if named is None else named.group(words[2])
    if named is None or group is None:
        return ZERO
    db.spend(len(words) - 3, 0)
    prefix = named.prefix(group)
    pending: dict[Id, UnackedEntry] = {}
    for of in to_ids(db, words[3:]):
        db.step()
        entry = rows.find_entry(db.txn, rows.entry_key(prefix, of))
        if entry is not None:
            pending[of] = entry
    if pending:
        work = named.work(words[2], group)
        for of, entry in pending.items():
            db.step(2)
            work.drop(of, entry)
        work.finish()
    return integer(len(pending))


def xpending(db: Database, words: Words) -> bytes:
    if len(words) == 3:
        named, group = entries.need_group(db, words[1], words[2])
        return _summary(named, group)
    if not 6 <= len(words) <= 9:
        raise CommandError(SYNTAX)
    min_idle_ms, rest = 0, words[3:]
    if words[3].upper() == b"IDLE":
        min_idle_ms, rest = to_int(words[4]), words[5:]
        if len(rest) < 3:
            raise CommandError(SYNTAX)
    count, start, end = to_int(rest[2]), to_start(rest[0]), to_end(rest[1])
    named, group = entries.need_group(db, words[1], words[2])
    found: list[bytes] = []
    nbytes = 0
    for of, entry in entries.scan_pending(named, group, start, rest[3] if len(rest) > 3 else None):
        if of > end or len(found) >= count:
            break
        idle_ms = max(0, db.now_ms - entry.delivered_ms)
        if idle_ms >= min_idle_ms:
            told = [id_reply(of), bulk(entry.consumer), integer(idle_ms), integer(entry.counted)]
            found.append(array(told))
            nbytes += len(found[-1])
            db.check_reply(nbytes)
    return array(found)


def _summary(named: StreamHandle, group: Group) -> bytes:
    db, prefix = named.db, named.prefix(group)
    if not group.pending:
        return array([ZERO, null(db.resp3), null(db.resp3), null_array(db.resp3)])
    first = next(entries.scan_pending(named, group, FIRST_ID))[0]
    counts = [
        bulks([name, b"%d" % member.entries])
        for name, member in entries.members(named, group)
        if member.entries
    ]
    last = rows.id_of_key(
        next(db.txn.scan_back(Table.GROUP_PENDING, rows.entry_key(prefix, LAST_ID)))[0]
    )
    reply = array([integer(group.pending), id_reply(first), id_reply(last), array(counts)])
    db.check_reply(len(reply))
    return reply
