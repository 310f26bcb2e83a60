"""The topics under which blocking commands wait; see `cluster/partition/waiting.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.databases import ID_BYTES
from cluster.primitives.kv.kept import STREAM
from cluster.primitives.kv.past import digest_of
from cluster.primitives.stream.rows import upset_topic_of

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.kv.keyspace import Record

POPS: Final = b"P"
"""Begins the own topic of a pop. All pops that wait for a key share one line."""
STREAM_READS: Final = b"X"
"""The same for a read of streams. Each such topic is a line, as each group gets every record."""


def key_topic(kind: int, full: bytes) -> bytes:
    """For streams it is the topic that Flo's own appends touch."""
    return b"s" + full if kind == STREAM else b"K%d" % kind + full


def wait_topics(kind: int, fulls: list[bytes], line: bytes) -> tuple[bytes, ...]:
    """One for the calls that wait for the same, then one for each key."""
    topics = sorted({key_topic(kind, full) for full in fulls})
    if kind == STREAM:
        topics += [upset_topic_of(b"\x00" + topic) for topic in topics]
    own = digest_of(b"\x00\x00".join([*topics, line]))
    return ((STREAM_READS if kind == STREAM else POPS) + own, *topics)


def note_growth(context: Context, kind: int, full: bytes, old: Record | None, head: bytes) -> None:
    """Wakes a pop for each element that a collection gains with this head."""
    gained = _count_in(head)
    if old is not None and old.head[:ID_BYTES] == head[:ID_BYTES]:
        gained -= _count_in(old.head)
    if gained > 0:
        context.touch(key_topic(kind, full), gained)


def _count_in(head: bytes) -> int:
    return int.from_bytes(head[ID_BYTES : 2 * ID_BYTES], "little")
