"""Buffers of recent key changes, from which watches learn what has changed since a revision.

Every replica applies the same changes, so a new leader answers as the former one would have. After
a restart, the deletions come from `deletion_log.py`; of writes only those from then on are known.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from typing import TYPE_CHECKING, Final

from cluster.state.deletion_log import LONG_BYTES, DeletionLog
from cluster.state.watched import WatchedPrefix, WatchedPrefixes

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction

MOVED: Final = b"w"
"""The wakeup key that makes all key watches respond after every few thousand deletions, so that
their clients get a newer cursor. Replicas remember only recent deletions, so after a failover an
old cursor could not be resumed."""
CHANGES_MAX: Final = 8192
"""The default maximum number of key changes that a `ChangeBuffer` holds."""
_SCANS_PER_SORT: Final = 16


class ChangeBuffer:
    """The latest changes of one kind: keys that were written, or keys that are gone."""

    __slots__ = ("_begun", "_changes", "_most", "_scanned", "_seen", "_sorted", "_sorted_at")

    def __init__(self, most: int = CHANGES_MAX, revision: int = 0) -> None:
        self._most = most
        self._changes: deque[tuple[int, bytes]] = deque(maxlen=most)
        self._begun = self._seen = revision
        self._sorted: list[tuple[bytes, int]] = []
        self._sorted_at = 0
        """The revision up to which `_sorted` indexes the changes by key. The index serves the
        thousands of watches that resume after a failover."""
        self._scanned = 0

    @property
    def floor(self) -> int:
        """The revision after which the buffer has every change."""
        changes = self._changes
        return changes[0][0] if len(changes) == self._most else self._begun

    def add(self, revision: int, full: bytes) -> None:
        """Records that the key `full`, which includes its namespace, changed at `revision`.
        Revisions never decrease."""
        self._changes.append((revision, full))
        if len(full) >= LONG_BYTES:
            for _ in range(len(full) // LONG_BYTES):
                self._changes.append((revision, full))

    def until(self, revision: int) -> ChangeBuffer:
        """A copy without the changes after `revision`."""
        copy = ChangeBuffer(self._most, min(self.floor, revision))
        copy._changes.extend([each for each in self._changes if each[0] <= revision])
        copy._seen = min(self._seen, revision)
        return copy

    def after(self, revision: int) -> list[tuple[int, bytes]]:
        """The changes after `revision`, newest first."""
        found: list[tuple[int, bytes]] = []
        for change in reversed(self._changes):
            if change[0] <= revision:
                break
            found.append(change)
        return found

    def since(self, revision: int, prefix: bytes) -> dict[bytes, int]:
        """The keys with this prefix that changed after `revision`, each with its latest change."""
        if self._scanned > _SCANS_PER_SORT * self._most:
            self._sorted = sorted([(full, changed) for changed, full in self._changes])
            self._sorted_at, self._scanned = self._changes[-1][0], 0
        found: dict[bytes, int] = {}
        if revision < self._sorted_at:
            ordered = self._sorted
            at = bisect_left(ordered, (prefix, 0))
            while at < len(ordered) and ordered[at][0].startswith(prefix):
                if ordered[at][1] > revision:
                    found[ordered[at][0]] = ordered[at][1]
                at += 1
        unsorted = self.after(max(revision, self._sorted_at))
        self._scanned += len(unsorted)
        found.update({full: at for at, full in reversed(unsorted) if full.startswith(prefix)})
        return found

    def has_moved(self, revision: int) -> bool:
        """Whether half of the buffer's capacity has been filled with new changes since this method
        last returned true."""
        half = self._most // 2
        if len(self._changes) < half or self._changes[-half][0] <= self._seen:
            return False
        self._seen = revision
        return True


class RecentKeyChanges:
    """What a partition remembers of the latest changes of its keys."""

    __slots__ = ("deletions", "gone", "last", "moved", "watched", "written")

    def __init__(self) -> None:
        self.begin(0)

    def begin(self, revision: int) -> None:
        """Clears all buffers and watches, and records changes after `revision` from now on."""
        self.written = ChangeBuffer(revision=revision)
        self.gone = ChangeBuffer(revision=revision)
        """Deleted and expired keys. They have their own buffer since, unlike writes, a scan of the
        keyspace cannot recover them."""
        self.deletions = DeletionLog()
        self.watched = WatchedPrefixes()
        self.last = revision
        """The revision of the latest change."""
        self.moved = 0
        """The revision at which all key watches were last woken to give their clients a newer
        cursor."""

    def load_deletions(self, txn: ReadTransaction) -> None:
        """Refills the buffer of deleted keys from the stored deletion log. Raises
        `CorruptState`."""
        floor, deletions = self.deletions.load(txn, self.last)
        self.gone = ChangeBuffer(revision=floor)
        for revision, full in deletions:
            self.gone.add(revision, full)

    def inherit(self, later: RecentKeyChanges) -> None:
        """Copies the history of key changes, up to this state's own revision, from a later state of
        the same partition."""
        self.written = later.written.until(self.last)
        if not self.deletions.is_on:
            self.gone = later.gone.until(self.last)

    def add_gone(self, revision: int, full: bytes) -> None:
        """Notes that a key was deleted or has expired."""
        self.gone.add(revision, full)
        if self.deletions.is_on:
            self.deletions.add(revision, full)

    def end_entry(self, revision: int, touched: dict[bytes, int]) -> None:
        """Wakes the watches whose prefixes match a key that the just applied log entry changed, by
        adding their wakeup keys to `touched`. `revision` is the entry's last revision."""
        before, self.last = self.last, revision
        watched = self.watched
        if revision == before or not watched.count:
            return
        hit: dict[WatchedPrefix, None] = {}
        self._match(self.written, False, before, hit)
        if self._match(self.gone, True, before, hit) and self.gone.has_moved(revision):
            self.moved = revision
            touched[MOVED] = 1
        if hit:
            watched.wake(hit, before, touched)

    def floor(self, name: bytes, is_gone: bool) -> int:
        """Returns the revision after which this replica has a complete record of changes under the
        watched prefix `name`. `is_gone` selects deletions instead of writes."""
        floor = self.gone.floor if is_gone else self.written.floor
        prefix = self.watched.prefixes.get(name)
        if prefix is None:
            return floor
        changes = prefix.gone if is_gone else prefix.written
        return min(floor, prefix.begun if changes is None else changes.floor)

    def since(self, revision: int, name: bytes, is_gone: bool) -> dict[bytes, int]:
        """Maps each key under the prefix `name` that changed after `revision` to its latest
        revision. `is_gone` selects deletions instead of writes. The recorded history must reach
        back to `revision`; see `floor`. If `name` denotes a single key, the result may include
        longer keys."""
        prefix = self.watched.prefixes.get(name)
        if prefix is not None and revision >= prefix.begun:
            changes = prefix.gone if is_gone else prefix.written
            if changes is None:
                return {}
            if revision >= changes.floor:
                return changes.since(revision)
        buffer = self.gone if is_gone else self.written
        return buffer.since(revision, name.removesuffix(b"\x00") if name.count(0) > 1 else name)

    def _match(
        self, buffer: ChangeBuffer, is_gone: bool, before: int, hit: dict[WatchedPrefix, None]
    ) -> bool:
        """Records each key change in `buffer` after the revision `before` under the watched
        prefixes that it matches, and adds those to `hit`. Returns whether `buffer` had any changes
        after `before`."""
        changes = buffer.after(before)
        if not changes:
            return False
        if buffer.floor > before:  # One entry has changed more keys than are remembered.
            self.watched.miss(is_gone, self.last, hit)
        else:
            self.watched.match(changes, is_gone, hit)
        return True
