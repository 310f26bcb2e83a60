"""What has changed of a key, or of all keys with a prefix, since a caller last asked.

The caller's *place* in a partition says what it knows. It is all that a watch consists of, so any
replica that leads can continue it:

    gone     it was told of all keys that were deleted or expired up to this revision
    written  it knows the keys up to `listed` as of this revision
    listed   the last key of the present pass over all keys; None: all of them
    since    it knows the keys after `listed` as of this revision; 0: not at all

A response has the newest state of each changed key. What was written comes from the latest changes
(`cluster.state.recent`). If they do not reach back far enough, a pass over the keys finds what has
a newer version. Deleted keys cannot be found that way: then the caller is told that changes were
lost, and gets all present keys again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, TypeAlias, cast

from cluster.primitives.kv import keyspace
from cluster.primitives.kv.chunks import length_of, whole
from cluster.primitives.kv.commands import live
from cluster.primitives.kv.queries import marked
from cluster.state.commands import EMPTY
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.view import ReadView, Result

WATCH = 0xF036
LEVEL = 6
"""Below this level, expired keys have no revision."""
ROWS_MAX = 2048
"""Rows that one call reads in a pass over all keys; it takes some milliseconds."""

Change: TypeAlias = "tuple[bytes, int, bytes | None]"
"""A key, its version (marked if it is a counter), and its value; None if the key is gone."""
_TOO_LOW: Result = (
    Reason.UNKNOWN_OP,
    b"keys can be watched once all nodes run Flo 0.4.0: flo cluster status says what is missing",
)


class WatchCursor(NamedTuple):
    """See above."""

    gone: int
    written: int
    since: int
    listed: bytes | None


class _WatchArguments(NamedTuple):
    """The arguments, in their order."""

    namespace: bytes
    prefix: bytes
    exact: bool
    """Whether `prefix` is the only key to watch."""
    max_bytes: int
    from_now: bool
    """Whether the caller begins with the next change, and has no place yet."""
    gone: int
    written: int
    since: int
    listed: bytes | None


def place_in(args: Sequence[object]) -> WatchCursor:
    """The caller's place, from the arguments of its call."""
    return WatchCursor(*cast("tuple[int, int, int, bytes | None]", tuple(args[5:])))


