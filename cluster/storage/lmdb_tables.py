"""The tables of a state as databases of an LMDB environment, and transactions on them."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import lmdb

from cluster.state.store import FileReadTransaction, RawRowScanner, Table, WriteTransaction
from cluster.storage.lmdb_pages import PageFile, tree_of
from cluster.storage.lmdb_trees import NAMES, PageRows, TreeWalker
from cluster.storage.verified_table import VerificationState, VerifiedTable

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator


class Tables:
    """The environment with its opened databases, in the order of `Table`.

    Files of earlier releases lack some, which read as empty. Those releases in turn leave databases
    alone that they do not know.
    """

    __slots__ = ("databases", "env", "known")

    def __init__(self, env: lmdb.Environment) -> None:
        self.env = env
        self.known = VerificationState()
        walk = self.walk(env.info()["last_txnid"])
        if walk is not None:
            walk.tables()  # Before LMDB reads them.
        self.databases = [self._find(table) for table in Table]

    def move_to(self, env: lmdb.Environment) -> None:
        """Switches to a reopened environment of the same file."""
        self.env = env
        self.databases = [self._find(table) for table in Table]

    def walk(self, transaction: int) -> TreeWalker | None:
        """A walker over the B-trees of the commit `transaction`; None for a file of an unknown
        format. Raises OSError."""
        path = Path(self.env.path())
        file = PageFile(path / "data.mdb" if path.is_dir() else path, self.env.stat()["psize"])
        metas = file.metas()
        if metas == [None, None]:
            return None
        meta = metas[transaction & 1]
        return TreeWalker(
            file, meta if meta is not None and meta.transaction == transaction else None
        )

    def lacking(self) -> list[Table]:
        return [Table(number) for number, found in enumerate(self.databases) if found is None]

    def complete(self) -> None:
        """Creates the lacking tables. No write transaction may be open."""
        # Open transactions keep their list: they cannot use a database that is newer than they are.
        self.databases = list(self.databases)
        for table in self.lacking():
            self.databases[table] = self.env.open_db(NAMES[table])

    def live_bytes(self, tables: Iterable[Table]) -> int:
        """Size of the pages of these tables."""
        databases = [self.databases[table] for table in tables]
        with self.env.begin() as txn:
            stats = [txn.stat(each) for each in databases if each is not None]
        pages = [
            each["branch_pages"] + each["leaf_pages"] + each["overflow_pages"] for each in stats
        ]
        return sum(pages) * self.env.stat()["psize"]

    def _find(self, table: Table) -> lmdb._Database | None:
        try:
            return self.env.open_db(NAMES[table], create=False)
        except lmdb.NotFoundError:
            return None


class LmdbReadTransaction(FileReadTransaction):
    """A read transaction on LMDB, without checksum verification."""

    __slots__ = ("_cursors", "_databases", "_tables", "_txn")

    def __init__(self, txn: lmdb.Transaction[bytes], tables: Tables) -> None:
        self._txn = txn
        self._tables = tables
        self._databases = tables.databases
        self._cursors: list[lmdb.Cursor[bytes] | None] = [None] * len(Table)

    def get(self, table: Table, key: bytes) -> bytes | None:
        cursor = self._cursors[table]
        if cursor is None:
            if self._databases[table] is None:
                return None
            cursor = self._open_cursor(table)
        return cursor.get(key)

    def scan(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        database = self._databases[table]
        if database is None:
            return iter(())
        cursor = self._txn.cursor(database)
        return cursor.iternext() if cursor.set_range(start) else iter(())

    def scan_back(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        database = self._databases[table]
        if database is None:
            return iter(())
        cursor = self._txn.cursor(database)
        is_placed = cursor.prev() if cursor.set_range(start + b"\x00") else cursor.last()
        return cursor.iterprev() if is_placed else iter(())

    def stored_rows(self) -> RawRowScanner | None:
        walk = self._tables.walk(self._txn.id())
        if walk is None:
            return None
        if walk.meta is not None:
            return PageRows(walk, walk.tables())
        # Later commits have overwritten the meta page.
        return PageRows(walk, {name: tree_of(record) for name, record in self._txn.cursor()})

    def verified(self) -> WriteTransaction:
        return _VerifiedTransaction(self)

    def verified_table(self, table: Table) -> VerifiedTable | None:
        database = self._databases[table]
        if database is None:
            return None
        return VerifiedTable(table, self, partial(self._txn.cursor, database), self._tables.known)

    def _open_cursor(self, table: Table) -> lmdb.Cursor[bytes]:
        database = self._databases[table]
        assert database is not None, "tables must be created before a write transaction begins"
        cursor = self._cursors[table] = self._txn.cursor(database)
        return cursor


class LmdbWriteTransaction(LmdbReadTransaction):
    """An LMDB write transaction, which adds puts and deletes to the read methods. It implements
    `cluster.state.store.WriteTransaction`."""

    __slots__ = ()

    def stored_rows(self) -> RawRowScanner | None:
        return None

    def put(self, table: Table, key: bytes, value: bytes) -> None:
        (self._cursors[table] or self._open_cursor(table)).put(key, value)

    def insert(self, table: Table, key: bytes, value: bytes) -> None:
        (self._cursors[table] or self._open_cursor(table)).put(key, value)

    def put_all(self, table: Table, rows: Iterable[tuple[bytes, bytes]]) -> None:
        (self._cursors[table] or self._open_cursor(table)).putmulti(rows)

    def delete(self, table: Table, key: bytes) -> bool:
        cursor = self._cursors[table] or self._open_cursor(table)
        return cursor.set_key(key) and cursor.delete()


class _VerifiedTransaction(WriteTransaction):
    """A transaction that verifies row checksums; see `cluster.state.store.verified_reads`."""

    __slots__ = ("_opened", "_txn")

    def __init__(self, txn: LmdbReadTransaction) -> None:
        self._txn = txn
        self._opened: list[VerifiedTable | None] = [None] * len(NAMES)

    def get(self, table: Table, key: bytes) -> bytes | None:
        number: int = table
        opened = self._opened[number] or self._open(table)
        return None if opened is None else opened.get(key)

    def scan(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        opened = self._opened[table] or self._open(table)
        return iter(()) if opened is None else opened.scan(start)

    def scan_back(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        opened = self._opened[table] or self._open(table)
        return iter(()) if opened is None else opened.scan_back(start)

    def put(self, table: Table, key: bytes, value: bytes) -> None:
        self._writable(table).put_all([(key, value)])

    def insert(self, table: Table, key: bytes, value: bytes) -> None:
        self._writable(table).put_all([(key, value)])

    def put_all(self, table: Table, rows: Iterable[tuple[bytes, bytes]]) -> None:
        self._writable(table).put_all(list(rows))

    def delete(self, table: Table, key: bytes) -> bool:
        return self._writable(table).delete(key)

    def _writable(self, table: Table) -> VerifiedTable:
        opened = self._opened[table] or self._open(table)
        assert opened is not None, "tables must be created before a write transaction begins"
        return opened

    def _open(self, table: Table) -> VerifiedTable | None:
        opened = self._opened[table] = self._txn.verified_table(table)
        return opened
