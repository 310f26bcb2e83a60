"""The index of what is due in a group that orders by key, so that a read never scans a blocked key.

    GROUP_MEMBERS   ids, NUL, slot, record -> whether it has an entry: the due rows of a slot
                    ids, NUL, NO_SLOT, consumer, NUL, record -> slot: an *open* slot, which has due
                    rows and is not paused, under its first due record and its holder, if any

A due record without a key is listed like an open slot without a holder.
"""

from __future__ import annotations

from struct import Struct
from typing import TYPE_CHECKING, Final

from cluster.primitives.group.members import slot_key
from cluster.primitives.group.rows import NO_SLOT, PREFIX_BYTES, delete_row
from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.store import Table

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.group.members import KeyHashSlot
    from cluster.primitives.stream.rows import Id
    from cluster.state.store import ReadTransaction, WriteTransaction

_TABLE: Final = Table.GROUP_MEMBERS
_ID: Final = Struct(">QQ")
_SLOT: Final = Struct("<I")
_PARKED: Final = b""
_HAS_ENTRY: Final = b"e"


def add(txn: WriteTransaction, due_key: bytes, slot: int, *, is_parked: bool) -> None:
    """Lists a row of GROUP_DUE."""
    prefix, record = due_key[:PREFIX_BYTES], due_key[PREFIX_BYTES:]
    if slot == NO_SLOT:
        key = _open_prefix(prefix, b"") + record
        txn.put(_TABLE, key, seal(key, _SLOT.pack(slot)))
    else:
        key = slot_key(prefix, slot) + record
        txn.insert(_TABLE, key, seal(key, _PARKED if is_parked else _HAS_ENTRY))


def remove(txn: WriteTransaction, due_key: bytes, slot: int) -> None:
    prefix, record = due_key[:PREFIX_BYTES], due_key[PREFIX_BYTES:]
    if slot == NO_SLOT:
        # It is not listed if the conversion of its group has not reached it.
        txn.delete(_TABLE, _open_prefix(prefix, b"") + record)
    else:
        delete_row(txn, _TABLE, slot_key(prefix, slot) + record)


def update_open(
    txn: WriteTransaction, prefix: bytes, slot: int, before: KeyHashSlot, held: KeyHashSlot
) -> None:
    """Finds the first due record of a slot that was stored as `before`, and moves its row among the
    open slots."""
    if not held.due:
        held.first = b""
    elif held.has_moved:
        held.first = _first_from(txn, slot_key(prefix, slot), held.first)
    held.has_moved = False
    old, new = _open_key(prefix, before), _open_key(prefix, held)
    if old != new:
        if old:
            delete_row(txn, _TABLE, old)
        if new:
            txn.insert(_TABLE, new, seal(new, _SLOT.pack(slot)))


def scan_open(txn: ReadTransaction, prefix: bytes, holder: bytes) -> Iterator[tuple[Id, int]]:
    """The open slots of a consumer, or with an empty name the free ones, each after its first due
    record and in that order."""
    head = _open_prefix(prefix, holder)
    for key, row in txn.scan(_TABLE, head):
        if not key.startswith(head):
            return
        slot: int = _SLOT.unpack(unseal(_TABLE, key, row))[0]
        of: Id = _ID.unpack_from(key, len(head))
        yield of, slot


def scan_slot(
    txn: ReadTransaction, prefix: bytes, slot: int, start: Id
) -> Iterator[tuple[Id, bool]]:
    """The due records of a slot from `start` on, and whether each is parked."""
    head = slot_key(prefix, slot)
    for key, row in txn.scan(_TABLE, head + _ID.pack(start[0], start[1])):
        if not key.startswith(head):
            return
        of: Id = _ID.unpack_from(key, len(head))
        yield of, unseal(_TABLE, key, row) == _PARKED


def _first_from(txn: ReadTransaction, head: bytes, start: bytes) -> bytes:
    for key, _ in txn.scan(_TABLE, head + start):
        if key.startswith(head):
            return key[len(head) :]
        break
    raise corrupt(_TABLE, head, "the due records of a consumer group's key are missing")


def _open_prefix(prefix: bytes, holder: bytes) -> bytes:
    return slot_key(prefix, NO_SLOT) + holder + b"\x00"


def _open_key(prefix: bytes, held: KeyHashSlot) -> bytes:
    """Empty unless the slot is open."""
    if not held.due or held.paused:
        return b""
    return _open_prefix(prefix, held.consumer) + held.first
