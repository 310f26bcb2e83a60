"""What the commands of a group would compute or decode again and again.

Nothing here is newer than the rows, and all of it is checked before use: against the decoded
records of stream and group, which are replaced whenever changes are dropped, or against its row.
So it can be forgotten at any time, and nobody has to invalidate it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.group.members import Member
from cluster.primitives.group.rows import Group, group_prefix
from cluster.primitives.objects import object_key
from cluster.primitives.stream.read_ahead import ReadAhead
from cluster.primitives.stream.rows import GROUP_KIND, Stream, records_prefix, stream_name
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.state.store import ReadTransaction

OPENED_MAX: Final = 256
"""Groups of one partition that stay open."""
MEMBERS_MAX: Final = 64
"""Decoded members of one group."""


class CachedGroup:
    """An existing group under one name of its stream."""

    __slots__ = (
        "_members",
        "ahead",
        "full",
        "group",
        "name",
        "prefix",
        "stream",
        "stream_full",
        "stream_name",
        "topic",
    )

    def __init__(self, stream_full: bytes, stream: Stream, name: bytes, group: Group) -> None:
        self.stream = stream
        self.stream_full = stream_full
        self.stream_name = stream_name(stream_full)
        self.group = group
        self.name = name
        self.full = group_key(stream, name)
        self.prefix = group_prefix(stream.stream_id, group.group_id)
        self.topic = GROUP_KIND + stream_full[2:] + b"\x00" + name
        """The topic of this group's blocked reads."""
        self.ahead = ReadAhead(stream)
        self._members: dict[bytes, Member] = {}

    def member(self, txn: ReadTransaction, consumer: bytes) -> Member:
        """A consumer as it is stored."""
        member = self._members.get(consumer)
        key = self.prefix + consumer if member is None else member.key
        row = txn.get(Table.GROUP_MEMBERS, key)
        if member is None or member.is_changed or member.row != row:
            if len(self._members) == MEMBERS_MAX:
                self._members.clear()
            member = self._members[consumer] = Member(key, row)
        return member


def group_key(stream: Stream, name: bytes) -> bytes:
    """The full key of a group's record."""
    return object_key(GROUP_KIND, records_prefix(stream.stream_id), name)


def find_opened(
    context: Context, stream_full: bytes, stream: Stream, name: bytes
) -> CachedGroup | None:
    """A group of a live stream; None if there is none."""
    opened = context.opened_groups.get((stream_full, name))
    if opened is not None and opened.stream is stream:
        group = context.groups.get(context.txn, opened.full)
        if group is opened.group:
            return opened
    else:
        group = context.groups.get(context.txn, group_key(stream, name))
    if group is None:
        return None
    if len(context.opened_groups) == OPENED_MAX:
        context.opened_groups.clear()
    opened = context.opened_groups[stream_full, name] = CachedGroup(
        stream_full, stream, name, group
    )
    return opened
