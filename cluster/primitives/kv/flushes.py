"""Which keys belong to a numbered Redis database, and the mark that `FLUSHDB` leaves.

The mark is a revision: keys of the database that are not newer count as missing, like expired ones,
until they are deleted. Its row exists only for that long.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.state.checksum import seal, unseal
from cluster.state.store import Table
from flo.wire.messages.redis import DATABASES, TAG

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction, WriteTransaction

_PREFIXES: Final = frozenset([namespace + b"\x00" + TAG for namespace in DATABASES])
_ROW: Final = b"flush\x00"
_META: Final = Table.META


def database_of(full: bytes) -> bytes:
    """The prefix that a full key shares with all keys of its database; empty for other keys."""
    if len(full) < 10 or full[0] != 114 or full[4] != 115:  # Not "r...s": every key passes here.
        return b""
    prefix = full[:11] if full[6] else full[:10]
    return prefix if prefix in _PREFIXES else b""


def flushed_at(txn: ReadTransaction, database: bytes) -> int:
    """The mark of a database; -1 if it has none."""
    key = _ROW + database
    row = txn.get(_META, key)
    return -1 if row is None else int.from_bytes(unseal(_META, key, row)[:8], "little")


def first_mark(txn: ReadTransaction) -> tuple[bytes, int, bytes] | None:
    """A database with a mark, the mark, and the full key up to which the deletion has come."""
    for key, row in txn.scan(_META, _ROW):
        if not key.startswith(_ROW):
            break
        body = unseal(_META, key, row)
        return key[len(_ROW) :], int.from_bytes(body[:8], "little"), body[8:]
    return None


def put_mark(txn: WriteTransaction, database: bytes, revision: int, after: bytes) -> None:
    key = _ROW + database
    txn.put(_META, key, seal(key, revision.to_bytes(8, "little") + after))


def delete_mark(txn: WriteTransaction, database: bytes) -> None:
    txn.delete(_META, _ROW + database)
