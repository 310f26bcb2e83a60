"""Changes that are committed to a state, but not yet merged into its tables.

A changed row copies its page, so scattered changes may need more space than the disk has. Stored as
compressed chunks (*parts*) in the metadata table, they need little, and each part is then merged by
a commit of its own.
"""

from __future__ import annotations

import zlib
from itertools import takewhile
from typing import TYPE_CHECKING, Final, TypeAlias, cast

from cluster.state.checksum import seal, unseal
from cluster.state.fields import ROW_KEY_AT
from cluster.state.overlay import Overlay
from cluster.state.packing import pack_large, unpack
from cluster.state.store import Table
from cluster.state.yield_points import sort_yielding

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from cluster.state.store import RawRowScanner, ReadTransaction, WriteTransaction
    from cluster.state.yield_points import YieldPoints

Change: TypeAlias = tuple[int, bytes, bytes | None]
"""table, key, and the value or None for a delete"""

_PREFIX: Final = b"pending/"
_PART_ROWS: Final = 256
_PART_BYTES: Final = 256 << 10
_ROW_BYTES_MAX: Final = 4096
_TABLES: Final = list(Table)


def saves_space(changes: Overlay) -> bool:
    """Whether `changes` would take less disk space as compressed chunks than written into their
    tables: they fill several chunks, and their rows are smaller than a page on average."""
    count = sum([len(changes.changed(table)) for table in _TABLES])
    return count > _PART_ROWS and changes.nbytes < count * _ROW_BYTES_MAX


def write_parts(txn: WriteTransaction, changes: Overlay, yield_points: YieldPoints) -> Overlay:
    """Saves `changes` as compressed chunks in the table META, to be merged into their own tables
    later. Returns an overlay through which reads see them."""
    pending = Overlay(txn)
    for number, part in enumerate(_split(changes, yield_points)):
        key = _PREFIX + number.to_bytes(4, "big")
        txn.put(Table.META, key, seal(key, zlib.compress(pack_large(part), 1)))
        _add(pending, key, part)
    return pending


def read_parts(txn: ReadTransaction) -> Overlay | None:
    """Loads the changes that were saved as compressed chunks, and are not merged into their tables
    yet, into an overlay for reads; None if there are none. The overlay stays valid while the merge
    proceeds."""
    pending = Overlay(txn)
    for key, row in _stored(txn):
        _add(pending, key, _decode(key, row))
    return pending if pending.nbytes else None


def has_parts(txn: ReadTransaction | RawRowScanner) -> bool:
    return any(_stored(txn))


def merge_part(txn: WriteTransaction) -> bool:
    """Takes the first compressed chunk of changes that a flush saved on a nearly full disk, writes
    its rows to their tables, and deletes the chunk. True if more chunks are left."""
    part_key, row = next(_stored(txn))
    for table, key, value in _decode(part_key, row):
        if value is None:
            txn.delete(_TABLES[table], key)
        else:
            txn.put(_TABLES[table], key, value)
    txn.delete(Table.META, part_key)
    return has_parts(txn)


def _stored(txn: ReadTransaction | RawRowScanner) -> Iterator[tuple[bytes, bytes]]:
    return takewhile(lambda row: row[ROW_KEY_AT].startswith(_PREFIX), txn.scan(Table.META, _PREFIX))


def _decode(key: bytes, row: bytes) -> Sequence[Change]:
    return cast("Sequence[Change]", unpack(zlib.decompress(unseal(Table.META, key, row))))


def _add(pending: Overlay, part_key: bytes, part: Sequence[Change]) -> None:
    pending.delete_known(Table.META, part_key)
    for table, key, value in part:
        pending.put(_TABLES[table], key, value or b"")  # So a delete reads nothing below.
        if value is None:
            pending.delete(_TABLES[table], key)


def _split(changes: Overlay, yield_points: YieldPoints) -> Iterator[list[Change]]:
    part: list[Change] = []
    nbytes = 0
    for change in _in_order(changes, yield_points):
        if len(part) == _PART_ROWS or nbytes >= _PART_BYTES:
            yield part
            part, nbytes = [], 0
        part.append(change)
        nbytes += len(change[2] or b"")
    yield part


def _in_order(changes: Overlay, yield_points: YieldPoints) -> Iterator[Change]:
    """Yields the changes in key order, so that merging a chunk of them copies few pages. Deletes
    come first: they free space, and the old rows of a long key would fail verification beside its
    new ones."""
    keys = [sort_yielding(changes.changed(table), yield_points) for table in _TABLES]
    for is_delete in (True, False):
        for number, table in enumerate(_TABLES):
            for key in keys[number]:
                yield_points.step()
                value = changes.get(table, key)
                if (value is None) == is_delete:
                    yield number, key, value
