"""The latest changes of keys, in memory only: watching calls ask what has changed since.

Every replica applies the same changes, so a new leader answers as the former one would have. After
a restart only changes from then on are known.
"""

from __future__ import annotations

from array import array
from typing import Final

MOVED: Final = b"w"
"""The topic that wakes all watching calls after every few thousand changes: if they did not look,
they would fall behind what is remembered."""
CHANGES_MAX: Final = 8192
"""Changes that a `Recent` remembers."""
_LONG_BYTES: Final = 256
"""A key of so many bytes counts several times, which limits the memory too."""


class Recent:
    """The latest changes of one kind: keys that were written, or keys that are gone."""

    __slots__ = ("_begun", "_count", "_keys", "_most", "_revisions", "_seen")

    def __init__(self, most: int = CHANGES_MAX, revision: int = 0) -> None:
        self._most = most
        # Two rings, in which change number `n` has the place `n % most`. A change makes no object.
        self._revisions = array("Q")
        self._keys: list[bytes] = []
        self._count = 0
        self._begun = self._seen = revision

    @property
    def floor(self) -> int:
        """All changes with a higher revision are known."""
        return self._revision_before(self._most) if self._count >= self._most else self._begun

    def add(self, revision: int, full: bytes) -> None:
        """Notes a change of a full key. Revisions never decrease."""
        for _ in range(1 + len(full) // _LONG_BYTES):
            if self._count < self._most:
                self._revisions.append(revision)
                self._keys.append(full)
            else:
                place = self._count % self._most
                self._revisions[place] = revision
                self._keys[place] = full
            self._count += 1

    def since(self, revision: int, prefix: bytes) -> dict[bytes, int]:
        """The keys with this prefix that changed after `revision`, each with its latest change."""
        found: dict[bytes, int] = {}
        for back in range(1, len(self._keys) + 1):
            changed = self._revision_before(back)
            if changed <= revision:
                break
            full = self._keys[(self._count - back) % self._most]
            if full.startswith(prefix) and full not in found:
                found[full] = changed
        return found

    def has_moved(self, revision: int) -> bool:
        """Whether half of what is remembered is new since this was true last."""
        half = self._most // 2
        if self._count < half or self._revision_before(half) <= self._seen:
            return False
        self._seen = revision
        return True

    def _revision_before(self, back: int) -> int:
        """The revision of the latest change if `back` is 1, of the one before it if 2."""
        return self._revisions[(self._count - back) % self._most]


class RecentChanges:
    """What a partition remembers of the latest changes of its keys."""

    __slots__ = ("gone", "last", "written")

    def __init__(self) -> None:
        self.begin(0)

    def begin(self, revision: int) -> None:
        """Forgets everything; changes after `revision` follow."""
        self.written = Recent(revision=revision)
        self.gone = Recent(revision=revision)
        """Deleted and expired keys. They are apart, since the state cannot tell them later."""
        self.last = revision
        """The revision of the latest change."""

    def have_moved(self) -> bool:
        """Whether it is time to touch `MOVED`."""
        # Both are asked, so that one time serves both.
        written = self.written.has_moved(self.last)
        return self.gone.has_moved(self.last) or written
