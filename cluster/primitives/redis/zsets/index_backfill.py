"""Gives the sorted sets of levels below 19 their index, a few rows in each log entry.

It goes through ELEMENTS by id rather than through the keys. So it reads no strings, a `RENAME`
cannot hide a set from it, a `COPY` lies ahead of it, and no key gets a new version.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.databases import ID_BYTES
from cluster.primitives.redis.zsets import index as zset_index
from cluster.primitives.redis.zsets.index import RankIndex, root_key
from cluster.state.checksum import seal, unseal
from cluster.state.garbage import is_garbage
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction, WriteTransaction

ROWS_PER_ENTRY: Final = 2048
_BYTES_PER_ROW: Final = 2048
_ROWS_PER_COLLECTION: Final = 8
"""So many bytes count as a further row, and looking at a collection as so many rows."""
_MARK: Final = b"ranks"


def begin(txn: WriteTransaction) -> bool:
    """Marks the partition, unless it has no collections; returns whether it did."""
    if _first_key(txn, b"") is None:
        return False
    txn.put(Table.META, _MARK, seal(_MARK, b""))
    return True


def is_marked(txn: ReadTransaction) -> bool:
    return txn.get(Table.META, _MARK) is not None


def sweep(txn: WriteTransaction) -> bool:
    """Continues at the mark; returns whether collections may be left."""
    mark = txn.get(Table.META, _MARK)
    assert mark is not None, "the indexing of sorted sets has not started"
    start, room = unseal(Table.META, _MARK, mark), ROWS_PER_ENTRY
    while room > 0:
        key = _first_key(txn, start)
        if key is None:
            txn.delete(Table.META, _MARK)
            return False
        start, is_done = key[:ID_BYTES], True
        # A hash or set begins in the same way, but has no score rows.
        if key.startswith(b"m", ID_BYTES) and not is_garbage(txn, Table.ELEMENTS, start):
            work, is_done = _extend(txn, start, room)
            room -= work
        if is_done:
            start = (int.from_bytes(start, "big") + 1).to_bytes(ID_BYTES, "big")
        room -= _ROWS_PER_COLLECTION
    txn.put(Table.META, _MARK, seal(_MARK, start))
    return True


def _extend(txn: WriteTransaction, its_id: bytes, room: int) -> tuple[int, bool]:
    """Indexes further members; returns the work, and whether they were the last."""
    root = txn.get(Table.ELEMENTS, root_key(its_id))
    index = RankIndex(txn, its_id, root, 0, None)
    proper = zset_index.UNINDEXED_MAX if root is None else zset_index.LEAF_MAX
    members = work = 0
    is_done = True
    for _, nbytes in index.rows(index.last_leaf()[0]):
        if members > proper and work >= room:
            is_done = False
            break
        members += 1
        work += 1 + nbytes // _BYTES_PER_ROW
    if members > proper:
        index.extend(members)
        index.save(txn)
    return work, is_done


def _first_key(txn: ReadTransaction, start: bytes) -> bytes | None:
    return next((key for key, _ in txn.scan(Table.ELEMENTS, start)), None)
