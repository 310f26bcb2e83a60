"""Settings of groups whose stream was deleted.

They are kept under the names of stream and group, in the form of a group's record without any
position. When the stream is made again, the first command for the group takes them back. Only
settings that differ from the defaults are kept, so that streams which come and go leave nothing.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from cluster.primitives.group.rows import Group, decode_group
from cluster.primitives.objects import read_object, scan_objects

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.context import Context
    from cluster.state.store import ReadTransaction

KEPT_MAX = 10_000
"""Groups of one stream whose settings are kept."""

_KIND = b"k"


def keep_settings(context: Context, stream_full: bytes, groups: bytes) -> None:
    """Keeps the settings of all groups of a stream that is being deleted; `groups` is the prefix of
    their records' keys."""
    found: list[tuple[bytes, Group]] = []
    for full, _ in islice(scan_objects(context.txn, groups, b"", decode_group), KEPT_MAX):
        # The stored record may be older than the one in memory.
        group = context.groups.get(context.txn, full)
        if group is not None and settings_of(group) != Group(0, 0):
            found.append((full[len(groups) :], settings_of(group)))
    for name, settings in found:
        context.groups.create(context.txn, _key(stream_full, name), settings)


def settings_of(group: Group) -> Group:
    """A new group with the same settings."""
    return Group(
        *(0, 0, group.mode, group.ack_timeout_ms, group.max_deliver, group.max_standbys),
        group.slots,
        retries=group.retries,
    )


def take_kept(context: Context, stream_full: bytes, name: bytes) -> Group | None:
    """The kept settings of a group, which are then forgotten."""
    full = _key(stream_full, name)
    group = context.groups.get(context.txn, full)
    if group is not None:
        context.groups.delete(context.txn, full)
    return group


def find_kept(txn: ReadTransaction, stream_full: bytes, name: bytes) -> Group | None:
    """The kept settings of a group, for reads."""
    return read_object(txn, _key(stream_full, name), decode_group)


def scan_kept(txn: ReadTransaction, stream_full: bytes, after: bytes) -> Iterator[bytes]:
    """Names of groups after `after` whose settings are kept, in order."""
    head = _key(stream_full, b"")
    start = head + after if after else b""
    for full, _ in scan_objects(txn, head, start, decode_group):
        yield full[len(head) :]


def _key(stream_full: bytes, name: bytes) -> bytes:
    # A full key begins with a NUL and the kind.
    return b"\x00" + _KIND + stream_full[2:] + b"\x00" + name
