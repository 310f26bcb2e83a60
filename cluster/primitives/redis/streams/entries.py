"""Pending entries of groups, as Redis has them.

They are those of Flo's groups. Unlike Flo's own reads, these commands leave the entries of trimmed
or deleted records alone until they are acknowledged or claimed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.primitives.group import dead_letters
from cluster.primitives.group import rows as rows
from cluster.primitives.group.members import Member, find_member, scan_members
from cluster.primitives.group.rows import LEASED, NO_SLOT, UnackedEntry
from cluster.primitives.redis.replies import CommandError
from cluster.primitives.redis.streams.handle import find_stream, quoted
from cluster.primitives.stream.rows import Id, get_record, is_before, is_gone, next_id
from cluster.state.timers import NEVER_MS
from flo.wire.limits import GROUP_NAME_BYTES_MAX
from flo.wire.messages.export import IMPORT_DELIVERIES_MAX
from flo.wire.messages.group import GroupMode

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.group.rows import Group
    from cluster.primitives.group.work import GroupUpdate
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.streams.handle import StreamHandle
    from cluster.primitives.stream.rows import RecordRow


def need_group(
    db: Database, key: bytes, name: bytes, where: str = ""
) -> tuple[StreamHandle, Group]:
    named = find_stream(db, key)
    group = None if named is None else named.group(name)
    if named is None or group is None:
        raise CommandError(
            f"NOGROUP No such key '{quoted(key)}' or consumer group '{quoted(name)}'{where}"
        )
    return named, group


def no_group(key: bytes, name: bytes) -> CommandError:
    return CommandError(
        f"NOGROUP No such consumer group '{quoted(name)}' for key name '{quoted(key)}'"
    )


def is_name(name: bytes) -> bool:
    return 0 < len(name) <= GROUP_NAME_BYTES_MAX and 0 not in name


def check_name(name: bytes, of: str) -> None:
    if not is_name(name):
        raise CommandError(
            f"ERR the name of a {of} must have 1 to {GROUP_NAME_BYTES_MAX} bytes, and no NUL"
        )


def check_shared(group: Group) -> None:
    """The other modes promise an order, which these commands would not keep."""
    if group.mode != GroupMode.SHARED:
        raise CommandError(
            f"ERR the group has the mode {GroupMode(group.mode).name.lower()}: use a client of Flo,"
            " or make another group"
        )


def member_of(named: StreamHandle, group: Group, consumer: bytes) -> Member | None:
    if not is_name(consumer):
        return None
    return find_member(named.db.txn, named.prefix(group), consumer)


def members(named: StreamHandle, group: Group) -> list[tuple[bytes, Member]]:
    found: list[tuple[bytes, Member]] = []
    for each in scan_members(named.db.txn, named.prefix(group)):
        named.db.spend(1, 0)
        found.append(each)
    return found


def scan_pending(
    named: StreamHandle, group: Group, start: Id, consumer: bytes | None = None
) -> Iterator[tuple[Id, UnackedEntry]]:
    """Entries have no index by consumer, so those of others count as work too."""
    left = group.pending
    if consumer is not None:
        member = member_of(named, group, consumer)
        left = 0 if member is None else member.entries
    if not left:
        return
    for key, entry in rows.scan_entries(named.db.txn, named.prefix(group), start):
        named.db.spend(1, 0)
        if consumer is None or entry.consumer == consumer:
            yield rows.id_of_key(key), entry
            left -= 1
            if not left:
                return


def record_of(named: StreamHandle, of: Id) -> RecordRow | None:
    """That of an entry; None if it was trimmed or deleted."""
    txn, stream = named.db.txn, named.stream
    return None if is_gone(txn, stream, of) else get_record(txn, stream.stream_id, of)


def greet(work: GroupUpdate, consumer: bytes) -> None:
    work.set_joined(consumer, joined=True)
    work.saw(consumer)


def assign(work: GroupUpdate, of: Id, consumer: bytes, count: int, delivered_ms: int) -> None:
    """Leases a record to a consumer, whoever has it, and sets its number of deliveries."""
    group = work.group
    old = work.find(of) if group.may_lead or not is_before(group.cursor, of) else None
    if old is None:
        dead_letters.forget_any(work.context, group, of)
    else:
        work.drop(of, old)
    count = min(count, IMPORT_DELIVERIES_MAX)
    # The token of a delivery grows even if the count does not.
    token = min(max(count, 1 if old is None else old.deliveries + 1), IMPORT_DELIVERIES_MAX)
    timeout_ms = group.ack_timeout_ms
    due_ms = work.context.stamp_ms + timeout_ms if timeout_ms else NEVER_MS
    entry = UnackedEntry(
        LEASED, due_ms, token, delivered_ms, slot=NO_SLOT, consumer=consumer, excused=token - count
    )
    work.restore(of, entry)


def move_cursor(named: StreamHandle, group: Group, to: Id) -> None:
    """For a group that is open for changes."""
    group.may_lead = group.may_lead or to < group.cursor
    group.cursor_ordinal = named.ordinal_from(next_id(to))
    group.cursor_ms, group.cursor_sequence = to
