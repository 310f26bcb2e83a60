"""The index of a large sorted set: a B-tree that counts its score rows.

    r                         the root
    r, height, first place    any other node

A *leaf* is a range of score rows, and has no row of its own. A node has its height, the places at
which its children begin, and how many members each has. The first place and the last count are not
stored, since the parent tells them: so a new highest member changes no node.

Only the last leaf may be too large, in a set from a lower level that `zsets/index_backfill` has not
finished. The sizes below are part of the format.
"""

from __future__ import annotations

from bisect import bisect_right
from itertools import islice
from typing import TYPE_CHECKING, Final, cast

from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.packing import pack, unpack
from cluster.state.store import Table

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.redis.database import Database
    from cluster.state.store import ReadTransaction, WriteTransaction

UNINDEXED_MAX: Final = 512
INDEXED_MIN: Final = 256
"""A set gets its index when it grows beyond the first size, and loses it below the second."""
LEAF_MIN: Final = 32
LEAF_MAX: Final = 128
CHILDREN_MIN: Final = 16
CHILDREN_MAX: Final = 64

_LAST: Final = b"\xff" * 8
"""Sorts after all places."""
_ELEMENTS: Final = Table.ELEMENTS


class Node:
    """Its children are leaves if its `height` is 1."""

    __slots__ = ("counts", "height", "key", "starts")

    def __init__(self, key: bytes, height: int, starts: list[bytes], counts: list[int]) -> None:
        self.key = key
        self.height = height
        self.starts = starts
        self.counts = counts


