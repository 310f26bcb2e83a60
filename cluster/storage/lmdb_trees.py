"""Checks the B-trees of an LMDB file: what the checksums of rows do not cover.

Keys are in order and between those of the branch above, a tree has the rows that LMDB has counted,
and each page is either free or in one place of one tree.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from operator import lt
from typing import TYPE_CHECKING, Final

from cluster.state.errors import CorruptState
from cluster.state.store import RawRowScanner, Table
from cluster.storage.lmdb_pages import (
    BRANCH,
    IS_TABLE,
    LEAF,
    META_PAGES,
    NO_PAGE,
    BTreeRecord,
    MetaPage,
    Page,
    PageFile,
    bad_page,
    tree_of,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

NAMES: Final = [table.name.lower().encode() for table in Table]
"""The names of the tables in LMDB's main database, in the order of `Table`."""
END: Final = b"\xff" * 512
"""Sorts after every key."""
_DEPTH_MAX: Final = 32
_FREE_FLAGS: Final = 0x08
"""The expected flags of LMDB's free-list B-tree: MDB_INTEGERKEY. The higher bits of that field hold
the environment's flags."""
_TREE_FLAGS: Final = 0x7F
_RECENT_PAGES: Final = 64


class TreeWalker:
    """Traverses and checks the B-trees of one commit. Each tree may be traversed in full only once,
    as its pages are marked as used. Raises `CorruptState`."""

    def __init__(self, file: PageFile, meta: MetaPage | None) -> None:
        self.file = file
        self.meta = meta
        self._page_count = file.page_count if meta is None else meta.page_count
        self._used: dict[int, int] = {}
        """A bitmap of the visited pages, in groups of 256."""
        self._recent: dict[tuple[int, int], Page] = {}

    def tables(self) -> dict[bytes, BTreeRecord]:
        """The B-tree record of each table by name, from LMDB's main database."""
        if self.meta is None:
            raise CorruptState("a meta page is damaged")
        trees: dict[bytes, BTreeRecord] = {}
        for leaf in self.all_leaves(self.meta.main, row_flags=IS_TABLE):
            for position, name in enumerate(leaf.keys):
                trees[name] = tree_of(self.file.value(leaf, position))
        # An earlier release has fewer tables, and a later one more.
        if set(trees) - set(NAMES) and set(NAMES) - set(trees):
            raise CorruptState(f"the name of a table is damaged: {min(set(trees) - set(NAMES))!r}")
        for tree in trees.values():
            _check_record(tree, 0)
        return trees

    def check_free_list(self, tables: list[BTreeRecord]) -> None:
        meta = self.meta
        if meta is None:
            return
        total = META_PAGES
        for leaf in self.all_leaves(meta.free, is_free_list=True):
            for position in range(len(leaf.keys)):
                numbers = free_pages(leaf, self.file.value(leaf, position))
                if not 0 < int.from_bytes(leaf.keys[position], "big") <= meta.transaction:
                    raise bad_page(leaf.number, "has a damaged list of free pages")
                total += len(numbers)
                for number in numbers:
                    self.use(number)
        for tree in [meta.free, meta.main, *tables]:
            total += tree.branches + tree.leaves + tree.overflows
        if total != meta.page_count:
            raise CorruptState(
                f"{total} pages are in use or free, but the file should have {meta.page_count}"
            )

    def all_leaves(
        self, tree: BTreeRecord, *, row_flags: int = 0, is_free_list: bool = False
    ) -> Iterator[Page]:
        _check_record(tree, _FREE_FLAGS if is_free_list else 0)
        rows = overflows = 0
        for number, low, high in self.places(tree, None, is_free_list=is_free_list):
            leaf = self.file.page(number, LEAF, row_flags)
            if is_free_list:
                _to_byte_order(leaf)
            _check_order(number, leaf.keys, low, high)
            rows += len(leaf.keys)
            for each in self.overflows(leaf):
                overflows += 1
                self.use(each)
            yield leaf
        check_counts(tree, rows, overflows)

    def leaves_from(self, tree: BTreeRecord, start: bytes) -> Iterator[Page]:
        """Yields the leaves of a tree from the key `start` on. It marks no pages as used, so it may
        be called repeatedly."""
        for number, low, high in self.places(tree, start):
            yield self.leaf(number, low, high)

    def leaf(self, number: int, low: bytes, high: bytes) -> Page:
        leaf = self._page(number, LEAF)
        _check_order(number, leaf.keys, low, high)
        return leaf

    def overflows(self, leaf: Page) -> list[int]:
        """The numbers of the overflow pages that hold a leaf's large values."""
        numbers: list[int] = []
        for position, first in leaf.large.items():
            numbers += range(first, first + self.file.overflow_pages(first, leaf.sizes[position]))
        return numbers

    def places(
        self, tree: BTreeRecord, start: bytes | None, *, is_free_list: bool = False
    ) -> Iterator[tuple[int, bytes, bytes]]:
        """Yields the page number and key bounds of each B-tree leaf from the key `start` on,
        reading only branch pages. With None it walks the whole tree, and records each page as
        referenced, for the consistency check."""
        stack = [(tree.root, tree.depth, b"", END)] if tree.depth else []
        while stack:
            number, depth, low, high = stack.pop()
            if start is None:
                self.use(number)
            if depth == 1:
                yield number, low, high
                continue
            branch = self._page(number, BRANCH)
            if is_free_list:
                _to_byte_order(branch)
            keys = branch.keys[1:]  # LMDB ignores the first.
            _check_order(number, keys, low, high)
            bounds = [low, *keys, high]
            first = 0 if start is None else bisect_right(keys, start)
            for at in range(len(keys), first - 1, -1):
                stack.append((branch.sizes[at], depth - 1, bounds[at], bounds[at + 1]))  # noqa: PERF401

    def use(self, number: int) -> None:
        if not META_PAGES <= number < self._page_count:
            raise bad_page(number, "is outside the file")
        group, bit = self._used.get(number >> 8, 0), 1 << (number & 255)
        if group & bit:
            raise bad_page(number, "is used twice, or both used and free")
        self._used[number >> 8] = group | bit

    def _page(self, number: int, kind: int) -> Page:
        page = self._recent.get((number, kind))
        if page is None:
            if len(self._recent) >= _RECENT_PAGES:
                self._recent.clear()
            page = self._recent[number, kind] = self.file.page(number, kind, 0)
        return page


