"""Progress of an import in each collection, queue or stream, until it is finished.

META has a row for each: `import` + source + id -> number of the next row, id of the group that the
last rows belonged to. An object without such a row was not created by this import, or the import is
finished: it is not changed.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, NamedTuple

from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction, WriteTransaction

FORGOTTEN_MAX = 1_000
"""Rows that one command deletes."""

_PREFIX = b"import"
_MARK = Struct("<QQ")
_KEY = Struct(">QQ")


class ImportProgress(NamedTuple):
    """The number of the next row to import, and the group whose rows may follow."""

    source: int
    number: int = 0
    group_id: int = 0


def find_mark(txn: ReadTransaction, object_id: int, source: int) -> ImportProgress | None:
    """The progress of an import; None when the object does not belong to it."""
    key = _PREFIX + _KEY.pack(source, object_id)
    row = txn.get(Table.META, key)
    return (
        None if row is None else ImportProgress(source, *_MARK.unpack(unseal(Table.META, key, row)))
    )


def put_mark(txn: WriteTransaction, object_id: int, mark: ImportProgress) -> None:
    key = _PREFIX + _KEY.pack(mark.source, object_id)
    txn.put(Table.META, key, seal(key, _MARK.pack(*mark[1:])))


def forget_marks(txn: WriteTransaction, source: int) -> bool:
    """Deletes the progress rows of a finished import; true if another command must continue."""
    prefix = _PREFIX + source.to_bytes(8, "big")
    found: list[bytes] = []
    for key, _ in txn.scan(Table.META, prefix):
        if not key.startswith(prefix) or len(found) == FORGOTTEN_MAX:
            break
        found.append(key)
    for key in found:
        txn.delete(Table.META, key)
    return len(found) == FORGOTTEN_MAX
