"""The rows of a group's consumers and slots; `rows.py` has their layout."""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from cluster.primitives.group.rows import KEY_SLOTS_FROM, NO_SLOT, PREFIX_BYTES, delete_row
from cluster.state.checksum import seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.state.store import ReadTransaction, WriteTransaction

GONE_MS: Final = 600_000
"""A consumer that has nothing pending leaves the group after this time; longer than a read can
block."""

_MEMBER: Final = Struct("<BQQQ")
_pack_member: Final = _MEMBER.pack
_SLOT: Final = Struct("<QQ")
_PAUSED: Final = Struct("<Q")
_OF_KEY: Final = Struct("<I16s")
_pack_slot_key: Final = Struct(">BI").pack
_MORE_IN_SLOT: Final = 1 << 63
"""Set in the number of entries of a slot if further fields follow."""


class Member:
    """A consumer: whether it is a member, and its entries, which stay when it leaves."""

    __slots__ = ("due", "entries", "is_changed", "joined", "key", "row", "seen_ms")

    def __init__(self, key: bytes, row: bytes | None) -> None:
        self.key = key
        self.row = row
        """As it is stored; None for a consumer that the group does not know."""
        self.is_changed = False
        """Whether the fields may differ from `row`."""
        self.joined = False
        self.entries = 0
        self.due = 0
        """Rows of GROUP_DUE in slots that this consumer holds."""
        self.seen_ms = 0
        """When it last joined, read or claimed. In groups that are not exclusive, it may be a
        minute behind, and it is 0 for members that joined below level 5 and did nothing since."""
        if row is not None:
            body = unseal(Table.GROUP_MEMBERS, key, row)
            joined, self.entries, self.due, self.seen_ms = _MEMBER.unpack(body)
            self.joined = bool(joined)

    def is_gone(self, now_ms: int) -> bool:
        """Whether a member was idle for so long that it is one no more."""
        is_idle = self.joined and not self.entries and self.seen_ms > 0
        return is_idle and self.seen_ms + GONE_MS <= now_ms

    def write(self, txn: WriteTransaction) -> None:
        """Stores the changes. A consumer that has left and has no entries is forgotten."""
        if self.joined or self.entries:
            row = seal(self.key, _pack_member(self.joined, self.entries, self.due, self.seen_ms))
            txn.put(Table.GROUP_MEMBERS, self.key, row)
            self.row = row
        else:
            if self.row is not None:
                delete_row(txn, Table.GROUP_MEMBERS, self.key)
            self.row = None
            self.due = self.seen_ms = 0
        self.is_changed = False


def find_member(txn: ReadTransaction, prefix: bytes, consumer: bytes) -> Member | None:
    key = prefix + consumer
    row = txn.get(Table.GROUP_MEMBERS, key)
    return None if row is None else Member(key, row)


def scan_members(
    txn: ReadTransaction, prefix: bytes, after: bytes = b""
) -> Iterator[tuple[bytes, Member]]:
    """Consumers in order of name, including former members that still have entries."""
    # Names contain no NUL, so they sort after the group's name and the slots.
    start = after + b"\x00" if after else b"\x01"
    for key, row in txn.scan(Table.GROUP_MEMBERS, prefix + start):
        if not key.startswith(prefix):
            return
        yield key[PREFIX_BYTES:], Member(key, row)


class KeyHashSlot:
    """Entries whose keys hash to the same slot."""

    __slots__ = ("consumer", "due", "entries", "first", "former", "has_moved", "paused")

    def __init__(self, entries: int, due: int, consumer: bytes, paused: int) -> None:
        self.entries = entries
        """Leased entries, all of one consumer, which also gets further records of the slot."""
        self.due = due
        """Rows of GROUP_DUE."""
        self.consumer = consumer
        """Empty while nothing is leased: any consumer may take the slot."""
        self.paused = paused
        """Paused entries: while there are any, nobody gets records of the slot."""
        self.first = b""
        """Of a single key's slot: the packed id of its first due record."""
        self.has_moved = False
        """The record `first` may be due no more. Until the slot is written, it is a lower bound."""
        self.former = NO_SLOT
        """The shared slot in which the holder got records of this key; see `conversion.py`."""

    @property
    def due_for(self) -> bytes | None:
        """The consumer that may take the due rows; empty for any, None for nobody."""
        return None if self.paused else self.consumer

    @property
    def is_used(self) -> bool:
        """Whether it has a row."""
        return self.entries > 0 or self.due > 0 or self.paused > 0


FREE_SLOT: Final = KeyHashSlot(0, 0, b"", 0)


def slot_key(prefix: bytes, slot: int) -> bytes:
    return prefix + _pack_slot_key(0, slot)


def find_slot(txn: ReadTransaction, prefix: bytes, slot: int) -> KeyHashSlot | None:
    key = slot_key(prefix, slot)
    row = txn.get(Table.GROUP_MEMBERS, key)
    if row is None:
        return None
    body = unseal(Table.GROUP_MEMBERS, key, row)
    entries, due = _SLOT.unpack_from(body)
    end, paused = _SLOT.size, 0
    if entries & _MORE_IN_SLOT:
        entries ^= _MORE_IN_SLOT
        (paused,) = _PAUSED.unpack_from(body, end)
        end += _PAUSED.size
    if slot < KEY_SLOTS_FROM:
        return KeyHashSlot(entries, due, body[end:], paused)
    held = KeyHashSlot(entries, due, body[end + _OF_KEY.size :], paused)
    held.former, held.first = _OF_KEY.unpack_from(body, end)
    return held


def write_slot(
    txn: WriteTransaction, prefix: bytes, slot: int, before: KeyHashSlot, held: KeyHashSlot
) -> None:
    """Stores a slot that was `before`."""
    key = slot_key(prefix, slot)
    if not held.is_used:
        if before.is_used:
            delete_row(txn, Table.GROUP_MEMBERS, key)
        return
    entries, rest = held.entries, held.consumer
    if slot >= KEY_SLOTS_FROM:
        rest = _OF_KEY.pack(held.former if entries else NO_SLOT, held.first) + rest
    if held.paused:
        entries |= _MORE_IN_SLOT
        rest = _PAUSED.pack(held.paused) + rest
    row = seal(key, _SLOT.pack(entries, held.due) + rest)
    if before.is_used:
        txn.put(Table.GROUP_MEMBERS, key, row)
    else:
        txn.insert(Table.GROUP_MEMBERS, key, row)
