"""Moves a key_shared group from shared slots to one slot for each key, from level 20 on.

The group's next reads and claims do it, each for a limited number of records, and deliver nothing
until it is done. The two kinds of slots have different numbers, so acknowledgements and timers work
on both meanwhile. Every entry keeps its state, its time and its consumer.

A worker runs the records of one lane in order, and knows those that it has by their shared slot. So
while a key stays leased, its deliveries keep that number (`KeyHashSlot.former`).
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING

from cluster.levels import KEY_ORDER
from cluster.primitives.group import due_index
from cluster.primitives.group import rows as rows
from cluster.primitives.group.rows import EVERYBODY, KEY_SHARED, KEY_SLOTS_FROM, LEASED, NO_SLOT
from cluster.primitives.stream.rows import FIRST_ID, Id, get_head

if TYPE_CHECKING:
    from cluster.primitives.group.rows import UnackedEntry
    from cluster.primitives.group.work import GroupUpdate

CONVERTED_MAX = 2_000
"""Entries that one command converts, and as many parked records."""


def convert(work: GroupUpdate) -> bool:
    """Begins or continues the conversion if the group needs it; true if none is in progress."""
    group = work.group
    if group.by_key:
        if not group.is_converting:
            return True
    elif group.mode != KEY_SHARED or work.context.level < KEY_ORDER:
        return True
    group.by_key = True
    end = _convert_from(work, group.given)
    group.is_converting = end is not None
    group.given_ms, group.given_sequence = FIRST_ID if end is None else end
    if group.is_converting or group.due:
        work.context.touch(work.topic, 1 if group.is_converting else EVERYBODY)
    return not group.is_converting


def _convert_from(work: GroupUpdate, start: Id) -> Id | None:
    """Returns the first record that is left, if any."""
    txn, most = work.context.txn, CONVERTED_MAX
    entries = list(islice(rows.scan_entries(txn, work.prefix, start), most + 1))
    due = list(islice(rows.scan_due(txn, work.prefix, start), most + 1))
    end = min([key for key, _ in entries[most:]] + [key for key, _ in due[most:]], default=b"")
    with_entry = {key for key, _ in entries}
    for key, slot in due:
        if end and key >= end:
            break
        of = rows.id_of_key(key)
        if slot == NO_SLOT:
            due_index.add(txn, key, slot, is_parked=False)
        elif slot < KEY_SLOTS_FROM and key not in with_entry:
            work.unpark(key, slot)
            if not work.is_gone(of):
                work.park(of, _key_slot(work, of))
    for key, entry in entries:
        if (not end or key < end) and entry.slot < KEY_SLOTS_FROM:
            _convert_entry(work, rows.id_of_key(key), entry)
    return rows.id_of_key(end) if end else None


def _convert_entry(work: GroupUpdate, of: Id, entry: UnackedEntry) -> None:
    work.drop(of, entry)
    if work.is_gone(of):
        return
    moved = entry.moved(entry.state, entry.due_ms)
    moved.slot = _key_slot(work, of)
    # An earlier record of the key may be paused, which does not end this one's lease.
    keeps_lease = work.slot(moved.slot).consumer in (b"", entry.consumer)
    work.restore(of, moved, keeps_lease=keeps_lease)
    if entry.state == LEASED and keeps_lease:
        # `restore` has made the slot a changed copy.
        work.slot(moved.slot).former = entry.slot


def _key_slot(work: GroupUpdate, of: Id) -> int:
    return work.slot_of(get_head(work.context.txn, work.stream.stream_id, of).key_hash)
