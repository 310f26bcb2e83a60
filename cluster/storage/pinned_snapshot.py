"""A snapshot that is read from a pinned state, and has no file."""

from __future__ import annotations

import errno
from typing import TYPE_CHECKING, Protocol, runtime_checkable

from cluster.storage.snapshots import SnapshotInfo

if TYPE_CHECKING:
    from concurrent.futures import Future

RECENT_BYTES = 17 << 20
"""The bytes that stay in memory for retransmission: more than a sender has in flight."""
STEP_BYTES = 4 << 20
"""The size of one read ahead, and the most that a blocking read skips."""


class PinnedState(Protocol):
    """See `cluster.storage.pinned_state.PinnedLmdbSnapshot`."""

    is_closed: bool

    def measure(self) -> Future[tuple[int, bytes]]: ...

    def read(self, count: int) -> bytes: ...

    def read_ahead(self, count: int) -> Future[bytes]: ...

    def rewind(self) -> None: ...

    def close(self) -> None: ...


@runtime_checkable
class PinnableStore(Protocol):
    @property
    def is_complete(self) -> bool: ...

    def pin(self) -> PinnedState: ...


class PinnedSnapshot:
    """An `OutgoingSnapshot` of the state after entry `index`, readable once `is_verified`."""

    def __init__(self, state: PinnedState, index: int, term: int) -> None:
        self.index = index
        self.measured = state.measure()
        self.furthest = 0
        """The highest offset that reads have reached."""
        self._term = term
        self._state = state
        self._recent = bytearray()
        self._end = 0
        """The offset at which `_recent` ends, and the state's copy continues."""
        self._ahead: Future[bytes] | None = None

    @property
    def is_open(self) -> bool:
        return not self._state.is_closed

    @property
    def is_verified(self) -> bool:
        return self.measured.done() and self.measured.exception() is None

    @property
    def is_finished(self) -> bool:
        return self.furthest > 0 and self.furthest == self.info.size

    @property
    def info(self) -> SnapshotInfo:
        return SnapshotInfo(self.index, self._term, *self.measured.result(0))

    def is_near(self, offset: int) -> bool:
        """Whether one `read` reaches this offset."""
        return self._end - len(self._recent) <= offset <= self._end + STEP_BYTES

    def prefetch(self, offset: int, count: int) -> bool:
        """Reads ahead in a thread, and returns whether `read` has these bytes without blocking. The
        copy is sequential, so a distant offset takes several calls. Raises OSError."""
        size = self.info.size
        if self._ahead is not None and self._ahead.done():
            ahead, self._ahead = self._ahead, None
            self._append(ahead.result(), min(STEP_BYTES, size - self._end))
            self.furthest = max(self.furthest, min(offset, self._end))
        if self._ahead is None:
            if offset < self._end - len(self._recent):
                self._state.rewind()
                self._recent, self._end = bytearray(), 0
            if self._end < min(offset + count + STEP_BYTES, size):
                self._ahead = self._state.read_ahead(min(STEP_BYTES, size - self._end))
        return self._end - len(self._recent) <= offset and min(offset + count, size) <= self._end

    def read(self, offset: int, count: int) -> bytes:
        """For an offset that `prefetch` or else `is_near` has accepted. Raises OSError."""
        end = min(offset + count, self.info.size)
        if end > self._end:
            self._append(self._state.read(end - self._end), end - self._end)
        self.furthest = max(self.furthest, end)
        start = offset - self._end + len(self._recent)
        return bytes(self._recent[start : start + count])

    def _append(self, data: bytes, expected: int) -> None:
        if len(data) < expected:
            raise OSError(errno.EIO, "the copy of the state has ended early")
        del self._recent[: -RECENT_BYTES - STEP_BYTES]
        self._recent += data
        self._end += expected

    def close(self) -> None:
        self._state.close()
        self._recent.clear()
