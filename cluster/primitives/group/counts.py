"""The counts of a group during one command or timer: members, slots, and due entries.

In a key_shared group, a slot belongs to the consumer that has leased entries in it. Due entries of
the slot are reserved for that consumer; while the slot is free, any consumer may take them. Both
are counted, so that a read with nothing to find needs no scan.

Order after a failure: records of one *lane* are delivered in order. An exclusive group is one lane,
in a key_shared group each slot is one. While a lane has a paused entry, it is closed to everybody.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.group import rows as rows
from cluster.primitives.group.members import FREE_SLOT, Member, Slot, find_slot, write_slot
from cluster.primitives.group.rows import EXCLUSIVE, NO_SLOT
from cluster.state.checksum import corrupt
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.context import Context
    from cluster.primitives.group.opened import Opened

LOOKED_MAX = 1_000
"""Due rows reserved for other consumers that one read may scan past, up to level 4."""
LOOKED_LATER_MAX = 10_000
"""The same from level 5 on: a key whose records fail may have that many waiting."""
EVERYBODY: Final = 2**32
"""More than the number of calls that can be blocked."""


class GroupCounts:
    """Keeps the counts consistent. Call `write` last."""

    __slots__ = (
        "_comes_in_sight",
        "_consumer",
        "_free_due",
        "_member",
        "_others",
        "_slots",
        "context",
        "group",
        "opened",
        "prefix",
    )

    def __init__(self, context: Context, opened: Opened) -> None:
        self.context = context
        self.opened = opened
        self.group = opened.group
        self.prefix = opened.prefix
        self._consumer = b""
        self._member: Member | None = None
        """The first member that was read: most commands need no other, and no slot."""
        self._others: dict[bytes, Member] | None = None
        self._slots: dict[int, tuple[Slot, Slot]] | None = None
        """Slots read so far: as stored, and as changed."""
        self._free_due = 0
        """New due rows that belong to no slot."""
        self._comes_in_sight = False
        """True if a due row may have come within the range that a read scans (`LOOKED_MAX`)."""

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

    def slot(self, number: int) -> Slot:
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
            raise corrupt(Table.GROUP_MEMBERS, self.prefix, f"slot {number} is another's")
        self._set_slot(number, Slot(held.entries + 1, held.due, consumer, held.paused))

    def free_slot(self, number: int) -> None:
        """Counts one leased entry less in a slot."""
        if number == NO_SLOT:
            return
        held = self.slot(number)
        if not held.entries:
            raise corrupt(Table.GROUP_MEMBERS, self.prefix, f"slot {number} is held by nobody")
        consumer = held.consumer if held.entries > 1 else b""
        self._set_slot(number, Slot(held.entries - 1, held.due, consumer, held.paused))

    def _set_slot(self, number: int, held: Slot) -> None:
        """Changes a slot, and who may take its due rows."""
        assert self._slots is not None, "the slot was read"
        stored, before = self._slots[number]
        if before.due:
            self._count_due(before.due_for, -before.due)
        if held.due:
            self._count_due(held.due_for, held.due)
        self._slots[number] = (stored, held)

    # --- lanes ---

    def has_lane(self, slot: int) -> bool:
        """Whether entries with this slot must be delivered in order."""
        return slot != NO_SLOT or self.group.mode == EXCLUSIVE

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
            self._set_slot(slot, Slot(held.entries, held.due, held.consumer, held.paused + more))

    # --- what is due ---

    @property
    def looked_max(self) -> int:
        return LOOKED_MAX if self.context.level < 5 else LOOKED_LATER_MAX

    def add_due(self, key: bytes, slot: int) -> None:
        """Adds a row for an entry that is due for delivery."""
        rows.put_due(self.context.txn, key, slot)
        self._change_due(slot, 1)
        self._free_due += slot == NO_SLOT

    def remove_due(self, key: bytes, slot: int) -> None:
        """Removes the row of an entry that is no longer due."""
        rows.delete_due(self.context.txn, key)
        self._comes_in_sight |= self.group.due > self.looked_max
        self._change_due(slot, -1)

    def _change_due(self, slot: int, more: int) -> None:
        self.group.due += more
        if slot == NO_SLOT:
            self.group.free += more
            return
        held = self.slot(slot)
        self._set_slot(slot, Slot(held.entries, held.due + more, held.consumer, held.paused))

    # --- the end ---

    def write(self) -> None:
        """Writes changed rows, and wakes blocked reads that may take due entries."""
        context, free = self.context, self._free_due
        if self._slots is not None:
            for number, (before, held) in self._slots.items():
                if held is not before:
                    write_slot(context.txn, self.prefix, number, before, held)
                    free += self._wake_holder(before, held)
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

    def _wake_holder(self, before: Slot, held: Slot) -> int:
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


def own_topic(topic: bytes, consumer: bytes) -> bytes:
    """The topic of a single consumer in a key_shared group."""
    return topic + b"\x00" + consumer
