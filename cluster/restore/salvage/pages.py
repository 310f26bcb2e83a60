"""Reads every intact row of a damaged state file, without LMDB, and notes what is lost.

Unlike `cluster.storage.lmdb_pages`, it refuses no page: each row that matches its checksum counts.
The leaves below a damaged branch are found among the pages that are neither reached nor free.
"""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from struct import Struct, unpack_from
from typing import BinaryIO, NamedTuple

from cluster.primitives.kv.keyspace import PIECE_BYTES
from cluster.state.checksum import seal
from cluster.state.fields import ROW_KEY_AT
from cluster.state.store import KEY_BYTES_MAX, LATER_TABLES, Table
from cluster.storage.copy_check import META_FORMAT, PAGE_SIZES
from cluster.storage.lmdb_pages import BRANCH, LEAF, META_PAGES, NO_PAGE, BTreeRecord, tree_of
from cluster.storage.lmdb_trees import END, NAMES

_HEADER = Struct("<Q2xHHH")
_NODE = Struct("<IHH")
_META = Struct("<16x8s16x48s48sQQ")
_KEY = re.compile(rb"\0[a-z]|[!-~]+\0")
_RECORD = re.compile(rb".{11}\0.{14}\0\0.{8}", re.DOTALL)
"""The highest bytes of a key's version and of its time are zero."""
_TREE_BYTES, _ID_BYTES, _DEPTH_MAX = 48, 8, 32
_CORRECTED_BYTES_MAX = 16 << 20
"""Limits the work of finding the flipped bit in one name."""

Row = tuple[Table, bytes, bytes]


class LostRange(NamedTuple):
    """One damaged row if `last` is None; else any number of rows from `first` to `last`."""

    table: Table
    first: bytes
    last: bytes | None = None


class _BTreeNode(NamedTuple):
    key: bytes
    size: int
    """Of the value; in a branch, the child's page."""
    flags: int
    rest: memoryview


