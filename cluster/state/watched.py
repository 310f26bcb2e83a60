"""The prefixes that are watched at one replica, each with its own latest changes.

A change is matched once, when it is applied, and costs nothing for the prefixes that it does not
match. All this is in memory only. What is missing here is found in the buffers of `recent.py`.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.state.deletion_log import LONG_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

PREFIX_TOPIC: Final = b"p"
SET_TOPIC: Final = b"w"
"""The first byte of the key that wakes a client's long poll for several key watches at once.
`PREFIX_TOPIC` is its equivalent for a poll of a single prefix."""
WATCHES_MAX = 200_000
"""Bounds a replica's memory for key watches. Each watched prefix, each watch set (the watches that
a client polls with one request) and each watch in a set counts as one. A long prefix takes more
memory, and counts several times."""
SWEEP_S: Final = 10.0
"""The interval between cleanups of abandoned key watches. They are dropped after one or two
intervals without use."""
_KEYS_MAX: Final = 128
"""The maximum number of written keys, and of deleted keys, that a watched prefix buffers."""

Place: TypeAlias = "tuple[int, int, int, bytes | None]"
"""A key watch's position in a partition's change history: three revisions that say which deletions
and writes the client has seen, and the last key of a listing in progress. See
`cluster.primitives.kv.watch`."""


class PrefixChanges:
    """The writes, or the deletions, under one prefix; complete after the revision `floor`."""

    __slots__ = ("floor", "keys")

    def __init__(self, floor: int) -> None:
        self.floor = floor
        self.keys: dict[bytes, int] = {}

    def add(self, revision: int, full: bytes) -> None:
        if revision > self.keys.get(full, self.floor):
            self.keys[full] = revision
            if len(self.keys) > _KEYS_MAX:
                self.floor, self.keys = max(self.keys.values()), {}

    def since(self, revision: int) -> dict[bytes, int]:
        """The keys that changed after `revision`. Drops older changes, which the caller has
        seen."""
        known = [at for at in self.keys.values() if at <= revision]
        if known:
            self.floor = max(self.floor, *known)
            self.keys = {full: at for full, at in self.keys.items() if at > revision}
        return dict(self.keys)


class WatchedPrefix:
    """A watched key prefix with its recent changes. No key contains a NUL, so a `name` that ends
    with NUL matches a single key."""

    __slots__ = ("begun", "gone", "members", "name", "written")

    def __init__(self, name: bytes, begun: int) -> None:
        self.name = name
        self.begun = begun
        self.written: PrefixChanges | None = None
        self.gone: PrefixChanges | None = None
        """The recent deletions of keys under the prefix; `written` has the writes. Each is None
        until the first such change since watching began."""
        self.members: dict[SetMember, None] = {}

    def changes(self, is_gone: bool) -> PrefixChanges:
        changes = self.gone if is_gone else self.written
        if changes is None:
            changes = PrefixChanges(self.begun)
            if is_gone:
                self.gone = changes
            else:
                self.written = changes
        return changes


class SetMember:
    """One watch of a key or prefix, among those that a client polls with a single request
    (`WatchSet`)."""

    __slots__ = ("at_once", "number", "owner", "place", "prefix")

    def __init__(self, owner: WatchSet, number: int, prefix: WatchedPrefix) -> None:
        self.owner = owner
        self.number = number
        self.prefix = prefix
        self.place: Place | None = None
        """The position in the partition's change history up to which the client has been informed.
        It is valid only while the watch may have undelivered changes. None means that only future
        changes are wanted."""
        self.at_once = False
        """Whether the client's poll reports this watch at once, even if no key has changed."""


class WatchSet:
    """The watches that one client has in one namespace, and waits for with one call."""

    __slots__ = ("is_used", "members", "ready", "sequence", "topic")

    def __init__(self, topic: bytes) -> None:
        self.topic = topic
        self.sequence = 0
        """The sequence number of the client's latest request that added watches to this set or
        removed some."""
        self.members: dict[int, SetMember] = {}
        self.ready: dict[SetMember, None] = {}
        """The watches that may have changes to deliver. All others are up to date."""
        self.is_used = True


