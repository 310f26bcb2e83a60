"""A group during one command or timer: moves entries and keeps the counts consistent.

In a key_shared group, each key hash has a *slot*; up to level 19, many share one. A slot belongs to
the consumer that has leased entries in it. Due entries of the slot are reserved for that consumer;
while the slot is free, any consumer may take them. Both are counted, so that a read with nothing to
find needs no scan.

Order after a failure: records of one *lane* are delivered in order. An exclusive group is one lane,
in a key_shared group each slot is one. While a lane has a paused entry, it is closed to everybody.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import OUTCOMES
from cluster.primitives.group import dead_letters, due_index
from cluster.primitives.group import rows as rows
from cluster.primitives.group.cache import CachedGroup, find_opened, group_key
from cluster.primitives.group.members import FREE_SLOT, KeyHashSlot, Member, find_slot, write_slot
from cluster.primitives.group.retained_settings import take_kept
from cluster.primitives.group.rows import (
    DEAD,
    DELAYED,
    DUE,
    ENTRY_TIMER,
    EVERYBODY,
    EXCLUSIVE,
    FIRST_TOKEN,
    KEY_SHARED,
    KEY_SLOTS_FROM,
    LEASED,
    NO_SLOT,
    PAUSED,
    Group,
    UnackedEntry,
)
from cluster.primitives.objects import name_of_id, object_key
from cluster.primitives.pauses import pause_ms
from cluster.primitives.stream.commands import add_records, open_stream
from cluster.primitives.stream.keys import live_stream
from cluster.primitives.stream.rows import (
    STREAM_KIND,
    Id,
    RecordHeader,
    Stream,
    encode_headers,
    get_record,
    is_before,
    is_gone,
)
from cluster.state.checksum import corrupt
from cluster.state.store import Table
from cluster.state.timers import NEVER_MS
from flo.wire.limits import KEY_WITH_NAMESPACE_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.context import Context

LOOKED_MAX = 1_000
"""Due rows reserved for other consumers that one read may scan past, up to level 4."""
LOOKED_LATER_MAX = 10_000
"""The same from level 5 on: a key whose records fail may have that many waiting."""
PASSED_MAX = 1_000_000
"""Due rows at which a group that orders by key passes over no more records."""
DEAD_LETTERS_MAX: Final = 64
"""Dead letters that one command copies to their stream; timers handle the rest."""
TRIMMED_MAX = 256
"""Entries of trimmed records that one command deletes."""

_DEAD_LETTER_SUFFIX: Final = b".dlq"


class GroupUpdate:
    """A group that is being changed. Call `finish` last, even if nothing has changed."""

    __slots__ = (
        "_comes_in_sight",
        "_consumer",
        "_free_due",
        "_letters",
        "_member",
        "_others",
        "_slots",
        "context",
        "group",
        "is_kept",
        "is_new",
        "opened",
        "prefix",
        "stream",
    )

    def __init__(self, context: Context, opened: CachedGroup) -> None:
        self.context = context
        self.opened = opened
        self.group = opened.group
        self.prefix = opened.prefix
        self._consumer = b""
        self._member: Member | None = None
        """The first member that was read: most commands need no other, and no slot."""
        self._others: dict[bytes, Member] | None = None
        self._slots: dict[int, tuple[KeyHashSlot, KeyHashSlot]] | None = None
        """Slots read so far: as stored, and as changed."""
        self._free_due = 0
        """Due rows that any consumer may take now, and could not before."""
        self._comes_in_sight = False
        """True if a due row may have come within the range that a read scans or passes over."""
        self.stream = opened.stream
        self._letters = DEAD_LETTERS_MAX
        self.is_new = False
        """Whether this command has created the group."""
        self.is_kept = False
        """Whether it was created with the settings that it had in a deleted stream."""

    @property
    def topic(self) -> bytes:
        """The topic of this group's blocked reads."""
        return self.opened.topic

    @property
    def _can_copy(self) -> bool:
        """False if the name of the dead letter stream would be too long. Up to level 4 the group
        then has no dead letters; later it only remembers them."""
        letters_bytes = len(self.opened.stream_full) + len(_DEAD_LETTER_SUFFIX)
        return (
            letters_bytes - len(object_key(STREAM_KIND, b"", b"")) <= KEY_WITH_NAMESPACE_BYTES_MAX
        )

    # --- members ---

    def member(self, consumer: bytes) -> Member:
        member = self._member
        if member is None:
            member = self._member = self.opened.member(self.context.txn, consumer)
            self._consumer = consumer
        elif consumer != self._consumer:
            if self._others is None:
                self._others = {}
            member = self._others.get(consumer)
            if member is None:
                member = self._others[consumer] = self.opened.member(self.context.txn, consumer)
        return member

    def set_joined(self, consumer: bytes, *, joined: bool) -> None:
        if self.member(consumer).joined != joined:
            self._changing(consumer).joined = joined
            self.group.members += 1 if joined else -1

    def saw(self, consumer: bytes, at_ms: int | None = None) -> None:
        """Notes when the consumer was last active: now, or at `at_ms`."""
        self._changing(consumer).seen_ms = self.context.stamp_ms if at_ms is None else at_ms

    def count_entry(self, consumer: bytes, more: int) -> None:
        self._changing(consumer).entries += more

    def _count_due(self, consumer: bytes | None, more: int) -> None:
        if consumer is None:
            return
        if consumer:
            self._changing(consumer).due += more
        else:
            self.group.free += more

    def _changing(self, consumer: bytes) -> Member:
        member = self.member(consumer)
        member.is_changed = True
        return member

    # --- slots ---

    def slot(self, number: int) -> KeyHashSlot:
        if self._slots is None:
            self._slots = {}
        if number not in self._slots:
            stored = find_slot(self.context.txn, self.prefix, number) or FREE_SLOT
            self._slots[number] = (stored, stored)
        return self._slots[number][1]

    def may_have(self, number: int, consumer: bytes) -> bool:
        """Whether no other consumer has a leased record in this slot, and it is not closed."""
        return number == NO_SLOT or self.slot(number).due_for in (b"", consumer)

    def take_slot(self, number: int, consumer: bytes) -> None:
        """Counts one more leased entry in a slot that `may_have` allows."""
        if number == NO_SLOT:
            return
        held = self.slot(number)
        if held.consumer not in (b"", consumer):
            raise corrupt(
                Table.GROUP_MEMBERS,
                self.prefix,
                f"consumer group slot {number} belongs to another consumer",
            )
        self._set_slot(number, KeyHashSlot(held.entries + 1, held.due, consumer, held.paused))

    def free_slot(self, number: int) -> None:
        """Counts one leased entry less in a slot."""
        if number == NO_SLOT:
            return
        held = self.slot(number)
        if not held.entries:
            raise corrupt(
                Table.GROUP_MEMBERS, self.prefix, f"consumer group slot {number} has no owner"
            )
        consumer = held.consumer if held.entries > 1 else b""
        self._set_slot(number, KeyHashSlot(held.entries - 1, held.due, consumer, held.paused))

    def _set_slot(self, number: int, held: KeyHashSlot) -> None:
        """Changes a slot, and who may take its due rows."""
        assert self._slots is not None, "a consumer group slot must be read before it is changed"
        stored, before = self._slots[number]
        if before.due:
            self._count_due(before.due_for, -before.due)
        if held.due:
            self._count_due(held.due_for, held.due)
        held.first, held.has_moved, held.former = before.first, before.has_moved, before.former
        self._slots[number] = (stored, held)

    # --- lanes ---

    def has_lane(self, slot: int) -> bool:
        """Whether entries with this slot must be delivered in order."""
        return slot != NO_SLOT or self.group.mode == EXCLUSIVE

    def lane_of(self, slot: int) -> int:
        """The lane that a consumer is told for a leased entry."""
        if slot == NO_SLOT:
            return 0 if self.group.mode == EXCLUSIVE else NO_SLOT
        former = self.slot(slot).former
        return slot if former == NO_SLOT else former

    def is_closed(self, slot: int) -> bool:
        """Whether the lane of an entry is closed, as it has a paused one."""
        return bool(self.group.paused if slot == NO_SLOT else self.slot(slot).paused)

    def count_paused(self, slot: int, more: int) -> None:
        """Counts paused entries, of which one closes its lane."""
        if slot == NO_SLOT:
            self.group.paused += more
            self._comes_in_sight |= not self.group.paused
        else:
            held = self.slot(slot)
            self._set_slot(
                slot, KeyHashSlot(held.entries, held.due, held.consumer, held.paused + more)
            )

    # --- what is due ---

    @property
    def looked_max(self) -> int:
        return LOOKED_MAX if self.context.level < OUTCOMES else LOOKED_LATER_MAX

    @property
    def passed_max(self) -> int:
        return PASSED_MAX

    def add_due(self, key: bytes, slot: int, *, is_parked: bool = False) -> None:
        """Adds a row for a record that is due for delivery."""
        rows.put_due(self.context.txn, key, slot)
        self._change_due(slot, 1)
        self._free_due += slot == NO_SLOT
        if self.group.by_key and slot >= KEY_SLOTS_FROM:
            due_index.add(self.context.txn, key, slot, is_parked=is_parked)
            if slot != NO_SLOT:
                held, record = self.slot(slot), key[rows.PREFIX_BYTES :]
                if held.due == 1 or record < held.first:
                    held.first, held.has_moved = record, False

    def remove_due(self, key: bytes, slot: int) -> None:
        """Removes the row of an entry that is no longer due."""
        rows.delete_due(self.context.txn, key)
        group = self.group
        self._comes_in_sight |= (
            group.due == PASSED_MAX if group.by_key else group.due > self.looked_max
        )
        self._change_due(slot, -1)
        if group.by_key and slot >= KEY_SLOTS_FROM:
            due_index.remove(self.context.txn, key, slot)
            if slot != NO_SLOT:
                self.slot(slot).has_moved = True

    def _change_due(self, slot: int, more: int) -> None:
        self.group.due += more
        if slot == NO_SLOT:
            self.group.free += more
            return
        held = self.slot(slot)
        self._set_slot(slot, KeyHashSlot(held.entries, held.due + more, held.consumer, held.paused))

    # --- entries ---

    def find(self, of: Id) -> UnackedEntry | None:
        return rows.find_entry(self.context.txn, rows.entry_key(self.prefix, of))

    def is_gone(self, of: Id) -> bool:
        """Whether the record of an entry is trimmed or deleted."""
        return is_gone(self.context.txn, self.stream, of)

    def lease(
        self, head: RecordHeader, consumer: bytes, slot: int, before: UnackedEntry | None
    ) -> int:
        """Delivers a record: for the first time, or again if it has an entry. Returns the token of
        the delivery."""
        if before is None:
            self.lease_new([head.id], consumer, slot)
            return FIRST_TOKEN
        key, token = rows.entry_key(self.prefix, head.id), before.deliveries + 1
        entry = UnackedEntry(
            LEASED, 0, token, 0, slot=slot, consumer=consumer, excused=before.excused
        )
        self._free(key, before)
        self.count_entry(before.consumer, -1)
        self._begin(entry, self.timeout_ms)
        self._put(key, entry)
        self.count_entry(consumer, 1)
        return token

    def lease_new(self, ids: list[Id], consumer: bytes, slot: int) -> None:
        """Delivers records that have no entry: one, or any number with `NO_SLOT`."""
        context, group = self.context, self.group
        if group.letters:
            for of in ids:
                dead_letters.forget_any(context, group, of)
        entry = UnackedEntry(LEASED, 0, FIRST_TOKEN, 0, slot=slot, consumer=consumer, excused=0)
        self._begin(entry, self.timeout_ms)
        context.fresh_entries.add(context, self.prefix, ids, entry)
        group.pending += len(ids)
        self.count_entry(consumer, len(ids))

    @property
    def timeout_ms(self) -> int:
        """How long a lease lasts."""
        return self.group.ack_timeout_ms or NEVER_MS

    def restore(self, of: Id, entry: UnackedEntry, *, keeps_lease: bool = False) -> None:
        """Adds an entry that was imported or converted, or a dead letter again. Unless it
        `keeps_lease`, that ends if the slot is closed or another consumer holds it."""
        context, key = self.context, rows.entry_key(self.prefix, of)
        if entry.state == LEASED and not (keeps_lease or self.may_have(entry.slot, entry.consumer)):
            entry = entry.moved(DUE)
        self.group.pending += 1
        self.count_entry(entry.consumer, 1)
        if entry.state == LEASED:
            self.take_slot(entry.slot, entry.consumer)
        if entry.state == PAUSED:
            self.count_paused(entry.slot, 1)
        if rows.has_timer(entry):
            context.timers.insert(context.txn, entry.due_ms, ENTRY_TIMER, key)
        rows.insert_entry(context.txn, key, entry)
        if entry.state == DUE:
            self.add_due(key, entry.slot)

    def hold(self, of: Id, entry: UnackedEntry, state: int, ms: int) -> None:
        """Makes an entry leased, delayed or paused for `ms` from now."""
        key, held = rows.entry_key(self.prefix, of), entry.moved(state)
        self._free(key, entry)
        self._begin(held, ms)
        self._put(key, held)

    def hold_fresh(self, of: Id, ms: int) -> bool:
        """Like `hold` for a lease, without a look at its rows; false unless the entry is in
        `UnackedEntryWriteBuffer` and its record is still there."""
        context = self.context
        entry = context.fresh_entries.get(self.prefix, of)
        if entry is None or is_gone(context.txn, self.stream, of):
            return False
        held = entry.moved(LEASED, NEVER_MS if ms == NEVER_MS else context.stamp_ms + ms)
        held.delivered_ms = context.stamp_ms
        context.fresh_entries.replace(context, self.prefix, of, held)
        return True

    def drop_fresh(self, ids: Sequence[Id]) -> list[int]:
        """Like `drop` for the entries that are in `UnackedEntryWriteBuffer`, without a look at any
        row. Returns the places of the other ids."""
        others: list[int] = []
        last: UnackedEntry | None = None
        count = 0
        for place, entry in enumerate(self.context.fresh_entries.take(self.prefix, ids)):
            if entry is None:
                others.append(place)
            elif entry is last:
                count += 1  # Shared entries have no slot.
            else:
                if last is not None:
                    self._count_out(last, count)
                self.free_slot(entry.slot)
                last, count = entry, 1
        if last is not None:
            self._count_out(last, count)
        return others

    def drop(self, of: Id, entry: UnackedEntry) -> None:
        """Deletes the entry of a record that is done."""
        key = rows.entry_key(self.prefix, of)
        self._free(key, entry)
        rows.delete_entry(self.context.txn, key)
        self._count_out(entry, 1)

    def give_back(self, of: Id, entry: UnackedEntry, delay_ms: int = 0) -> None:
        """Returns the record for redelivery, or makes it a dead letter after its last allowed
        delivery."""
        if self.is_spent(entry):
            # If it has to wait for that, the maximum may be raised meanwhile.
            self.condemn(of, entry, DEAD if entry.state == DEAD else DELAYED)
            return
        if delay_ms:
            self.hold(of, entry, DELAYED, delay_ms)
            return
        key = rows.entry_key(self.prefix, of)
        self._free(key, entry)
        rows.put_entry(self.context.txn, key, entry.moved(DUE))
        self.add_due(key, entry.slot)

    def expire(self, of: Id, entry: UnackedEntry) -> None:
        """Like `give_back`, without a report of the consumer."""
        context = self.context
        if entry.state == LEASED and context.freeze.excuses(context.level, entry.delivered_ms):
            entry.excused = min(entry.excused + 1, entry.deliveries)
        self.give_back(of, entry)

    def pause(self, of: Id, entry: UnackedEntry, ms: int) -> None:
        """Returns the record after a failure. Meanwhile nothing else of its lane is delivered."""
        if not ms or self.is_spent(entry) or not self.has_lane(entry.slot):
            self.give_back(of, entry, ms)
            return
        self.hold(of, entry, PAUSED, ms)

    def pause_ms(self, of: Id, entry: UnackedEntry) -> int:
        """How long the record waits if its latest delivery has failed."""
        return pause_ms(self.group.retries, entry.counted, of[0] ^ of[1], entry.deliveries)

    def condemn(self, of: Id, entry: UnackedEntry, waiting: int = DEAD) -> None:
        """Makes a dead letter of the record: now, or with a later log entry if this one has copied
        enough. The record is `waiting` (a state) until then."""
        if self.may_dead_letter():
            self.dead_letter(of, entry)
        else:
            self.hold(of, entry, waiting, 0)

    def is_spent(self, entry: UnackedEntry) -> bool:
        """Whether a record has reached the group's maximum number of deliveries."""
        if entry.state == DEAD:
            return True
        has_letters = self._can_copy or self.context.level >= OUTCOMES
        return has_letters and 0 < self.group.max_deliver <= entry.counted

    def may_dead_letter(self) -> bool:
        """Whether this command and this log entry may copy one more dead letter."""
        return self._letters > 0 and self.context.letters_room > 0

    def dead_letter(self, of: Id, entry: UnackedEntry) -> None:
        """Makes a dead letter of the record: copies it to the dead letter stream, and remembers its
        entry."""
        self._letters -= 1
        self.drop(of, entry)
        if self.stream.deleted and self.is_gone(of):
            return
        if self._can_copy:
            self._copy(of, entry)
        if self.context.level >= OUTCOMES:
            dead_letters.add(self.context, self.group, of, entry)

    def _copy(self, of: Id, entry: UnackedEntry) -> None:
        """Appends the record to the dead letter stream, with headers that tell its origin."""
        full, context = self.opened.stream_full + _DEAD_LETTER_SUFFIX, self.context
        row = get_record(context.txn, self.stream.stream_id, of)
        context.letters_room -= len(row.headers) + len(row.payload)
        origin = (
            (b"flo-dlq-stream", _readable(self.opened.stream_name)),
            (b"flo-dlq-group", self.opened.name),
            (b"flo-dlq-id", b"%d-%d" % of),
            (b"flo-dlq-deliveries", b"%d" % entry.counted),
        )
        copies = live_stream(context, full) or open_stream(context, full)
        record = (row.headers + encode_headers(origin), row.payload)
        partition = row.partition if row.partition < copies.partition_count else 0
        add_records(context, full, copies, [record], partition=partition, key_hash=row.key_hash)

    def pass_trimmed(self) -> None:
        """Deletes entries of trimmed records, a limited number at a time."""
        group, txn, first = self.group, self.context.txn, self.stream.first
        if not is_before(group.swept, first):
            return
        trimmed: list[tuple[Id, UnackedEntry]] = []
        for key, entry in rows.scan_entries(txn, self.prefix, group.swept):
            of = rows.id_of_key(key)
            if of >= first or len(trimmed) == TRIMMED_MAX:
                break
            trimmed.append((of, entry))
        for of, entry in trimmed:
            self.drop(of, entry)
        if len(trimmed) == TRIMMED_MAX:
            self.context.touch(self.topic, 1)
            return
        # The remaining due rows have no entry: they are parked records.
        parked: list[tuple[bytes, int]] = []
        for key, slot in rows.scan_due(txn, self.prefix, group.swept):
            if rows.id_of_key(key) >= first or len(parked) == TRIMMED_MAX:
                break
            parked.append((key, slot))
        for key, slot in parked:
            self.unpark(key, slot)
        forgotten = dead_letters.forget_trimmed(self.context, group, first, TRIMMED_MAX)
        if max(len(parked), forgotten) < TRIMMED_MAX:
            group.swept_ms, group.swept_sequence = first
        else:
            self.context.touch(self.topic, 1)

    # --- records left for another consumer ---

    def park(self, of: Id, slot: int) -> None:
        """Parks a record that a read has passed over."""
        self.add_due(rows.entry_key(self.prefix, of), slot, is_parked=True)
        self.group.parked += 1

    def unpark(self, key: bytes, slot: int) -> None:
        """Removes a parked record."""
        self.remove_due(key, slot)
        self.group.parked -= 1

    def slot_of(self, key_hash: int) -> int:
        """The slot of a record's key; `NO_SLOT` unless the group is key_shared."""
        if self.group.mode != KEY_SHARED or not key_hash:
            return NO_SLOT
        if not self.group.by_key:
            return key_hash % self.group.slots
        return key_hash if KEY_SLOTS_FROM <= key_hash < NO_SLOT else key_hash ^ KEY_SLOTS_FROM

    def write_slots(self) -> None:
        """Writes the changed slots and their index, and wakes their consumers."""
        if self._slots is None:
            return
        txn = self.context.txn
        for number, (before, held) in self._slots.items():
            if held is not before:
                if number >= KEY_SLOTS_FROM and (before.due or held.due):
                    due_index.update_open(txn, self.prefix, number, before, held)
                write_slot(txn, self.prefix, number, before, held)
                self._free_due += self._wake_holder(before, held)
        self._slots = None

    def finish(self) -> None:
        """Writes changed rows, and wakes blocked reads."""
        self._write_counts()
        self.context.groups.changed(self.opened.full, self.group)

    def _count_out(self, entry: UnackedEntry, count: int) -> None:
        self.group.pending -= count
        self.count_entry(entry.consumer, -count)

    def _put(self, key: bytes, entry: UnackedEntry) -> None:
        """Writes an entry and its timer, after `_free`."""
        context = self.context
        if rows.has_timer(entry):
            context.timers.insert(context.txn, entry.due_ms, ENTRY_TIMER, key)
        rows.put_entry(context.txn, key, entry)

    def _begin(self, entry: UnackedEntry, ms: int) -> None:
        """Sets the times of an entry that stays in its state for `ms`, and updates its slot."""
        context = self.context
        entry.due_ms = NEVER_MS if ms == NEVER_MS else context.stamp_ms + ms
        if entry.state == LEASED:
            entry.delivered_ms = context.stamp_ms
            self.take_slot(entry.slot, entry.consumer)
        elif entry.state == PAUSED:
            self.count_paused(entry.slot, 1)

    def _free(self, key: bytes, entry: UnackedEntry) -> None:
        """Removes an entry's timer and its due row, and its lease from the slot; the caller writes
        or deletes the entry's own row."""
        context = self.context
        if entry.state == DUE:
            self.remove_due(key, entry.slot)
        elif rows.has_timer(entry):
            context.timers.remove(context.txn, entry.due_ms, ENTRY_TIMER, key)
        if entry.state == LEASED:
            self.free_slot(entry.slot)
        elif entry.state == PAUSED:
            self.count_paused(entry.slot, -1)

    def _write_counts(self) -> None:
        """Writes changed rows, and wakes blocked reads that may take due entries."""
        self.write_slots()
        context, free = self.context, self._free_due
        if self._member is not None and self._member.is_changed:
            self._member.write(context.txn)
        if self._others is not None:
            for member in self._others.values():
                if member.is_changed:
                    member.write(context.txn)
        if self._comes_in_sight:
            free = EVERYBODY
        if free and not self.group.paused:
            context.touch(self.opened.topic, free)

    def _wake_holder(self, before: KeyHashSlot, held: KeyHashSlot) -> int:
        """Wakes the consumer of a slot if it may take more due rows now. If the slot is free,
        returns their number."""
        if not held.due or held.paused:
            return 0
        if held.due <= before.due and held.due_for == before.due_for:
            return 0
        if not held.consumer:
            return held.due
        self.context.touch(own_topic(self.opened.topic, held.consumer), 1)
        return 0


