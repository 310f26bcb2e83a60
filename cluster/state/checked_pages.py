"""Provides a reader that scans a possibly corrupt state file safely, by validating each page before
LMDB reads it."""

from collections.abc import Iterator

from cluster.state.store import RawRowScanner, ReadTransaction, Table


class PageCheckingReader(ReadTransaction):
    """A read transaction whose forward scans validate each page before LMDB reads it."""

    def __init__(self, stored: ReadTransaction, pages: RawRowScanner) -> None:
        self._stored = stored
        self._pages = pages

    def get(self, table: Table, key: bytes) -> bytes | None:
        return self._stored.get(table, key)

    def scan(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._pages.scan(table, start)

    def scan_back(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._stored.scan_back(table, start)
