"""Entries of first deliveries whose rows are not written yet.

Most records are acknowledged within milliseconds. So a read only keeps the decoded entry, and the
acknowledgement takes it from here. Its row and its timer are written if somebody could miss them:
see `Overlay.insert_later`. Redis commands neither add nor take any, as their changes may be undone.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.group.rows import ENTRY_TIMER, Entry, has_timer, insert_entry
from cluster.state.overlay import LateRows, Overlay
from cluster.state.store import Table
from cluster.state.timers import insert_timer

if TYPE_CHECKING:
    from cluster.state.context import BaseContext
    from cluster.state.store import WriteTransaction

FRESH_MAX: Final = 2048
"""Limit for a partition, as `unstored_bytes` counts an entry only when it is written."""
_TABLES: Final[tuple[Table, ...]] = (Table.GROUP_PENDING, Table.TIMERS)


class FreshEntries(LateRows):
    """Those of one partition, by key."""

    __slots__ = ("_entries",)

    def __init__(self) -> None:
        self._entries: dict[bytes, Entry] = {}

    def load(self) -> None:
        """Forgets them: the store has all entries."""
        self._entries = {}

    def add(self, context: BaseContext, key: bytes, entry: Entry) -> None:
        """Keeps the entry of a record that had none."""
        self._entries[key] = entry
        context.timers.expect(entry.due_ms)
        txn, count = context.txn, len(self._entries)
        if not isinstance(txn, Overlay) or count > FRESH_MAX:
            self.write(txn)
        elif count == 1:
            txn.insert_later(self, _TABLES)

    def take(self, key: bytes) -> Entry | None:
        """Removes an entry without a trace; None if it is not here."""
        entry = self._entries.get(key)
        if entry is not None:
            del self._entries[key]
        return entry

    def write(self, txn: WriteTransaction) -> None:
        entries = self._entries
        self.load()
        for key, entry in entries.items():
            insert_entry(txn, key, entry)
            if has_timer(entry):
                insert_timer(txn, entry.due_ms, ENTRY_TIMER, key)
