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
lost, and gets all present keys again. The watch of a single key gets that key's state instead.

A call has the replica follow its prefix (`cluster.state.watched`), so that it is woken by the
changes that it matches, and never looks at others.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias, cast

from cluster.levels import WATCHES
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.chunks import length_of, whole
from cluster.primitives.kv.commands import live
from cluster.primitives.kv.queries import marked
from cluster.state.commands import EMPTY
from cluster.state.renumbering import VERSIONS_APART
from flo.wire.counters import COUNTER_MARK
from flo.wire.status import Reason

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.view import ReadView, Result

WATCH = 0xF036
WATCH_MAX_BYTES_AT: Final = 3
WATCH_FROM_NOW_AT: Final = 4
WATCH_PLACE_AT: Final = 5
ROWS_MAX = 2048
"""Rows that one call reads in a pass over all keys; it takes some milliseconds."""
_ROW_BYTES: Final = 32
"""What reading a row costs of a response's room, beside its key and value."""

Change: TypeAlias = "tuple[bytes, int, bytes | None]"
"""A key, its version (marked if it is a counter), and its value; None if the key is gone."""
TOO_LOW: Result = (
    Reason.UNKNOWN_OP,
    b"keys can be watched once all nodes run Flo 0.4.0: flo cluster status says what is missing",
)


class WatchCursor(NamedTuple):
    """See above."""

    gone: int
    written: int
    since: int
    listed: bytes | None


class Watch:
    """What a caller watches. `room`: the bytes that are left in its response."""

    __slots__ = ("exact", "name", "namespace", "prefix", "room")

    def __init__(self, namespace: bytes, prefix: bytes, exact: bool, room: int) -> None:
        self.namespace = namespace
        self.prefix = prefix
        self.exact = exact
        """Whether `prefix` is the only key to watch."""
        self.name = name_of(namespace, prefix, exact)
        self.room = room


class Found:
    """The changes after a place, and the next place. `is_news`: the caller must be told."""

    __slots__ = ("changes", "is_news", "lost", "more", "place")

    def __init__(self, changes: list[Change], place: WatchCursor) -> None:
        self.changes = changes
        self.place = place
        self.lost = self.more = self.is_news = False

    def fields(self) -> tuple[object, ...]:
        return self.lost, self.more, tuple(self.place), self.changes


def name_of(namespace: bytes, prefix: bytes, exact: bool) -> bytes:
    """See `WatchedPrefix`."""
    return namespace + b"\x00" + (prefix + b"\x00" if exact else prefix)


def place_in(args: Sequence[object]) -> WatchCursor:
    """The caller's place, from the arguments of its call."""
    return WatchCursor(*cast("tuple[int, int, int, bytes | None]", tuple(args[WATCH_PLACE_AT:])))


def watch(view: ReadView, args: Sequence[object]) -> Result:
    """`(0, lost, more, place, changes)`; EMPTY with new arguments when the call must wait."""
    if view.level < WATCHES:
        return TOO_LOW
    fields: Any = args
    namespace, prefix, exact, max_bytes = fields[:WATCH_FROM_NOW_AT]
    asked, recent = Watch(namespace, prefix, exact, max_bytes), view.recent
    before = None if fields[WATCH_FROM_NOW_AT] else place_in(args)
    is_followed = recent.watched.use(asked.name, recent.last) is not None
    found = look(view, asked, before)
    # A single key needs no place, and its HTTP callers take a response for the end of the wait.
    if found.is_news or (before is not None and not asked.exact and before.gone < recent.moved):
        return (0, *found.fields())
    if not is_followed:
        return (int(Reason.TOO_MANY_WAITERS),)
    return EMPTY, (*args[:WATCH_FROM_NOW_AT], False, *found.place)


def look(view: ReadView, asked: Watch, before: WatchCursor | None) -> Found:
    """What has changed for a caller at this place; without one it begins with the next change."""
    last = view.recent.last
    now = WatchCursor(last, last, 0, None)
    if before is None:
        return Found([], now)
    if asked.exact:
        found = Found(_look_at_key(view, asked, before), now)
    elif _has_lost(view, asked, before):
        found = _look(view, asked, WatchCursor(last, last, 0, b""))
        found.lost = True
    else:
        found = _look(view, asked, before)
    found.more = found.place.listed is not None or found.place.gone < last
    found.is_news = bool(found.changes) or found.lost or found.more or before.listed is not None
    return found


def _has_lost(view: ReadView, asked: Watch, place: WatchCursor) -> bool:
    """Whether keys may be gone of which the caller can no longer be told."""
    if place.listed == b"" and not place.since:
        return False  # It knows no keys.
    # Beyond the last revision, the place is of another cluster.
    return not view.recent.floor(asked.name, True) <= place.gone <= view.recent.last


