"""One version of an open state, which is checked and copied without any disk space.

A copy goes through a pipe. It has the same bytes each time, so one pass can compute the digest that
names a snapshot, and a second one can deliver it.
"""

from __future__ import annotations

import errno
import os
from concurrent.futures import Future, ThreadPoolExecutor
from hashlib import blake2b
from threading import Lock
from typing import TYPE_CHECKING, BinaryIO, Final

import lmdb

from cluster.primitives.checking import checked_rows
from cluster.state.errors import CorruptState
from cluster.storage.lmdb_errors import DAMAGE
from cluster.storage.lmdb_tables import LmdbReadTransaction
from flo.wire.messages.backup import DIGEST_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.storage.lmdb_tables import Tables

LEAKED_PAGES: Final = "the counts of used and free pages do not add up to the file's page count"
_READ_BYTES: Final = 1 << 20
_PIPE_BYTES: Final = 64 << 10


class PinnedLmdbSnapshot:
    """A read-only view of a state's last commit. LMDB reuses no pages until `close`, which any
    thread may call. The other methods must not overlap; their futures fail with `CorruptState`,
    OSError, or the error of `sync`, which syncs the state file."""

    def __init__(self, tables: Tables, sync: Callable[[], None]) -> None:
        self._sync = sync
        self.is_closed = False
        self._tables = tables
        self._txn = tables.env.begin()
        self._threads = ThreadPoolExecutor(max_workers=2, thread_name_prefix="flo-pinned")
        self._lock = Lock()
        self._closing = Lock()
        self._copy: tuple[BinaryIO, Future[None]] | None = None

    def check(self) -> Future[None]:
        """Checks all rows."""
        return self._threads.submit(self._check)

    def measure(self) -> Future[tuple[int, bytes]]:
        """Checks all rows, and computes the size and the digest that a compacted copy of the state
        will have."""
        return self._threads.submit(self._measure)

    def read(self, count: int) -> bytes:
        """Reads the next bytes of a compacted copy of the state. Returns b"" at the end; the next
        call starts a new copy. Raises OSError."""
        with self._lock:
            self._raise_if_closed()
            if self._copy is None:
                reader, writer = os.pipe()
                self._copy = os.fdopen(reader, "rb"), self._threads.submit(self._write, writer)
            data = self._copy[0].read(count)
            if not data and (error := self._end_copy()) is not None:
                raise OSError(errno.EIO, f"cannot copy the state: {error}") from error
            return data

    def read_ahead(self, count: int) -> Future[bytes]:
        """Like `read`, in a thread."""
        with self._lock:
            self._raise_if_closed()
            return self._threads.submit(self._read_in_pieces, count)

    def rewind(self) -> None:
        """Makes the next `read` start a new copy."""
        with self._lock:
            self._end_copy()

    def close(self) -> None:
        with self._closing:
            if not self.is_closed:
                self.is_closed = True
                with self._lock:
                    self._end_copy()
                self._threads.shutdown()
                self._txn.abort()

    def _read_in_pieces(self, count: int) -> bytes:
        """`close` waits for only one piece."""
        data = bytearray()
        while len(data) < count and (piece := self.read(min(count - len(data), _PIPE_BYTES))):
            data += piece
        return bytes(data)

    def _check(self) -> None:
        for _ in checked_rows(LmdbReadTransaction(self._txn, self._tables)):
            self._raise_if_closed()

    def _measure(self) -> tuple[int, bytes]:
        size, digest = 0, blake2b(digest_size=DIGEST_BYTES)
        try:
            self._check()
            while data := self.read(_READ_BYTES):
                size += len(data)
                digest.update(data)
        except (lmdb.Error, OSError) as error:
            cause = error.__cause__ or error
            if isinstance(cause, lmdb.IncompatibleError):
                raise CorruptState(LEAKED_PAGES) from error
            if isinstance(cause, DAMAGE):
                raise CorruptState(f"LMDB: {cause}") from error
            raise
        self._sync()  # Only a sync reports writes that the disk has lost.
        return size, digest.digest()

    def _write(self, descriptor: int) -> None:
        try:
            self._tables.env.copyfd(descriptor, compact=True, txn=self._txn)
        finally:
            os.close(descriptor)

    def _end_copy(self) -> BaseException | None:
        """Closes the pipe, which aborts an unfinished copy, and returns the copying thread's error,
        if any."""
        copy, self._copy = self._copy, None
        if copy is None:
            return None
        copy[0].close()
        return copy[1].exception()

    def _raise_if_closed(self) -> None:
        if self.is_closed:
            raise OSError(errno.ECANCELED, "the read-only view of the state file was closed")
