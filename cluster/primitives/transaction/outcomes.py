"""Outcomes of recent commits."""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, NamedTuple

from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.state.store import ReadTransaction, WriteTransaction

OUTCOME_MS = 600_000
"""How long the outcome of a commit is remembered, by the applied time."""
PURGE_OUTCOMES_MAX = 64
"""Outcomes that one log entry may delete, beside one for each commit in it."""

_KEY = Struct(">Q")
_ROW = Struct("<QQH")
_NEVER_MS = 2**64


class CommitOutcome(NamedTuple):
    """The outcome of a successful commit."""

    stamp_ms: int
    revision: int
    operations: int
    namespace: bytes = b""
    """Empty without operations, and below level `ACCESS`."""


def read_outcome(txn: ReadTransaction, txn_id: int) -> CommitOutcome | None:
    """The outcome of a committed transaction; None if unknown. Raises `CorruptState`."""
    key = _KEY.pack(txn_id)
    row = txn.get(Table.TXNS, key)
    if row is None:
        return None
    body = unseal(Table.TXNS, key, row)
    stamp_ms, revision, operations = _ROW.unpack_from(body)
    return CommitOutcome(stamp_ms, revision, operations, body[_ROW.size :])


class CommitOutcomeTable:
    """The TXNS table. Ids grow with time, so the oldest rows come first."""

    __slots__ = ("_oldest_ms",)

    def __init__(self) -> None:
        self._oldest_ms = _NEVER_MS  # time of the first row, or a lower bound

    def load(self, txn: ReadTransaction) -> None:
        """Reloads the oldest time from the store. Raises `CorruptState`."""
        self._oldest_ms = _NEVER_MS
        for key, row in txn.scan(Table.TXNS, b""):
            self._oldest_ms = _ROW.unpack_from(unseal(Table.TXNS, key, row))[0]
            break

    def keep(self, txn: WriteTransaction, txn_id: int, outcome: CommitOutcome) -> None:
        """Stores an outcome."""
        key = _KEY.pack(txn_id)
        txn.put(Table.TXNS, key, seal(key, _ROW.pack(*outcome[:3]) + outcome.namespace))
        self._oldest_ms = min(self._oldest_ms, outcome.stamp_ms)

    def purge(self, txn: WriteTransaction, stamp_ms: int, commands: int) -> None:
        """Deletes old outcomes, in a log entry with this number of commands."""
        if stamp_ms - OUTCOME_MS < self._oldest_ms:
            return
        old: list[bytes] = []
        self._oldest_ms = _NEVER_MS
        for key, row in txn.scan(Table.TXNS, b""):
            kept_ms = _ROW.unpack_from(unseal(Table.TXNS, key, row))[0]
            if kept_ms > stamp_ms - OUTCOME_MS or len(old) == PURGE_OUTCOMES_MAX + commands:
                self._oldest_ms = kept_ms
                break
            old.append(key)
        for key in old:
            txn.delete(Table.TXNS, key)