def find_group(
    context: Context, namespace: bytes, stream: bytes, name: bytes
) -> GroupUpdate | None:
    """Opens a group for changes; None when the group or its stream does not exist. A group of a
    stream that was made again is there, with its settings."""
    full = object_key(STREAM_KIND, namespace, stream)
    found = live_stream(context, full)
    if found is None:
        return None
    work = _find(context, full, found, name)
    if work is not None:
        return work
    kept = take_kept(context, full, name)
    return None if kept is None else _create(context, full, found, name, kept)


def open_group(context: Context, namespace: bytes, stream: bytes, name: bytes) -> GroupUpdate:
    """Opens a group for changes; creates it and its stream if needed."""
    full = object_key(STREAM_KIND, namespace, stream)
    found = live_stream(context, full) or open_stream(context, full)
    work = _find(context, full, found, name)
    if work is not None:
        return work
    return _create(context, full, found, name, take_kept(context, full, name))


def _create(
    context: Context, full: bytes, stream: Stream, name: bytes, kept: Group | None
) -> GroupUpdate:
    group = kept or Group(0, 0)
    group.group_id, group.stream_id = context.new_id(), stream.stream_id
    context.groups.create(context.txn, group_key(stream, name), group)
    work = GroupUpdate(context, CachedGroup(full, stream, name, group))
    work.is_new, work.is_kept = True, kept is not None
    rows.put_group_name(context.txn, work.prefix, name)
    stream.groups += 1
    context.streams.changed(full, stream)
    return work


