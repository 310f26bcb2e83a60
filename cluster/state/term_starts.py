"""Keeps the first entries of the latest terms (`cluster/raft/history.py`) in the state, so that
they outlast compaction, and snapshots carry them. A ring of rows needs no read to be written."""

from contextlib import suppress
from typing import Final

from cluster.state.checksum import seal, unseal
from cluster.state.errors import CorruptState
from cluster.state.store import ReadTransaction, Table, WriteTransaction

TERM_PREFIX: Final = b"term\x00"


def write_term_start(txn: WriteTransaction, content: bytes) -> None:
    """The content begins with the lowest byte of the term, which is its place in the ring."""
    key = TERM_PREFIX + content[:1]
    txn.put(Table.META, key, seal(key, content))


def read_term_starts(txn: ReadTransaction) -> bytes:
    """Omits what is damaged, which keeps no replica from starting."""
    found: list[bytes] = []
    with suppress(CorruptState):
        for key, row in txn.scan(Table.META, TERM_PREFIX):
            if not key.startswith(TERM_PREFIX):
                break
            found.append(unseal(Table.META, key, row))
    return b"".join(found)


def delete_term_starts(txn: WriteTransaction) -> None:
    for place in range(256):
        txn.delete(Table.META, TERM_PREFIX + bytes([place]))