class PageRows(RawRowScanner):
    """Scans the rows of an LMDB file's tables by parsing and validating its pages, without LMDB."""

    def __init__(self, walk: TreeWalker, tables: dict[bytes, BTreeRecord]) -> None:
        self._walk = walk
        self._tables = tables

    def scan(self, table: Table, start: bytes) -> Iterator[tuple[bytes, bytes]]:
        tree, walk = self._tables.get(NAMES[table]), self._walk
        if tree is None:
            return
        try:
            for leaf in walk.leaves_from(tree, start) if start else walk.all_leaves(tree):
                for position in range(bisect_left(leaf.keys, start), len(leaf.keys)):
                    yield leaf.keys[position], walk.file.value(leaf, position)
        except CorruptState as error:
            raise CorruptState(f"table {table.name}: {error}") from error

    def check_free_space(self) -> None:
        self._walk.check_free_list(list(self._tables.values()))


def check_counts(tree: BTreeRecord, rows: int, overflows: int) -> None:
    if rows != tree.rows or overflows != tree.overflows:
        raise CorruptState(
            f"found {rows} rows and {overflows} overflow pages, expected {tree.rows} and "
            f"{tree.overflows}"
        )


def _check_record(tree: BTreeRecord, flags: int) -> None:
    is_empty = tree.root == NO_PAGE
    if (
        (tree.flags & _TREE_FLAGS if flags else tree.flags) != flags
        or tree.depth > _DEPTH_MAX
        or is_empty != (tree.depth == 0)
        or is_empty != (tree.rows == 0)
        or tree.rows > tree.leaves << 12
    ):
        raise CorruptState(f"an LMDB table descriptor is damaged: {tree}")


def _check_order(number: int, keys: list[bytes], low: bytes, high: bytes) -> None:
    if keys and (keys[0] < low or not all(map(lt, keys, [*keys[1:], high]))):
        raise bad_page(number, "has keys that are out of order")


def _to_byte_order(page: Page) -> None:
    """Reverses the keys of a free-list page, little-endian transaction ids, so that they sort as
    bytes."""
    page.keys = [key[::-1] for key in page.keys]


def free_pages(leaf: Page, value: bytes) -> list[int]:
    """Decodes a row of the free list: a count, then that many page numbers in descending order."""
    end = 8 + 8 * int.from_bytes(value[:8], "little")
    if end > len(value):
        raise bad_page(leaf.number, "has a damaged list of free pages")
    numbers = list(memoryview(value)[8:end].cast("Q"))
    if numbers != sorted(numbers, reverse=True):
        raise bad_page(leaf.number, "has a damaged list of free pages")
    return numbers
