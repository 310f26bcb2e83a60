"""Checks the checksum of every row of a state."""

from collections.abc import Iterator

from cluster.primitives.kv import keyspace
from cluster.state.checksum import unseal
from cluster.state.store import ReadTransaction, Table


def checked_rows(
    txn: ReadTransaction, after: tuple[int, bytes] = (0, b"")
) -> Iterator[tuple[int, bytes]]:
    """Yields table and key of each row that is intact, from which a later call can go on. Raises
    `CorruptState`."""
    first, last_key = after
    for number in range(first, len(Table)):
        table = Table(number)
        if table == Table.KV:  # The checksum of a row of LONG covers its full key.
            for full, _ in keyspace.scan(txn, b"", last_key):
                yield number, full
        elif table != Table.LONG:
            for key, value in txn.scan(table, last_key + b"\x00"):
                unseal(table, key, value)
                yield number, key
        last_key = b""
