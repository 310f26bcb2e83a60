"""Index of expiry times, which deletes expired keys even if nobody reads them.

An EXPIRY row is `expires_at_ms (8 bytes, big endian) + digest of the full key -> full key`. Every
key with an expiry time has exactly one row, and there are no others.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Final

from cluster.levels import FASTER_EXPIRY, WATCHES
from cluster.primitives.kv import history, keyspace
from cluster.primitives.kv.databases import account
from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.state.store import ReadTransaction, WriteTransaction

KEYS_PER_ENTRY = 64
KEYS_PER_COMMAND = 2
"""Limits on expired keys that one log entry deletes: a base, and so many for each of its commands.
So the cost of an entry is limited, but keys are deleted faster than commands can add them."""
BASE_FACTOR: Final = 4
"""From level `FASTER_EXPIRY` on, the base is so much larger: a backlog takes fewer log syncs."""

_NEVER_MS = 2**64
_TIME_BYTES: Final = 8
_DIGEST_BYTES: Final = 16
_EXPIRY: Final = Table.EXPIRY


class ExpiryIndex:
    """The EXPIRY table, with a lower bound of its earliest time, so that most log entries need no
    scan."""

    __slots__ = ("_earliest_ms",)

    def __init__(self) -> None:
        self._earliest_ms = _NEVER_MS  # a lower bound: deleted rows do not raise it

    @property
    def earliest_ms(self) -> int:
        """No key expires before this time, unix milliseconds."""
        return self._earliest_ms

    def load(self, txn: ReadTransaction) -> None:
        """Reloads the earliest time from the store."""
        self._earliest_ms = _NEVER_MS
        for key, _ in txn.scan(Table.EXPIRY, b""):
            self._earliest_ms = _time_of(key)
            break

    def move(self, txn: WriteTransaction, full: bytes, *, old_ms: int, new_ms: int) -> None:
        """Changes a key's expiry time; 0 means none."""
        if old_ms == new_ms:
            return
        digest = blake2b(full, digest_size=_DIGEST_BYTES).digest()
        if old_ms:
            txn.delete(_EXPIRY, old_ms.to_bytes(_TIME_BYTES, "big") + digest)
        if new_ms:
            key = new_ms.to_bytes(_TIME_BYTES, "big") + digest
            txn.insert(_EXPIRY, key, seal(key, full))
            self._earliest_ms = min(self._earliest_ms, new_ms)

    def purge(self, context: Context, commands: int) -> None:
        """Deletes expired keys, the oldest expiry first, in a log entry with this number of
        commands.

        Raises `CorruptState` when a row and its key disagree.
        """
        if context.stamp_ms < self._earliest_ms:
            return
        txn = context.txn
        base = KEYS_PER_ENTRY * (BASE_FACTOR if context.level >= FASTER_EXPIRY else 1)
        most = base + KEYS_PER_COMMAND * commands
        for key, full in self._collect_due(txn, context.stamp_ms, most):
            record = keyspace.get(txn, full)
            if record is None or record.expires_at_ms != _time_of(key):
                raise corrupt(
                    Table.EXPIRY,
                    key,
                    f"the expiry index does not match the expiry time of key {full!r}",
                )
            account(context, full, record, None)
            keyspace.delete(txn, full)
            txn.delete(Table.EXPIRY, key)
            history.record_deletion(context, full, record, expired=True)
            if context.level >= WATCHES:
                # A change like a deletion, so that calls which watch keys learn of it.
                context.recent.add_gone(context.next_revision(), full)
                if context.listening:
                    context.touch(b"k" + full, 1)

    def _collect_due(
        self, txn: ReadTransaction, stamp_ms: int, most: int
    ) -> list[tuple[bytes, bytes]]:
        due: list[tuple[bytes, bytes]] = []
        self._earliest_ms = _NEVER_MS
        for key, row in txn.scan(Table.EXPIRY, b""):
            if len(due) == most or _time_of(key) > stamp_ms:
                self._earliest_ms = _time_of(key)
                break
            due.append((key, unseal(Table.EXPIRY, key, row)))
        return due


def _time_of(key: bytes) -> int:
    return int.from_bytes(key[:_TIME_BYTES], "big")
