"""Entries of first deliveries whose rows are not written yet.

Most records are acknowledged within milliseconds. So a read only keeps one decoded entry for all
its records, and the acknowledgement takes them from here. Their rows and timers are written if
somebody could miss them: see `Overlay.insert_later`. Redis commands neither add nor take any, as
their changes may be undone.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.group.rows import (
    ENTRY_TIMER,
    UnackedEntry,
    entry_key,
    has_timer,
    insert_entry,
)
from cluster.state.overlay import DeferredRowInserts, Overlay
from cluster.state.store import Table
from cluster.state.timers import insert_timer

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.stream.rows import Id
    from cluster.state.context import BaseStateMachineContext
    from cluster.state.store import WriteTransaction

FRESH_MAX: Final = 2048
"""Limit for a partition, as `unflushed_bytes` counts an entry only when it is written."""
_TABLES: Final[tuple[Table, ...]] = (Table.GROUP_PENDING, Table.TIMERS)


class UnackedEntryWriteBuffer(DeferredRowInserts):
    """Those of one partition. Records share their entries, so nobody may change one."""

    __slots__ = ("_by_group", "_count")

    def __init__(self) -> None:
        self._by_group: dict[bytes, dict[Id, UnackedEntry]] = {}
        """By the key prefix of the group, and the id of the record."""
        self._count = 0

    def load(self) -> None:
        """Forgets them: the store has all entries."""
        self._by_group = {}
        self._count = 0

    def add(
        self, context: BaseStateMachineContext, prefix: bytes, ids: list[Id], entry: UnackedEntry
    ) -> None:
        """Keeps the same entry for records that had none."""
        entries = self._by_group.get(prefix)
        if entries is None:
            entries = self._by_group[prefix] = {}
        for of in ids:
            entries[of] = entry
        context.timers.expect(entry.due_ms)
        txn, before = context.txn, self._count
        self._count += len(ids)
        if not isinstance(txn, Overlay) or self._count > FRESH_MAX:
            self.write(txn)
        elif not before:
            txn.insert_later(self, _TABLES)

    def get(self, prefix: bytes, of: Id) -> UnackedEntry | None:
        entries = self._by_group.get(prefix)
        return None if entries is None else entries.get(of)

    def replace(
        self, context: BaseStateMachineContext, prefix: bytes, of: Id, entry: UnackedEntry
    ) -> None:
        """Gives another entry to a record that has one here."""
        self._by_group[prefix][of] = entry
        context.timers.expect(entry.due_ms)

    def take(self, prefix: bytes, ids: Sequence[Id]) -> list[UnackedEntry | None]:
        """Removes entries without a trace, and returns them; None for one that is not here."""
        entries = self._by_group.get(prefix)
        if entries is None:
            return [None] * len(ids)
        before = len(entries)
        taken: list[UnackedEntry | None] = [entries.pop(of, None) for of in ids]
        self._count -= before - len(entries)
        if not entries:
            del self._by_group[prefix]
        return taken

    def write(self, txn: WriteTransaction) -> None:
        by_group = self._by_group
        self.load()
        for prefix, entries in by_group.items():
            for of, entry in entries.items():
                key = entry_key(prefix, of)
                insert_entry(txn, key, entry)
                if has_timer(entry):
                    insert_timer(txn, entry.due_ms, ENTRY_TIMER, key)