class RankIndex:
    """Keeps the nodes that it has read. Changes stay in memory until `save`.

    `row` is that of the root, or None for a set without an index; `db` pays for the rows read.
    """

    __slots__ = ("_added", "_changed", "_db", "_id", "_nodes", "_txn", "_uneven", "root")

    def __init__(
        self,
        txn: ReadTransaction,
        its_id: bytes,
        row: bytes | None,
        count: int,
        db: Database | None,
    ) -> None:
        self._txn = txn
        self._id = its_id
        self._db = db
        self._nodes: dict[bytes, Node] = {}
        self._changed: dict[bytes, Node | None] = {}
        """By key; None for a deleted one."""
        self._uneven: dict[bytes, None] = {}
        """Places in leaves that may be too small or too large."""
        self._added = 0
        key = root_key(its_id)
        self.root = Node(key, 1, [b""], [count]) if row is None else _decode(key, row, b"", count)

    # --- reads ---

    def is_complete(self) -> bool:
        return self.last_leaf()[1] <= LEAF_MAX

    def last_leaf(self) -> tuple[bytes, int]:
        """Where it begins, and its members."""
        node = self._path(_LAST)[-1][0]
        return node.starts[-1], node.counts[-1]

    def rank_of(self, place: bytes) -> int:
        """The number of rows before this place."""
        rank, start = 0, b""
        for node, at in self._path(place):
            rank += sum(node.counts[:at])
            start = node.starts[at]
        for each, _ in self.rows(start):
            if each >= place:
                break
            rank += 1
        return rank

    def place_at(self, rank: int) -> bytes:
        """The place with so many rows before it."""
        node = self.root
        while True:
            at = 0
            while rank >= node.counts[at]:
                rank -= node.counts[at]
                at += 1
            if node.height == 1:
                break
            node = self.child(node, at)
        for place, _ in islice(self.rows(node.starts[at]), rank, None):
            return place
        raise corrupt(
            _ELEMENTS, node.key, "a sorted set's rank index counts more members than the set has"
        )

    def rows(self, start: bytes) -> Iterator[tuple[bytes, int]]:
        """The places of the score rows from `start` on, each with the bytes of its value."""
        prefix, db = self._id + b"s", self._db
        for key, row in self._txn.scan(_ELEMENTS, prefix + start):
            if not key.startswith(prefix):
                return
            if db is not None:
                db.spend(0, len(row))
            yield key[len(prefix) :], len(unseal(_ELEMENTS, key, row))

    def child(self, parent: Node, at: int) -> Node:
        start = parent.starts[at]
        key = self._key_of(parent.height - 1, start)
        node = self._nodes.get(key)
        if node is None:
            row = self._txn.get(_ELEMENTS, key)
            if row is None:
                raise corrupt(_ELEMENTS, key, "a node of a sorted set's rank index is missing")
            node = self._nodes[key] = _decode(key, row, start, parent.counts[at])
        return node

    def _path(self, place: bytes) -> list[tuple[Node, int]]:
        """The nodes from the root down, each with its child that covers this place."""
        node = self.root
        at = bisect_right(node.starts, place) - 1
        path = [(node, at)]
        while node.height > 1:
            node = self.child(node, at)
            at = bisect_right(node.starts, place) - 1
            path.append((node, at))
        return path

    def _key_of(self, height: int, start: bytes) -> bytes:
        return b"%br%c%b" % (self._id, height, start)

    # --- changes ---

    def count(self, place: bytes, gained: int) -> None:
        """Notes that so many rows have come at this place, or gone."""
        path = self._path(place)
        for node, at in path:
            node.counts[at] += gained
            if at + 1 < len(node.counts):
                self._changed[node.key] = node
        node, at = path[-1]
        if not LEAF_MIN <= node.counts[at] <= LEAF_MAX:
            self._uneven[node.starts[at]] = None
        if gained > 0:
            self._added += gained

    def extend(self, members: int) -> None:
        """Has `save` divide the first `members` of the last leaf, whatever it was said to have.

        The leaf may have more, as no row has its count.
        """
        self.count(_LAST, members - self.last_leaf()[1])
        self._added = members
        self._uneven[_LAST] = None

    def save(self, txn: WriteTransaction) -> None:
        """Call this when the score rows are written, and do not use the index afterwards."""
        for place in self._uneven:
            self._even_out(place)
        for key, node in self._changed.items():
            if node is None:
                txn.delete(_ELEMENTS, key)
            else:
                body = pack((node.height, node.starts[1:], node.counts[:-1]))
                txn.put(_ELEMENTS, key, seal(key, body))

    def drop(self, txn: WriteTransaction) -> None:
        """Deletes all nodes."""
        keys: list[bytes] = []
        for key, _ in txn.scan(_ELEMENTS, self.root.key):
            if not key.startswith(self.root.key):
                break
            keys.append(key)
        for key in keys:
            txn.delete(_ELEMENTS, key)

    def _even_out(self, place: bytes) -> None:
        """Joins or divides the leaf with this place, until it has a proper size."""
        while True:
            if self._db is not None:
                self._db.step(LEAF_MIN)
            path = self._path(place)
            node, at = path[-1]
            members = node.counts[at]
            if members < LEAF_MIN:
                self._join(node, at)
            elif LEAF_MAX < members <= 2 * LEAF_MAX + self._added:  # The sweep divides larger ones.
                self._divide_leaf(node, at)
            else:
                return
            for parent, child_at in path[-2::-1]:
                self._even_out_child(parent, child_at)
            self._even_out_root()

    def _even_out_child(self, parent: Node, at: int) -> None:
        if len(self.child(parent, at).starts) < CHILDREN_MIN:
            at = self._join(parent, at)
        if len(self.child(parent, at).starts) > CHILDREN_MAX:
            self._divide_child(parent, at)

    def _even_out_root(self) -> None:
        root = self.root
        while len(root.starts) > CHILDREN_MAX:
            below = self._new_node(root.height, root.starts, root.counts)
            root.height, root.starts, root.counts = root.height + 1, [b""], [sum(below.counts)]
            self._divide_child(root, 0)
        while root.height > 1 and len(root.starts) == 1:
            only = self.child(root, 0)
            root.height, root.starts, root.counts = only.height, only.starts, only.counts
            self._delete(only)

    def _join(self, parent: Node, at: int) -> int:
        """Joins a child with its neighbour; returns where the result is."""
        at = min(at, len(parent.starts) - 2)
        if parent.height > 1:
            left, right = self.child(parent, at), self.child(parent, at + 1)
            left.starts += right.starts
            left.counts += right.counts
            self._changed[left.key] = left
            self._delete(right)
        parent.starts.pop(at + 1)
        moved = parent.counts.pop(at + 1)
        parent.counts[at] += moved
        self._changed[parent.key] = parent
        return at

    def _divide_leaf(self, node: Node, at: int) -> None:
        members, half = node.counts[at], LEAF_MAX // 2
        cuts = members // half - 1
        starts, before = [node.starts[at]], b""
        for number, (place, _) in enumerate(islice(self.rows(starts[0]), cuts * half + 1)):
            if number and number % half == 0:
                starts.append(_shortest_after(before, place))
            before = place
        if len(starts) <= cuts:
            raise corrupt(
                _ELEMENTS,
                node.key,
                "a sorted set's rank index counts more members than the set has",
            )
        self._replace(node, at, starts, [half] * cuts + [members - cuts * half])

    def _divide_child(self, parent: Node, at: int) -> None:
        whole, half = self.child(parent, at), CHILDREN_MAX // 2
        edges = [*range(0, len(whole.starts) - half + 1, half), len(whole.starts)]
        parts: list[Node] = []
        for number in range(len(edges) - 1):
            first, end = edges[number], edges[number + 1]
            starts, counts = whole.starts[first:end], whole.counts[first:end]
            parts.append(self._new_node(whole.height, starts, counts))
        totals: list[int] = [sum(part.counts) for part in parts]
        self._replace(parent, at, [part.starts[0] for part in parts], totals)

    def _replace(self, node: Node, at: int, starts: list[bytes], counts: list[int]) -> None:
        node.starts[at : at + 1] = starts
        node.counts[at : at + 1] = counts
        self._changed[node.key] = node

    def _new_node(self, height: int, starts: list[bytes], counts: list[int]) -> Node:
        node = Node(self._key_of(height, starts[0]), height, starts, counts)
        self._nodes[node.key] = self._changed[node.key] = node
        return node

    def _delete(self, node: Node) -> None:
        del self._nodes[node.key]
        self._changed[node.key] = None


def root_key(its_id: bytes) -> bytes:
    return its_id + b"r"


def _decode(key: bytes, row: bytes, start: bytes, members: int) -> Node:
    height, starts, counts = cast(
        "tuple[int, tuple[bytes, ...], tuple[int, ...]]", unpack(unseal(_ELEMENTS, key, row))
    )
    return Node(key, height, [start, *starts], [*counts, members - sum(counts)])


def _shortest_after(before: bytes, place: bytes) -> bytes:
    """The shortest beginning of `place` that sorts after `before`."""
    size = 1
    while place[:size] <= before:
        size += 1
    return place[:size]