class DamagedLmdbReader:
    """`metas` are those of the file's checkpoint, if it has one."""

    def __init__(self, file: BinaryIO, metas: tuple[bytes, ...] = ()) -> None:
        self.holes: list[LostRange] = []
        self._descriptor = file.fileno()
        self._size = os.fstat(self._descriptor).st_size
        self._page_bytes = max(PAGE_SIZES, key=self._numbered_pages)
        self._count = self._size // self._page_bytes
        self._seen: set[int] = set()
        self._free: set[int] = set()
        self._values: set[int] = set()
        """Pages of large values, whose content may look like a leaf."""
        self._paths: dict[bytes, bytes] = {}
        """By child id, the start of the long keys below it."""
        self._found = [0] * len(Table)
        self._unreached: list[LostRange] = []
        self._knows_free = True
        self._trees = self._read_tables(metas or (self._page(0), self._page(1)))

    def rows(self) -> Iterator[Row]:
        """In any order; `holes` is complete at the end."""
        for table, tree in self._trees.items():
            if tree.root != NO_PAGE and (tree.depth or tree.rows):
                yield from self._walk(table, tree.root, (b"", END), (b"", END), 0)
        for table, tree in self._trees.items():
            is_noted = any(each.table == table for each in (*self.holes, *self._unreached))
            if self._found[table] < tree.rows and not is_noted:
                self._unreached.append(LostRange(table, b"", END))
        if self._unreached and self._knows_free:
            yield from self._orphans()
        short = {table for table, tree in self._trees.items() if self._found[table] != tree.rows}
        self.holes = [each for each in self.holes if each.last is None or each.table in short]
        self.holes += [
            each for each in self._unreached if each.table in short or each.table not in self._trees
        ]
        unexplained = short - {each.table for each in self.holes}
        self.holes += [LostRange(table, b"", END) for table in sorted(unexplained)]

    def full_key(self, table: Table, key: bytes) -> bytes:
        if table != Table.LONG or key == END:
            return key
        return self._paths.get(key[:_ID_BYTES], b"") + key[_ID_BYTES:]

    def _read_tables(self, heads: tuple[bytes, ...]) -> dict[Table, BTreeRecord]:
        metas = [_META.unpack_from(each) for each in heads]
        magic, free, main, last, _ = max(metas, key=lambda each: (each[0] == META_FORMAT, each[4]))
        rows = list(self._plain_rows(tree_of(main).root)) if magic == META_FORMAT else []
        if magic == META_FORMAT and tree_of(free).rows:
            self._count = min(self._count, last + 1)
            self._skip_free(tree_of(free))
        elif min(each[4] for each in metas) == 0:
            # A compacted copy has no free pages, and ends with its list of tables.
            rows = rows or list(self._plain_rows(self._count - 1))
        else:
            self._knows_free = False
        records = {name: tree_of(value) for name, value in rows if len(value) == _TREE_BYTES}
        trees = {table: records.pop(NAMES[table]) for table in Table if NAMES[table] in records}
        lacking = [table for table in Table if table not in trees]
        if len(lacking) == len(records) == 1:  # Only its name is damaged.
            trees[lacking.pop()] = records.popitem()[1]
        has_all = len(rows) >= len(Table) or not trees
        lost = [table for table in lacking if has_all or table not in LATER_TABLES]
        self._unreached += [LostRange(table, b"", END) for table in lost]
        return dict(sorted(trees.items()))

    def _skip_free(self, tree: BTreeRecord) -> None:
        lists = [value for _, value in self._plain_rows(tree.root)]
        self._knows_free = len(lists) == tree.rows
        for value in lists:
            count = int.from_bytes(value[:8], "little")
            if 0 < count < len(value) // 8:
                self._free.update(unpack_from(f"<{count}Q", value, 8))
            elif count or not value:
                self._knows_free = False

    def _plain_rows(self, root: int) -> Iterator[tuple[bytes, bytes]]:
        """Those of a tree without checksums."""
        stack = [root]
        while stack:
            number = stack.pop()
            kind, nodes = self._nodes(number)
            self._seen.add(number)
            if kind == BRANCH:
                stack += [each.size for each in nodes]
            else:
                yield from ((each.key, self._value(each)) for each in nodes)

    def _walk(
        self,
        table: Table,
        number: int,
        bounds: tuple[bytes, bytes],
        wide: tuple[bytes, bytes],
        depth: int,
    ) -> Iterator[Row]:
        """A key of a branch may be damaged, so rows need only be within `wide`, the bounds of the
        page's neighbours."""
        kind, nodes = self._nodes(number)
        is_foreign = not any(wide[0] <= each.key < wide[1] for each in nodes)
        if is_foreign or depth > _DEPTH_MAX:
            self._unreached.append(LostRange(table, *bounds))
            return
        self._seen.add(number)
        if kind != BRANCH:
            yield from self._leaf(table, nodes, bounds)
            return
        keys = [wide[0], bounds[0], *[each.key for each in nodes[1:]], bounds[1], wide[1]]
        for at, node in enumerate(nodes):
            around = min(keys[at : at + 2]), max(keys[at + 2 : at + 4])
            yield from self._walk(table, node.size, (keys[at + 1], keys[at + 2]), around, depth + 1)

    def _leaf(
        self, table: Table, nodes: list[_BTreeNode], bounds: tuple[bytes, bytes]
    ) -> Iterator[Row]:
        rows = [(each.key, self._value(each)) for each in nodes]
        intact = [self._is_intact(table, *each) for each in rows]
        low = bounds[0]
        for at, (key, value) in enumerate(rows):
            if intact[at]:
                self._found[table] += 1
                low = key
                yield table, key, value
                continue
            high = rows[intact.index(True, at)][ROW_KEY_AT] if any(intact[at:]) else bounds[1]
            name = self._corrected(table, key, value)
            hole = (
                LostRange(table, name)
                if name and low <= name < high and any(value)
                else LostRange(table, low, high)
            )
            if hole not in self.holes[-1:]:
                self.holes.append(hole)

    def _orphans(self) -> Iterator[Row]:
        """Pages do not name their table, so a leaf counts only if it fits the gaps of just one,
        or has the layout of keys."""
        for number in range(META_PAGES, self._count):
            kind, nodes = (
                (0, []) if number in self._free or number in self._values else self._nodes(number)
            )
            if kind != LEAF or not nodes:
                continue
            key = nodes[len(nodes) // 2].key
            gaps = {
                gap.table: gap for gap in self._unreached if gap.first <= key < (gap.last or END)
            }
            if Table.KV in gaps and 2 * sum(map(self._is_key, nodes)) > len(nodes):
                gaps = {Table.KV: gaps[Table.KV]}
            if len(gaps) == 1:
                table, gap = gaps.popitem()
                yield from self._leaf(table, nodes, (gap.first, gap.last or END))

    def _is_key(self, node: _BTreeNode) -> bool:
        return bool(_KEY.match(node.key) and _RECORD.match(self._value(node)))

    def _is_intact(self, table: Table, key: bytes, value: bytes) -> bool:
        piece = key[_ID_BYTES:] if table == Table.LONG else key
        is_inner = table in (Table.KV, Table.LONG) and len(piece) == PIECE_BYTES
        full = self.full_key(table, key)
        if not 0 < len(key) <= KEY_BYTES_MAX or seal(key if is_inner else full, value[4:]) != value:
            return False
        if is_inner:
            self._paths[value[4:]] = full
        return True

    def _corrected(self, table: Table, key: bytes, value: bytes) -> bytes:
        """The name of a damaged row, also if one of its bits has flipped."""
        bits, number = 8 * len(key), int.from_bytes(key)
        for bit in range(bits if bits * len(value) <= _CORRECTED_BYTES_MAX else 0):
            name = (number ^ 1 << bit).to_bytes(len(key))
            if seal(self.full_key(table, name), value[4:]) == value:
                return name
        return key

    def _nodes(self, number: int) -> tuple[int, list[_BTreeNode]]:
        """The kind of a page, and its nodes; none if it was visited before."""
        if number in self._seen or not META_PAGES <= number < self._count:
            return 0, []
        data = memoryview(self._page(number))
        own, kind, lower, upper = _HEADER.unpack_from(data)
        if (own ^ number).bit_count() > 1 or not _HEADER.size < min(lower, upper) <= len(data):
            return 0, []
        nodes = []
        offsets = unpack_from(f"<{(min(lower, upper) - _HEADER.size) // 2}H", data, _HEADER.size)
        for offset in dict.fromkeys(offsets):
            size, flags, key_bytes = _NODE.unpack_from(data, min(offset, len(data) - _NODE.size))
            rest = data[offset + _NODE.size :]
            nodes.append(_BTreeNode(bytes(rest[:key_bytes]), size, flags, rest[key_bytes:]))
        return (BRANCH if kind & (BRANCH | LEAF) == BRANCH else kind), nodes

    def _value(self, node: _BTreeNode) -> bytes:
        if not node.flags & 1:
            return bytes(node.rest[: node.size])
        first = int.from_bytes(node.rest[:8], "little")
        value = self._read(first * self._page_bytes + _HEADER.size, node.size)
        self._values.update(range(first, first + -(-len(value) // self._page_bytes)))
        return value

    def _numbered_pages(self, page_bytes: int) -> int:
        return sum(self._read(at * page_bytes, 8) == at.to_bytes(8, "little") for at in range(64))

    def _page(self, number: int) -> bytes:
        return self._read(number * self._page_bytes, self._page_bytes).ljust(
            self._page_bytes, b"\0"
        )

    def _read(self, offset: int, count: int) -> bytes:
        with suppress(OSError):
            if offset + count <= self._size:
                return os.pread(self._descriptor, count, offset)
        return b""
