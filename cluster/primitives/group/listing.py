"""The list of a stream's groups."""

from __future__ import annotations

from heapq import merge
from typing import TYPE_CHECKING, TypeAlias, cast

from cluster.primitives.group.reads import LOOKED_MAX, group_info
from cluster.primitives.group.retained_settings import scan_kept
from cluster.primitives.group.rows import decode_group
from cluster.primitives.objects import object_key, scan_objects
from cluster.primitives.stream.reads import find_stream
from cluster.primitives.stream.rows import GROUP_KIND, STREAM_KIND, records_prefix

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.view import ReadView
    from cluster.state.commands import Result

Listed: TypeAlias = tuple[bytes, int, int, int, int, int, bool]
"""name, mode, consumers, pending, lag, dead letters, whether only its settings are left"""
_Found: TypeAlias = tuple[bytes, bool, int]
"""name, whether only its settings are left, rows to look at"""


def list_groups(view: ReadView, names: tuple[bytes, bytes], after: bytes, *, limit: int) -> Result:
    """`(0, groups, more)`: the groups after a name, in order, with the counts of `group_info`.

    A page ends early when these take long to find.
    """
    listed: list[Listed] = []
    room = LOOKED_MAX
    for name, kept, work in merge(_live(view, names, after), _kept(view, names, after)):
        if len(listed) == limit or room <= 0:
            return 0, listed, True
        room -= work
        told = group_info(view.txn, (*names, name), now_ms=view.now_ms, level=view.level)
        mode, _, _, pending, lag, consumers = cast(
            "tuple[int, object, object, int, int, tuple[object, ...]]", told[1:7]
        )
        dead = cast(int, told[8]) if len(told) > 8 else 0
        listed.append((name, mode, len(consumers), pending, lag, dead, kept))
    return 0, listed, False


def _live(view: ReadView, names: tuple[bytes, bytes], after: bytes) -> Iterator[_Found]:
    stream = find_stream(view.txn, names[0], names[1], view.now_ms)
    if stream is None or not stream.groups:
        return
    head = object_key(GROUP_KIND, records_prefix(stream.stream_id), b"")
    start = head + after if after else b""
    for full, group in scan_objects(view.txn, head, start, decode_group):
        trimmed = group.pending + group.letters if group.swept < stream.first else 0
        deleted = group.due + group.letters if stream.deleted else 0
        yield full[len(head) :], False, 1 + group.members + trimmed + deleted


def _kept(view: ReadView, names: tuple[bytes, bytes], after: bytes) -> Iterator[_Found]:
    for name in scan_kept(view.txn, object_key(STREAM_KIND, *names), after):
        yield name, True, 1
