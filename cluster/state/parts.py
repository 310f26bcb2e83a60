"""Stores and reassembles the parts of a payload that is too long for one log entry; see
`cluster/partition/staging.py`.

The parts are kept as ordinary rows of the state until the last one is applied, so that checkpoints,
snapshots and backups need not know of them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.state.store import WriteTransaction

_ROW: Final = b"staged"
_NUMBER_BYTES: Final = 4


def numbered(number: int, data: bytes) -> bytes:
    """Prefixes `data` with a number, for a payload that is split across log entries: the chunk's
    index in a PART entry, or the count of chunks in the final JOIN entry."""
    return number.to_bytes(_NUMBER_BYTES, "big") + data


def stage_part(txn: WriteTransaction, content: bytes) -> None:
    """Stores the chunk of a large payload that a PART entry carries. Chunk 0 first discards the
    chunks of an abandoned payload."""
    key = _ROW + content[:_NUMBER_BYTES]
    if key == _key(0):
        drop_parts(txn)
    txn.insert(Table.META, key, seal(key, content[_NUMBER_BYTES:]))


def joined_bytes(txn: WriteTransaction, content: bytes) -> int:
    """Estimates the size of a payload that was split across log entries, before its chunks are
    reassembled."""
    return int.from_bytes(content[:_NUMBER_BYTES], "big") * len(txn.get(Table.META, _key(0)) or b"")


def join_parts(txn: WriteTransaction, content: bytes) -> bytes:
    """Reassembles a payload that was split across log entries: the bytes of the final JOIN entry,
    then the stored chunks, which are deleted. Raises `CorruptState`."""
    pieces = [content[_NUMBER_BYTES:]]
    for number in range(int.from_bytes(content[:_NUMBER_BYTES], "big")):
        key = _key(number)
        row = txn.get(Table.META, key)
        if row is None:
            raise corrupt(Table.META, key, "a part of a log entry is missing")
        pieces.append(unseal(Table.META, key, row))
        txn.delete(Table.META, key)
    return b"".join(pieces)


def drop_parts(txn: WriteTransaction) -> None:
    number = 0
    while txn.delete(Table.META, _key(number)):
        number += 1


def _key(number: int) -> bytes:
    return _ROW + number.to_bytes(_NUMBER_BYTES, "big")