def _knows(view: ReadView, asked: Watch, place: WatchCursor, version: int) -> bool:
    """Whether the caller has this version of its single key, and no later one that was undone."""
    if version >= place.written:
        return version == place.written
    # A restore or rollback leaves a gap in the revisions, and forgets the deletions before it.
    floor = view.recent.floor(asked.name, True)
    may_be_undone = place.written < floor and floor - version >= VERSIONS_APART
    return place.written <= view.recent.last and not may_be_undone


def _look_at_key(view: ReadView, asked: Watch, before: WatchCursor) -> list[Change]:
    """The state of a single key, if it may have changed. This needs no place: its version tells."""
    full, recent = asked.name[:-1], view.recent
    record = _find(view, full)
    if record is not None:
        if _knows(view, asked, before, record.version):
            return []
        asked.room -= len(full) + length_of(record)
        return [_written(view, asked.prefix, record)]
    if before.listed is not None:
        return []
    version: int | None = recent.last
    if not _has_lost(view, asked, before):
        version = recent.since(before.gone, asked.name, True).get(full)
    if version is None:
        return []
    asked.room -= len(full)
    return [(asked.prefix, version, None)]


def _look(view: ReadView, asked: Watch, place: WatchCursor) -> Found:
    recent = view.recent
    if place.listed is None and place.written < recent.floor(asked.name, False):
        # Begin a pass that finds what was written since.
        place = WatchCursor(place.gone, recent.last, place.written, b"")
    elif place.listed == b"":
        # The caller knows no key yet, or this pass has read none.
        place = WatchCursor(
            place.gone if place.since else recent.last, recent.last, place.since, b""
        )
    changes, place = _read_recent(view, asked, place)
    if place.gone == recent.last and place.listed is not None and asked.room > 0:
        more, listed = _read_on(view, asked, place)
        changes, place = changes + more, WatchCursor(place.gone, place.written, place.since, listed)
        if place.since:
            changes.sort(key=_version_of)
    return Found(changes, place)


def _read_recent(
    view: ReadView, asked: Watch, place: WatchCursor
) -> tuple[list[Change], WatchCursor]:
    """The latest changes in their order, and the place after them.

    If `written` lies too far back during a pass, it stays. The end of the pass then begins another
    one, so that callers which are slow get on nevertheless.
    """
    recent, skip = view.recent, len(asked.namespace) + 1
    follows = place.written >= recent.floor(asked.name, False)
    changed: dict[bytes, int] = {}
    if follows:
        end = None if place.listed is None else asked.namespace + b"\x00" + place.listed
        written = recent.since(place.written, asked.name, False)
        changed = {full: at for full, at in written.items() if end is None or full <= end}
    gone = recent.since(place.gone, asked.name, True)
    changed.update({full: at for full, at in gone.items() if at > changed.get(full, 0)})
    changes: list[Change] = []
    reached, before = recent.last, 0
    for at, full in sorted([(at, full) for full, at in changed.items()]):
        if asked.room <= 0 and 0 < before < at:
            reached = before  # Everything up to here was told, and nothing after it.
            break
        record = _find(view, full)
        before = at
        if record is None:
            changes.append((full[skip:], at, None))
        elif full not in gone or record.version == at:
            changes.append(_written(view, full[skip:], record))
            asked.room -= length_of(record)
        asked.room -= len(full)
    written_to = reached if follows else place.written
    return changes, WatchCursor(max(place.gone, reached), written_to, place.since, place.listed)


def _read_on(view: ReadView, asked: Watch, place: WatchCursor) -> tuple[list[Change], bytes | None]:
    """Continues with the pass over all keys: those with a version after `since`, and the last key
    read; None at the end."""
    head = asked.namespace + b"\x00"
    skip, listed = len(head), place.listed or b""
    changes: list[Change] = []
    found = keyspace.scan(view.txn, asked.name, head + listed if listed else b"")
    for rows, (full, record) in enumerate(found):
        if rows == ROWS_MAX or asked.room <= 0:
            return changes, listed
        listed = full[skip:]
        asked.room -= _ROW_BYTES + len(full)
        if record.version > place.since and live(record, view.stamp_ms) is not None:
            view.check_time(record.expires_at_ms)
            changes.append(_written(view, listed, record))
            asked.room -= length_of(record)
    return changes, None


def _version_of(change: Change) -> int:
    return change[1] & ~COUNTER_MARK


def _written(view: ReadView, key: bytes, record: Record) -> Change:
    return key, marked(record.version, counter=record.counter), whole(view.txn, record).value


def _find(view: ReadView, full: bytes) -> Record | None:
    record = live(keyspace.get(view.txn, full), view.stamp_ms)
    if record is not None:
        view.check_time(record.expires_at_ms)
    return record