def watch(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, lost, more, place, changes)`; EMPTY with new arguments when the call must wait."""
    asked = _WatchArguments(
        *cast("tuple[bytes, bytes, bool, int, bool, int, int, int, bytes | None]", tuple(args))
    )
    if view.level < LEVEL:
        return _TOO_LOW
    last = view.recent.last
    if asked.from_now:
        return EMPTY, (*asked[:4], False, last, last, 0, None)
    before = WatchCursor(*asked[5:])
    if asked.exact:
        changes, place = _look_at_key(view, asked, before), WatchCursor(last, last, 0, None)
        lost = False
    else:
        lost = _has_lost(view, before)
        changes, place = _look(view, asked, WatchCursor(last, last, 0, b"") if lost else before)
    if changes or lost or before.listed is not None or place.listed is not None:
        more = place.listed is not None or place.gone < last
        return 0, lost, more, tuple(place), changes
    return EMPTY, (*asked[:4], False, *place)


def _has_lost(view: ReadView, place: WatchCursor) -> bool:
    """Whether keys may be gone of which the caller can no longer be told."""
    if place.listed == b"" and not place.since:
        return False  # It knows no keys.
    # Beyond the last revision, the place is of another cluster.
    return not view.recent.gone.floor <= place.gone <= view.recent.last


def _look_at_key(view: ReadView, asked: _WatchArguments, before: WatchCursor) -> list[Change]:
    """The state of a single key, if it may have changed. This needs no place: its version tells."""
    full, recent = asked.namespace + b"\x00" + asked.prefix, view.recent
    record = _find(view, full)
    if record is not None:
        is_known = record.version <= before.written <= recent.last
        return [] if is_known else [_written(view, asked.prefix, record)]
    if before.listed is not None:
        return []
    if recent.gone.floor <= before.gone <= recent.last:
        version = recent.gone.since(before.gone, full).get(full)
    else:
        version = recent.last
    return [] if version is None else [(asked.prefix, version, None)]


def _look(
    view: ReadView, asked: _WatchArguments, place: WatchCursor
) -> tuple[list[Change], WatchCursor]:
    recent, prefix = view.recent, asked.namespace + b"\x00" + asked.prefix
    if place.listed is None and place.written < recent.written.floor:
        # Begin a pass that finds what was written since.
        place = WatchCursor(place.gone, recent.last, place.written, b"")
    elif place.listed == b"":
        # The caller knows no key yet, or this pass has read none.
        gone = place.gone if place.since else recent.last
        place = place._replace(gone=gone, written=recent.last)
    changes, place, room = _read_recent(view, asked, place, prefix)
    if place.gone == recent.last and place.listed is not None and room > 0:
        more, listed = _read_on(view, asked, place, prefix, room)
        return changes + more, place._replace(listed=listed)
    return changes, place


def _read_recent(
    view: ReadView, asked: _WatchArguments, place: WatchCursor, prefix: bytes
) -> tuple[list[Change], WatchCursor, int]:
    """The latest changes in their order, the place after them, and the bytes left.

    If `written` lies too far back during a pass, it stays. The end of the pass then begins another
    one, so that callers which are slow get on nevertheless.
    """
    recent, skip = view.recent, len(asked.namespace) + 1
    follows = place.written >= recent.written.floor
    changed: dict[bytes, int] = {}
    if follows:
        end = None if place.listed is None else asked.namespace + b"\x00" + place.listed
        written = recent.written.since(place.written, prefix)
        changed = {full: at for full, at in written.items() if end is None or full <= end}
    gone = recent.gone.since(place.gone, prefix)
    changed.update({full: at for full, at in gone.items() if at > changed.get(full, 0)})
    changes: list[Change] = []
    room, before = asked.max_bytes, 0
    for at, full in sorted((at, full) for full, at in changed.items()):
        if room <= 0 and at > before:
            # Everything up to here was told, and nothing after it.
            return (
                changes,
                place._replace(
                    gone=max(place.gone, before), written=before if follows else place.written
                ),
                0,
            )
        record = _find(view, full)
        before = at
        if record is None:
            changes.append((full[skip:], at, None))
        elif full not in gone or record.version == at:
            changes.append(_written(view, full[skip:], record))
            room -= length_of(record)
        room -= len(full)
    last = recent.last
    return changes, place._replace(gone=last, written=last if follows else place.written), room


def _read_on(
    view: ReadView, asked: _WatchArguments, place: WatchCursor, prefix: bytes, room: int
) -> tuple[list[Change], bytes | None]:
    """Continues with the pass over all keys: those with a version after `since`, and the last key
    read; None at the end."""
    head = asked.namespace + b"\x00"
    skip, listed = len(head), place.listed or b""
    changes: list[Change] = []
    found = keyspace.scan(view.txn, prefix, head + listed if listed else b"")
    for rows, (full, record) in enumerate(found):
        if rows == ROWS_MAX or room <= 0:
            return changes, listed
        listed = full[skip:]
        room -= len(full) + length_of(record)
        if record.version > place.since and live(record, view.stamp_ms) is not None:
            view.check_time(record.expires_at_ms)
            changes.append(_written(view, listed, record))
    return changes, None


def _written(view: ReadView, key: bytes, record: Record) -> Change:
    return key, marked(record.version, counter=record.counter), whole(view.txn, record).value


def _find(view: ReadView, full: bytes) -> Record | None:
    record = live(keyspace.get(view.txn, full), view.stamp_ms)
    if record is not None:
        view.check_time(record.expires_at_ms)
    return record
