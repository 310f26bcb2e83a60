"""Segment files, filled with zero bytes in advance, so that a later sync only flushes data.

They are really written instead of using `fallocate`: the first write to an extent that was only
allocated changes the file system's metadata, so that each sync waits for its journal. Only for
large batches, which need few syncs, is the space merely reserved.
"""

from __future__ import annotations

import logging
import threading
from collections import deque
from typing import TYPE_CHECKING

from cluster.storage.files import NO_SPACE
from cluster.storage.wal_format import UNFINISHED_SUFFIX, segment_name

if TYPE_CHECKING:
    from cluster.storage.files import File, Storage
    from cluster.storage.wal_config import WalConfig

_LOG = logging.getLogger("flo.storage")
_FILL_BYTES = 16 << 10
"""The size of each write that fills a segment with zeros. It is small because Linux may cache a
write as one folio, all of which a later write and sync must process."""
_ZEROS = bytes(_FILL_BYTES)

_LARGE_BATCH_BYTES = 128 << 10
"""The mean batch size from which new WAL segments are no longer pre-filled with zeros. Pre-filling
speeds up syncs, but large batches need too few syncs to repay it."""

# More spares would take space from the state machines. With fewer, most new segments would have to
# be filled with zero bytes although old ones could be reused.
_SPARES_MAX = 2

# While the disk is full, `wants_segment` returns true only once in this many calls, to avoid a busy
# loop.
_CALLS_PER_RETRY = 64


class SegmentPool:
    """Creates segments, passes them to the writer, and takes them back when no group needs them.

    `prepare`, `take` and `release` block and may run in any thread, also at the same time.
    """

    def __init__(
        self,
        storage: Storage,
        config: WalConfig,
        *,
        oldest: int,
        spares: list[int],
        last: int,
        where: str,
    ) -> None:
        self.disk_full = False
        self.keeps_one_spare = False
        self._storage = storage
        self._config = config
        self._where = where
        self._spares = deque(spares)  # sequences of segments that are ready but not in use
        self._oldest = oldest  # the lowest sequence that has a file
        self._last = last  # the highest sequence that has a file
        self._given_up_before = oldest
        self._lock = threading.Lock()
        self._calls_while_full = 0
        self._mean_batch_bytes = 0
        self._first_bytes = self._size(segment_name(1)) if oldest == 1 <= last else 0

    def note_batch(self, nbytes: int) -> None:
        """Note the size of a written batch, for a moving average over about 64 of them."""
        self._mean_batch_bytes += (nbytes - self._mean_batch_bytes) // 64

    @property
    def has_spare(self) -> bool:
        return bool(self._spares)

    @property
    def nbytes(self) -> int:
        """The size of the segment files, including a segment that is being created."""
        count = self._last + 1 - self._oldest + (self._lock.locked() and not self._spares)
        usual = self._config.segment_bytes
        oldest = min(self._first_bytes, usual) if self._oldest == 1 else usual
        return oldest + max(0, count - 1) * usual

    def wants_segment(self) -> bool:
        """Whether `prepare` should be called: no segment is ready, and none is being created."""
        if self._spares or self._lock.locked():
            return False
        if not self.disk_full:
            return True
        self._calls_while_full += 1
        return self._calls_while_full % _CALLS_PER_RETRY == 0

    def prepare(self) -> None:
        """Create one segment unless one is ready. A full disk sets `disk_full` and raises
        nothing."""
        with self._lock:
            if self._spares:
                return
            try:
                self._create_next()
            except OSError as error:
                if error.errno not in NO_SPACE:
                    raise

    def take(self, sequence: int, nbytes: int) -> File:
        """Return segment `sequence` with at least `nbytes`, creating it first if none is ready;
        raises `OSError` on a full disk."""
        with self._lock:
            if not self._spares:
                self._create_next()
            assert self._spares[0] == sequence, (
                f"log segments are out of order: expected segment {self._spares[0]}, not {sequence}"
            )
            if sequence == 1 and nbytes > self._first_bytes:  # The very first batch is large.
                create_segment(self._storage, 1, nbytes, fill=False)
                self._first_bytes = nbytes
            file = self._storage.open(segment_name(sequence))
            self._spares.popleft()
            return file

    def give_up_before(self, sequence: int) -> bool:
        """Allow `release` to take the segments before `sequence`; return whether there are any."""
        self._given_up_before = sequence
        return self._oldest < sequence

    def release(self) -> None:
        """Reuse or delete segments that were given up, oldest first, so that there is never a gap.

        Raises `OSError`. A full disk, which some file systems report here too, postpones the rest.
        """
        while self._release_oldest():
            pass
        if self.disk_full:
            self.prepare()

    def _release_oldest(self) -> bool:
        with self._lock:
            if self._oldest >= self._given_up_before:
                return False
            name = segment_name(self._oldest)
            most = 1 if self.keeps_one_spare else _SPARES_MAX
            recycles = len(self._spares) < most and self._size(name) == self._config.segment_bytes
            try:
                if recycles:
                    self._storage.rename(name, segment_name(self._last + 1))
                else:
                    self._storage.remove(name)
            except OSError as error:
                if error.errno in NO_SPACE:
                    return False
                raise
            self._oldest += 1
            # Before the next segment is released, and before any batch is written under the new
            # name.
            self._storage.sync_directory()
            if recycles:
                self._last += 1
                self._spares.append(self._last)
            return True

    def _size(self, name: str) -> int:
        file = self._storage.open(name)
        nbytes = file.size()
        file.close()
        return nbytes

    def _create_next(self) -> None:
        fill = self._mean_batch_bytes < _LARGE_BATCH_BYTES
        nbytes = self._config.size_of(self._last + 1)
        try:
            create_segment(self._storage, self._last + 1, nbytes, fill=fill)
        except OSError as error:
            if error.errno in NO_SPACE and not self.disk_full:
                self.disk_full = True
                _LOG.error(
                    "no space in %s for the next %d bytes of the log: refusing writes."
                    " Free space on this disk; the node then recovers by itself",
                    *(self._where, nbytes),
                )
            raise
        if not self._last:
            self._first_bytes = nbytes
        self._last += 1
        self._spares.append(self._last)
        if self.disk_full:
            _LOG.warning("there is space in %s again: accepting writes", self._where)
        self.disk_full = False


def create_segment(storage: Storage, sequence: int, segment_bytes: int, *, fill: bool) -> None:
    """Create a synced segment of zero bytes; it gets its name only when it is complete.

    Without `fill` its space is only reserved, where the file system can do that.
    """
    name = segment_name(sequence)
    unfinished = name + UNFINISHED_SUFFIX
    file = storage.create(unfinished)
    try:
        if fill or not file.reserve(segment_bytes):
            fill_zeros(file, 0, segment_bytes)
        file.sync()
    except OSError:
        # Delete the partial file, as the state machines need its space.
        file.close()
        storage.remove(unfinished)
        raise
    file.close()
    storage.rename(unfinished, name)
    # Before any batch: otherwise a power cut could remove the file with everything synced into it.
    storage.sync_directory()


def fill_zeros(file: File, start: int, end: int) -> None:
    """Write zero bytes from `start` to `end`."""
    for offset in range(start, end, _FILL_BYTES):
        file.write_at(offset, _ZEROS[: min(_FILL_BYTES, end - offset)])
