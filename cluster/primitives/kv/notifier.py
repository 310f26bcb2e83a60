"""Keyspace notifications: the setting, which is a row of each partition, and the events of log
entries, which are no part of the state. `redis/event_rules.py` has the events of commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.gate.refusals import RESERVED_PREFIXES
from cluster.primitives.kv import keyspace
from cluster.primitives.kv.flushes import database_of
from cluster.state.checksum import seal, unseal
from cluster.state.packing import pack
from cluster.state.store import Table
from cluster.state.timers import NEVER_MS
from flo.wire.messages.redis import DATABASES

if TYPE_CHECKING:
    from cluster.primitives.kv.keyspace import Record
    from cluster.state.store import ReadTransaction, WriteTransaction

LETTERS: Final = b"g$lshzxetdnKEm"
"""The flags of `notify-keyspace-events` in Redis' order. Each has the bit of its place."""
GENERIC: Final = 1
STRINGS: Final = 1 << 1
LISTS: Final = 1 << 2
SETS: Final = 1 << 3
HASHES: Final = 1 << 4
ZSETS: Final = 1 << 5
EXPIRED: Final = 1 << 6
STREAMS: Final = 1 << 8
ALL: Final = (1 << 10) - 1
NEW: Final = 1 << 10
KEYSPACE: Final = 1 << 11
KEYEVENT: Final = 1 << 12

ENTRY_BYTES_MAX = 64 << 20
"""Of the events of one log entry in memory; further ones are dropped."""
_EVENT_BYTES: Final = 96
_BATCH_BYTES: Final = 32 << 10
_EXPIRED: Final = b"expired"
_ROW: Final = b"notify"

Batch: TypeAlias = tuple[bytes, int, int, bytes]
"""Namespace, flags, number of events, and their packed list: name, key, name, key ..."""
_Event: TypeAlias = tuple[bytes, bytes, bytes]
"""The prefix of the full key, the name, the key."""


def read_setting(txn: ReadTransaction) -> tuple[int, int]:
    """Its version, and the flags."""
    row = txn.get(Table.META, _ROW)
    body = b"" if row is None else unseal(Table.META, _ROW, row)
    return int.from_bytes(body[:8], "little"), int.from_bytes(body[8:], "little")


def write_setting(txn: WriteTransaction, version: int, flags: int) -> None:
    body = version.to_bytes(8, "little") + flags.to_bytes(4, "little")
    txn.put(Table.META, _ROW, seal(_ROW, body))


class KeyspaceEvents:
    """Those of one log entry, in order."""

    __slots__ = ("_expired", "_nbytes", "_stamp_ms", "changed", "flags", "items", "lost", "served")

    def __init__(self, flags: int, served: frozenset[bytes], stamp_ms: int) -> None:
        self.flags = flags
        self.served = served
        self.items: list[_Event] = []
        self.lost = 0
        self.changed: dict[bytes, tuple[bool, bool]] | None = None
        """During a Redis command, by full key: whether it existed before, and whether it does now.
        A collection whose head is held (`Database.put_head`) is left out."""
        self._stamp_ms = stamp_ms
        self._expired: set[bytes] = set()
        self._nbytes = 0

    def add(self, kind: int, prefix: bytes, name: bytes, key: bytes) -> None:
        if not self.flags & kind:
            return
        if self._nbytes >= ENTRY_BYTES_MAX:
            self.lost += 1
        else:
            self._nbytes += _EVENT_BYTES + len(key)
            self.items.append((prefix, name, key))

    def note_change(self, full: bytes, old: Record | None, new: Record | None) -> None:
        """Any client or the cleanup replaces the stored record `old`."""
        existed = old is not None and not old.flushed and not self.note_if_expired(full, old)
        changed = self.changed
        if changed is not None:
            first = changed.get(full)
            changed[full] = (existed if first is None else first[0], new is not None)

    def note_if_expired(self, full: bytes, stored: Record) -> bool:
        if not self._has_expired(stored):
            return False
        namespace = full[: full.index(0)]
        prefix = database_of(full) if namespace in DATABASES else namespace + b"\x00"
        if prefix and namespace in self.served and full not in self._expired:
            key = full[len(prefix) :]
            if namespace in DATABASES or not key.startswith(RESERVED_PREFIXES):
                self._expired.add(full)
                self.add(EXPIRED, prefix, _EXPIRED, key)
        return True

    def mark(self) -> int:
        return len(self.items)

    def undo(self, mark: int) -> None:
        """Drops the events since `mark` was returned."""
        for prefix, name, key in self.items[mark:]:
            self._nbytes -= _EVENT_BYTES + len(key)
            if name == _EXPIRED:
                self._expired.discard(prefix + key)
        del self.items[mark:]

    def batches(self, txn: ReadTransaction) -> list[Batch]:
        """For the end of the entry. An expired key whose row is still there gets its event in the
        entry that removes the row, so that it gets only one, whoever leads by then."""
        batches: list[Batch] = []
        words: list[bytes] = []
        last, nbytes = b"", 0
        for prefix, name, key in self.items:
            if name == _EXPIRED and self._has_expired(keyspace.get(txn, prefix + key)):
                continue
            if words and (prefix != last or nbytes >= _BATCH_BYTES):
                batches.append(self._batch(last, words))
                words, nbytes = [], 0
            last = prefix
            words.append(name)
            words.append(key)
            nbytes += len(name) + len(key)
        if words:
            batches.append(self._batch(last, words))
        return batches

    def _batch(self, prefix: bytes, words: list[bytes]) -> Batch:
        return prefix[: prefix.index(0)], self.flags, len(words) // 2, pack(words)

    def _has_expired(self, stored: Record | None) -> bool:
        if stored is None or stored.flushed:
            return False
        return 0 < stored.expires_at_ms <= self._stamp_ms


class KeyspaceEventCollector:
    """Collects the events of the entries that this replica has made as the leader. Every entry has
    one such replica, and a replay none."""

    __slots__ = ("_led_terms", "batches", "entry_term", "flags", "is_stale", "lost", "served")

    def __init__(self) -> None:
        self.flags = 0
        """Those of the setting; 0 if they let nothing be sent."""
        self.is_stale = False
        """The current entry may have changed the setting."""
        self._led_terms: list[int] = []
        self.entry_term = 0
        """That of the entry being applied."""
        self.served: frozenset[bytes] = frozenset(DATABASES)
        """The namespaces that have a number at this node."""
        self.batches: list[Batch] = []
        self.lost = 0
        """Both since the partition last took them."""

    def load(self, txn: ReadTransaction) -> None:
        flags = read_setting(txn)[1]
        self.flags = flags if flags & (KEYSPACE | KEYEVENT) and flags & (ALL | NEW) else 0
        self.is_stale = False

    def lead(self, term: int) -> None:
        """Call this before the first proposal of a term. Entries of the terms that this replica
        has led before may still be committed."""
        self._led_terms = [each for each in self._led_terms if each >= self.entry_term]
        self._led_terms.append(term)

    def begin_entry(self, stamp_ms: int) -> KeyspaceEvents | None:
        is_own = self.entry_term in self._led_terms
        return KeyspaceEvents(self.flags, self.served, stamp_ms) if is_own else None

    def end_entry(self, txn: ReadTransaction, events: KeyspaceEvents) -> None:
        self.batches += events.batches(txn)
        self.lost += events.lost

    def due_ms(self, earliest_expiry_ms: int) -> int:
        """When an entry must carry the time for the sake of an event."""
        return earliest_expiry_ms if self.flags & EXPIRED else NEVER_MS
