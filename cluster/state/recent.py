"""The latest changes of keys, in memory only: watching calls ask what has changed since.

Every replica applies the same changes, so a new leader answers as the former one would have. After
a restart only changes from then on are known.
"""

from __future__ import annotations

from collections import deque
from typing import Final

MOVED: Final = b"w"
"""The topic that wakes all watching calls after every few thousand changes: if they did not look,
they would fall behind what is remembered."""
CHANGES_MAX: Final = 8192
"""Changes that a `ChangeBuffer` remembers."""
_LONG_BYTES: Final = 256
"""A key of so many bytes counts several times, which limits the memory too."""


class ChangeBuffer:
    """The latest changes of one kind: keys that were written, or keys that are gone."""

    __slots__ = ("_begun", "_changes", "_most", "_seen")

    def __init__(self, most: int = CHANGES_MAX, revision: int = 0) -> None:
        self._most = most
        self._changes: deque[tuple[int, bytes]] = deque(maxlen=most)
        self._begun = self._seen = revision

    @property
    def floor(self) -> int:
        """All changes with a higher revision are known."""
        changes = self._changes
        return changes[0][0] if len(changes) == self._most else self._begun

    def add(self, revision: int, full: bytes) -> None:
        """Notes a change of a full key. Revisions never decrease."""
        self._changes.append((revision, full))
        if len(full) >= _LONG_BYTES:
            for _ in range(len(full) // _LONG_BYTES):
                self._changes.append((revision, full))

    def until(self, revision: int) -> ChangeBuffer:
        """A copy without the changes after `revision`."""
        copy = ChangeBuffer(self._most, min(self.floor, revision))
        copy._changes.extend([each for each in self._changes if each[0] <= revision])
        copy._seen = min(self._seen, revision)
        return copy

    def since(self, revision: int, prefix: bytes) -> dict[bytes, int]:
        """The keys with this prefix that changed after `revision`, each with its latest change."""
        found: dict[bytes, int] = {}
        for changed, full in reversed(self._changes):
            if changed <= revision:
                break
            if full.startswith(prefix) and full not in found:
                found[full] = changed
        return found

    def has_moved(self, revision: int) -> bool:
        """Whether half of what is remembered is new since this was true last."""
        half = self._most // 2
        if len(self._changes) < half or self._changes[-half][0] <= self._seen:
            return False
        self._seen = revision
        return True


class RecentKeyChanges:
    """What a partition remembers of the latest changes of its keys."""

    __slots__ = ("gone", "last", "written")

    def __init__(self) -> None:
        self.begin(0)

    def begin(self, revision: int) -> None:
        """Forgets everything; changes after `revision` follow."""
        self.written = ChangeBuffer(revision=revision)
        self.gone = ChangeBuffer(revision=revision)
        """Deleted and expired keys. They are apart, since the state cannot tell them later."""
        self.last = revision
        """The revision of the latest change."""

    def inherit(self, later: RecentKeyChanges) -> None:
        """Takes the changes up to `last` from a later state of the same partition."""
        self.written = later.written.until(self.last)
        self.gone = later.gone.until(self.last)

    def have_moved(self) -> bool:
        """Whether it is time to touch `MOVED`."""
        # Both are asked, so that one time serves both.
        written = self.written.has_moved(self.last)
        return self.gone.has_moved(self.last) or written
