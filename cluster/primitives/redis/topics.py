"""The topics under which blocking commands wait; see `cluster/partition/waiting.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.databases import ID_BYTES
from cluster.primitives.kv.history_rows import digest_of
from cluster.primitives.kv.retained_versions import LIST, STREAM, ZSET
from cluster.primitives.redis.replies import decimal
from cluster.primitives.stream.rows import upset_topic_of

if TYPE_CHECKING:
    from cluster.primitives.context import Context

POPS: Final = b"P"
"""Begins the own topic of a pop. All pops that wait for a key share one line."""
STREAM_READS: Final = b"X"
"""The same for a read of streams. Each such topic is a line, as each group gets every record."""


def key_topic(kind: int, full: bytes) -> bytes:
    """For streams it is the topic that Flo's own appends touch."""
    return b"s" + full if kind == STREAM else b"K%b%b" % (decimal(kind), full)


def wait_topics(kind: int, fulls: list[bytes], line: bytes) -> tuple[bytes, ...]:
    """One for the calls that wait for the same, then one for each key."""
    topics = sorted({key_topic(kind, full) for full in fulls})
    if kind == STREAM:
        topics += [upset_topic_of(b"\x00" + topic) for topic in topics]
    own = digest_of(b"\x00\x00".join([*topics, line]))
    return ((STREAM_READS if kind == STREAM else POPS) + own, *topics)


def count_of(head: bytes) -> int:
    """The elements of a collection with this head."""
    return int.from_bytes(head[ID_BYTES : 2 * ID_BYTES], "little")


def note_growth(context: Context, kind: int, full: bytes, gained: int) -> None:
    """Wakes a pop for each element that a collection gains."""
    if gained > 0 and kind in (LIST, ZSET):
        context.touch(key_topic(kind, full), gained)