class WatchedPrefixes:
    __slots__ = ("_loose", "_names", "_sweep_at", "count", "prefixes", "sets")

    def __init__(self) -> None:
        self.prefixes: dict[bytes, WatchedPrefix] = {}
        self._names: list[bytes] = []
        """The watched key prefixes, sorted, so that a binary search finds those that match a
        changed key."""
        self._loose: dict[bytes, bool] = {}
        """The candidates for the next cleanup: prefixes that may have no watch left. Maps each to
        whether it was used since the last cleanup."""
        self.sets: dict[bytes, WatchSet] = {}
        """Maps the key that wakes each client's long poll to the set of key watches that the poll
        covers."""
        self.count = 0
        """The total that `WATCHES_MAX` limits: watched prefixes (weighted by length), clients' sets
        of watches, and the watches in those sets."""
        self._sweep_at = 0.0

    def use(self, name: bytes, revision: int) -> WatchedPrefix | None:
        """Returns the watched prefix `name`, tracking it from `revision` on if it is new. None if
        `WATCHES_MAX` is reached."""
        prefix = self.prefixes.get(name)
        if prefix is None:
            if self.count >= WATCHES_MAX:
                return None
            prefix = self.prefixes[name] = WatchedPrefix(name, revision)
            insort(self._names, name)
            self.count += 1 + len(name) // LONG_BYTES
        self._loose[name] = True
        return prefix

    def open_set(self, topic: bytes) -> WatchSet | None:
        """Creates an empty set for the key watches that a client polls with one request. Returns
        None if the replica's limit on watches is reached."""
        if self.count >= WATCHES_MAX:
            return None
        self.count += 1
        opened = self.sets[topic] = WatchSet(topic)
        return opened

    def add(self, owner: WatchSet, number: int, name: bytes, revision: int) -> SetMember | None:
        """Adds or replaces a watch on the prefix `name` in the client's set `owner`, and marks it
        to be checked for changes at the next poll. Returns the watch, or None if the replica's
        limit on watches is reached."""
        has_room = number in owner.members or self.count < WATCHES_MAX
        self.remove(owner, number)
        prefix = self.use(name, revision) if has_room else None
        if prefix is None:
            return None
        member = owner.members[number] = SetMember(owner, number, prefix)
        prefix.members[member] = owner.ready[member] = None
        self.count += 1
        return member

    def remove(self, owner: WatchSet, number: int) -> None:
        member = owner.members.pop(number, None)
        if member is not None:
            owner.ready.pop(member, None)
            del member.prefix.members[member]
            self._loose[member.prefix.name] = True
            self.count -= 1

    def match(
        self, changes: list[tuple[int, bytes]], is_gone: bool, hit: dict[WatchedPrefix, None]
    ) -> None:
        """Records each key change under the watched prefixes that match its key, and adds those
        prefixes to `hit`."""
        for revision, full in changes:
            for name in prefixes_in(self._names, full + b"\x00"):
                prefix = self.prefixes[name]
                prefix.changes(is_gone).add(revision, full)
                hit[prefix] = None

    def miss(self, is_gone: bool, floor: int, hit: dict[WatchedPrefix, None]) -> None:
        """Discards every watched prefix's history of deletions (if `is_gone`) or writes up to the
        revision `floor`, because one log entry changed more keys than are remembered. Watches with
        older cursors must then rescan their keys."""
        for prefix in self.prefixes.values():
            changes = prefix.changes(is_gone)
            changes.floor, changes.keys = floor, {}
            hit[prefix] = None

    def wake(self, hit: dict[WatchedPrefix, None], before: int, touched: dict[bytes, int]) -> None:
        """Wakes the calls that watch the prefixes in `hit`, which have changed since the revision
        `before`."""
        for prefix in hit:
            touched[PREFIX_TOPIC + prefix.name] = 1
            for member in prefix.members:
                owner = member.owner
                if member not in owner.ready:
                    member.place = (before, before, 0, None)
                    owner.ready[member] = None
                    touched[owner.topic] = 1

    def sweep(self, now: float, is_awaited: Callable[[bytes], bool]) -> None:
        """Periodically drops the prefixes and watch sets that are unused and have no blocked
        call."""
        if now < self._sweep_at:
            return
        self._sweep_at = now + SWEEP_S
        for owner in list(self.sets.values()):
            is_used, owner.is_used = owner.is_used, is_awaited(owner.topic)
            if not (is_used or owner.is_used):
                for number in list(owner.members):
                    self.remove(owner, number)
                del self.sets[owner.topic]
                self.count -= 1
        loose, self._loose = self._loose, {}
        for name, was_used in loose.items():
            if self.prefixes[name].members:
                continue
            has_call = is_awaited(PREFIX_TOPIC + name)
            if was_used or has_call:
                self._loose[name] = has_call
            else:
                del self.prefixes[name]
                del self._names[bisect_left(self._names, name)]
                self.count -= 1 + len(name) // LONG_BYTES


def prefixes_in(names: list[bytes], key: bytes) -> list[bytes]:
    """The items of the sorted list `names` that are prefixes of `key`, longest first.

    Each step takes the greatest remaining name <= `key`. Any other match must be a prefix of that
    name too. So the name either matches, or `key` can be cut to the prefix that the two share.
    """
    found: list[bytes] = []
    end = bisect_right(names, key)
    while end:
        name = names[end - 1]
        if key.startswith(name):
            found.append(name)
        else:
            size = min(len(name), len(key))
            differing = int.from_bytes(name[:size], "big") ^ int.from_bytes(key[:size], "big")
            key = key[: size - (differing.bit_length() + 7) // 8]
        end = bisect_right(names, key, 0, end - 1)
    return found
