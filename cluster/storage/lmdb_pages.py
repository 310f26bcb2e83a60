"""Reads the pages of an LMDB file without LMDB, which trusts them and may crash on damaged ones.

It knows the format of LMDB 0.9 on 64-bit little-endian machines.
"""

from __future__ import annotations

import os
from struct import Struct, unpack_from
from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import finalize

from cluster.state.errors import CorruptState

if TYPE_CHECKING:
    from pathlib import Path

META_PAGES: Final = 2
NO_PAGE: Final = (1 << 64) - 1
BRANCH: Final = 1
LEAF: Final = 2
_OVERFLOW: Final = 4
_IN_OVERFLOW: Final = 1
"""The flag of a row whose value has its own pages."""
IS_TABLE: Final = 2
"""The flag of a row in LMDB's main database, which describes a table."""

_FORMAT: Final = bytes.fromhex("dec0efbe01000000")
_HEADER_BYTES: Final = 16
_NODE_BYTES: Final = 8
# page number, kind, start and end of the unused space
_HEADER: Final = Struct("<Q2xHHH")
# page number, kind, length in pages
_OVERFLOW_HEADER: Final = Struct("<Q2xHI")
# size of the value or number of the child, flags, size of the key
_unpack_node: Final = Struct("<IHH").unpack_from
# flags, depth, branch pages, leaf pages, overflow pages, rows, root
_TREE: Final = Struct("<4xHHQQQQQ")
# magic and version, free list (which begins with the page size), main database, last page,
# transaction
_META: Final = Struct("<16x8s16x48s48sQQ")


class BTreeRecord(NamedTuple):
    """LMDB's record of one B-tree."""

    flags: int
    depth: int
    branches: int
    leaves: int
    overflows: int
    rows: int
    root: int


class MetaPage(NamedTuple):
    """An LMDB meta page: the roots of one committed version of the file."""

    transaction: int
    page_count: int
    free: BTreeRecord
    main: BTreeRecord


def tree_of(record: bytes) -> BTreeRecord:
    if len(record) != _TREE.size:
        raise CorruptState(
            f"an LMDB table descriptor has the invalid length of {len(record)} bytes"
        )
    return BTreeRecord(*_TREE.unpack(record))


def read_meta(descriptor: int, offset: int) -> MetaPage | None:
    """Parses the meta page at `offset`. None if it has another format, or a commit is overwriting
    it. Raises OSError."""
    data = os.pread(descriptor, _META.size, offset)
    if len(data) < _META.size or data != os.pread(descriptor, _META.size, offset):
        return None
    return meta_of(data)


def meta_of(data: bytes) -> MetaPage | None:
    magic, free, main, last_page, transaction = _META.unpack_from(data)
    if magic != _FORMAT:
        return None
    return MetaPage(transaction, last_page + 1, tree_of(free), tree_of(main))


def bad_page(number: int, what: str) -> CorruptState:
    return CorruptState(f"page {number} {what}")


class Page:
    """A parsed LMDB branch or leaf page. Raises `CorruptState` unless its B-tree nodes fill the
    used space exactly, which proves that none is hidden or listed twice."""

    __slots__ = ("_data", "_offsets", "keys", "large", "number", "sizes")

    def __init__(self, number: int, data: bytes, kind: int, row_flags: int) -> None:
        header: tuple[int, int, int, int] = _HEADER.unpack_from(data)
        own_number, own_kind, lower, upper = header
        if own_number != number or own_kind != kind:
            raise bad_page(number, "has the wrong page number or page type")
        if lower & 1 or not _HEADER_BYTES < lower <= upper < len(data):
            raise bad_page(number, "has a damaged header")
        offsets: list[int] = list(
            unpack_from(f"<{(lower - _HEADER_BYTES) // 2}H", data, _HEADER_BYTES)
        )
        starts = sorted(offsets)
        if starts[-1] + _NODE_BYTES > len(data):
            raise bad_page(number, "has a B-tree node that extends beyond the page")
        self.number, self._data, self._offsets = number, data, offsets
        self.keys: list[bytes] = []
        self.sizes: list[int] = []
        """In a leaf, the size of each value; in a branch, the page number of each child."""
        self.large: dict[int, int] = {}
        """Maps the index of each row whose value is too large for this page to the first overflow
        page of that value."""
        ends = self._read_nodes(kind, row_flags)
        if [upper, *sorted(ends)] != [*starts, len(data)]:
            raise bad_page(number, "has B-tree nodes that overlap or are not in its index")

    def small_value(self, position: int) -> bytes:
        start = self._offsets[position] + _NODE_BYTES + len(self.keys[position])
        return self._data[start : start + self.sizes[position]]

    def _read_nodes(self, kind: int, row_flags: int) -> list[int]:
        """Parses the page's B-tree nodes, and returns the end offset of each."""
        data, keys, sizes = self._data, self.keys, self.sizes
        ends: list[int] = []
        for offset in self._offsets:
            node: tuple[int, int, int] = _unpack_node(data, offset)
            size, flags, key_bytes = node
            end = offset + _NODE_BYTES + key_bytes
            keys.append(data[offset + _NODE_BYTES : end])
            if kind == BRANCH:
                size |= flags << 32
            elif flags == row_flags:
                end += size
            elif flags == _IN_OVERFLOW:
                self.large[len(sizes)] = int.from_bytes(data[end : end + 8], "little")
                end += 8
            else:
                raise bad_page(self.number, "has a row with unknown flags")
            sizes.append(size)
            ends.append(end + (end & 1))
        return ends


class PageFile:
    """Reads pages from an LMDB file, which stays open until this object is collected, since a check
    may be abandoned at any row. Its methods raise `CorruptState`, also for a page that the disk
    cannot read."""

    def __init__(self, path: Path, page_bytes: int) -> None:
        descriptor = self._descriptor = os.open(path, os.O_RDONLY)
        self._alive: set[int] = set()  # A compiled class has no weak references.
        finalize(self._alive, os.close, descriptor)
        self._page_bytes = page_bytes
        self.page_count = os.fstat(descriptor).st_size // page_bytes

    def metas(self) -> list[MetaPage | None]:
        return [read_meta(self._descriptor, offset) for offset in (0, self._page_bytes)]

    def page(self, number: int, kind: int, row_flags: int) -> Page:
        return Page(number, self._read(number, 0, self._page_bytes), kind, row_flags)

    def value(self, leaf: Page, position: int) -> bytes:
        if position in leaf.large:
            return self._read(leaf.large[position], _HEADER_BYTES, leaf.sizes[position])
        return leaf.small_value(position)

    def overflow_pages(self, number: int, value_bytes: int) -> int:
        """How many pages belong to the value that begins at a page."""
        header: tuple[int, int, int] = _OVERFLOW_HEADER.unpack(self._read(number, 0, _HEADER_BYTES))
        own_number, kind, count = header
        is_short = count * self._page_bytes < _HEADER_BYTES + value_bytes
        if own_number != number or kind != _OVERFLOW or is_short or count > self.page_count:
            raise bad_page(number, "is not the first overflow page of its row's value")
        return count

    def _read(self, number: int, skip: int, nbytes: int) -> bytes:
        start = number * self._page_bytes + skip
        if number < META_PAGES or start + nbytes > self.page_count * self._page_bytes:
            raise bad_page(number, "is outside the file")
        try:
            data = os.pread(self._descriptor, nbytes, start)
        except OSError as error:
            raise bad_page(number, f"cannot be read: {error}") from error
        if len(data) < nbytes:
            raise bad_page(number, "is outside the file")
        return data
