"""The interface between the state machine and its storage: ordered tables with transactions.

It has two implementations, checked by the same conformance tests: `MemoryStore` of the tests and
`LmdbStore` in `cluster.storage`.
"""

from __future__ import annotations

from abc import abstractmethod
from enum import IntEnum
from typing import TYPE_CHECKING, Final, Protocol

from cluster.state.errors import CorruptState

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from contextlib import AbstractContextManager

KEY_BYTES_MAX: Final = 500
"""Maximum length of a table key (LMDB's own limit is 511)."""
PIECE_BYTES: Final = 480
"""The bytes of a user key that one row's key holds. A longer key is split, and continues in the
table LONG; see `cluster.primitives.kv.keyspace`."""
UNFINISHED_KEY: Final = b"unfinished"
"""The key of a marker row in the metadata table. A flush that spans several LMDB commits keeps it
there until the last one, to show that the state is incomplete."""


class Table(IntEnum):
    """The tables of a state. Numbers are used inside stores and names on disk: change neither."""

    META = 0
    KV = 1
    LONG = 2
    SESSIONS = 3
    RESULTS = 4
    EXPIRY = 5
    HISTORY = 6
    GRAVES = 7
    TIMERS = 8
    GARBAGE = 9
    QUEUE_BODY = 10
    QUEUE_READY = 11
    QUEUE_STATE = 12
    QUEUE_DEAD = 13
    QUEUE_DEDUP = 14
    STREAM_RECORDS = 15
    STREAM_PARTS = 16
    GROUP_PENDING = 17
    GROUP_DUE = 18
    GROUP_MEMBERS = 19
    TXNS = 20
    RUNS = 21
    RUN_ROWS = 22
    LINES = 23
    LISTED = 24
    POSTS = 25
    ELEMENTS = 26
    LANES = 27
    LISTENS = 28


LATER_TABLES: Final = frozenset(table for table in Table if table > Table.TXNS)
"""Tables that the first release lacks. Where a file has no such table, it counts as empty."""


class ReadTransaction(Protocol):
    """One committed state, unaffected by later commits. End it before the next write begins: LMDB
    cannot reuse pages while they are read."""

    __slots__ = ()

    def get(self, table: Table, key: bytes) -> bytes | None:
        """The value of a key, or None."""
        ...

    def scan(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        """All keys and values from `start` on (inclusive), in byte order; `b""` is the beginning.

        Do not continue an iterator after a put or delete in its table.
        """
        ...

    def scan_back(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Like `scan`, from `start` (inclusive, not empty) down to the first key."""
        ...


class WriteTransaction(ReadTransaction, Protocol):
    """An uncommitted state: its reads see its own writes, and nobody else does."""

    __slots__ = ()

    def put(self, table: Table, key: bytes, value: bytes) -> None:
        """Sets a key of 1 to `KEY_BYTES_MAX` bytes. Raises `StoreFull`."""
        ...

    def insert(self, table: Table, key: bytes, value: bytes) -> None:
        """Sets a key that must not exist. This can be cheaper than `put`, above all if the key is
        deleted soon. Raises `StoreFull`."""
        ...

    def put_all(self, table: Table, rows: Iterable[tuple[bytes, bytes]]) -> None:
        """Sets many keys; cheapest if they are sorted. Raises `StoreFull`."""
        ...

    def delete(self, table: Table, key: bytes) -> bool:
        """Deletes a key; returns whether it existed. Raises `StoreFull`."""
        ...


class RawRowScanner(Protocol):
    """Reads rows directly from a state file's pages, for one integrity check. Its methods raise
    `CorruptState` for structural damage; checksums are left to the caller."""

    def scan(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Like `ReadTransaction.scan`. A scan from `b""` also checks the table's row count, and is
        allowed only once per table."""
        ...

    def check_free_space(self) -> None:
        """Checks that no page in use is on the free list. Call it after scanning all tables."""
        ...


class FileReadTransaction(ReadTransaction):
    """A read transaction on an on-disk store, which also offers ways to read that detect
    corruption."""

    __slots__ = ()

    @abstractmethod
    def stored_rows(self) -> RawRowScanner | None:
        """Returns a scanner of raw (key, value) rows that checks each B-tree page for corruption.
        It is valid as long as this transaction. Returns None if the file's structure cannot be
        checked."""

    @abstractmethod
    def verified(self) -> WriteTransaction:
        """A checksum-verifying view of this transaction, writable only if the transaction is; see
        `verified_reads`."""


def verified_reads(txn: ReadTransaction) -> ReadTransaction:
    """Wraps `txn` to verify row checksums. The wrapper raises `CorruptState` wherever a damaged row
    could change a result, including a miss or the end of a range."""
    return txn.verified() if isinstance(txn, FileReadTransaction) else txn


def verified_writes(txn: WriteTransaction) -> WriteTransaction:
    """Wraps `txn` to verify row checksums, so that a write neither replaces a damaged row nor is
    misplaced by a damaged key."""
    reads: ReadTransaction = txn
    return reads.verified() if isinstance(reads, FileReadTransaction) else txn


def refuse_unfinished(txn: ReadTransaction | RawRowScanner) -> None:
    """Raises `CorruptState` if the state file contains a partly committed flush."""
    for key, _ in txn.scan(Table.META, UNFINISHED_KEY):
        if key == UNFINISHED_KEY:
            raise CorruptState("the state file has only a part of its last changes")
        break


class Store(Protocol):
    """Ordered tables with one writer at a time, which does not disturb readers."""

    def read(self) -> AbstractContextManager[ReadTransaction]:
        """Opens the last committed state."""
        ...

    def write(self) -> AbstractContextManager[WriteTransaction]:
        """Commits at the end of the block; an exception inside rolls everything back.

        Raises `StoreFull` at the end of the block if there is no space for the commit.
        """
        ...

    def close(self) -> None:
        """Closes the store; all commits are kept. No transaction may be open."""
        ...