def group_of_prefix(context: Context, prefix: bytes) -> GroupUpdate | None:
    """The group with this key prefix, for timers; None when it or its stream was deleted."""
    stream_id, _ = rows.split_prefix(prefix)
    full = name_of_id(context.txn, stream_id)
    name = None if full is None else rows.find_group_name(context.txn, prefix)
    if full is None or name is None:
        return None
    stream = context.streams.get(context.txn, full)
    work = None if stream is None else _find(context, full, stream, name)
    if work is None:
        raise corrupt(Table.GROUP_MEMBERS, prefix, f"the group {name!r} is missing")
    return work


def entry_due(context: Context, what: bytes) -> None:
    """Handles the end of a lease or delay."""
    work = group_of_prefix(context, what[: rows.PREFIX_BYTES])
    if work is None:
        return  # The group was deleted; the entry will follow.
    entry = rows.find_entry(context.txn, what)
    if entry is None:
        raise corrupt(Table.GROUP_PENDING, what, "a timer refers to a missing pending entry")
    of = rows.id_of_key(what)
    entry.due_ms = NEVER_MS  # This timer has run.
    if work.is_gone(of):
        work.drop(of, entry)
    else:
        work.expire(of, entry)
    work.finish()


def _find(context: Context, full: bytes, stream: Stream, name: bytes) -> GroupUpdate | None:
    opened = find_opened(context, full, stream, name)
    return None if opened is None else GroupUpdate(context, opened)


def _readable(name: bytes) -> bytes:
    """Headers are UTF-8, but names may be any bytes."""
    return name.decode("utf-8", "backslashreplace").encode()


def own_topic(topic: bytes, consumer: bytes) -> bytes:
    """The topic of a single consumer in a key_shared group."""
    return topic + b"\x00" + consumer
