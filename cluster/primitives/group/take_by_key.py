"""The read of a key_shared group from level 20 on, in which a key holds up only itself.

A read first takes records of keys that nobody holds: due ones, oldest first, then new ones. If room
is left, it adds more of the keys that the consumer holds already. New records that it passes over
are parked. `due_index.py` leads it to the keys that it may have, so it reads no row of the others.

A read for *free keys* is that of a worker which has enough records waiting behind others. It takes
only the first record of each key that nobody holds.
"""

from __future__ import annotations

from heapq import heappop, heappush
from typing import TYPE_CHECKING, Final

from cluster.primitives.group import due_index
from cluster.primitives.group.rows import NO_SLOT
from cluster.primitives.group.take import GONE_MAX, PARKED_MAX, DeliverySelection, SelectedRecord
from cluster.primitives.stream.rows import Id, RecordHeader, is_before

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.group.work import GroupUpdate

_OWN_PASSED_PER_RECORD: Final = 8
"""A read that could deliver more of the consumer's own keys searches so far for other keys, for
each record that it asks for."""


class KeySelection(DeliverySelection):
    """The records that one read delivers; `deliver` makes all changes."""

    __slots__ = ("_begun", "_own")

    def __init__(self, work: GroupUpdate, consumer: bytes, limit: int, max_bytes: int) -> None:
        super().__init__(work, consumer, limit, max_bytes)
        self._own: list[SelectedRecord] = []
        """New records of the consumer's own keys that were passed over."""
        self._begun: set[int] | None = None
        """In a read for free keys: the slots of which it has a record."""

    def choose(self, *, free_keys: bool) -> None:
        if free_keys:
            self._begun = set()
        if self._choose_due(b""):
            has_room = self._choose_new(passes_own=True)
            if has_room and not free_keys and self._choose_due(self.consumer):
                self._choose_own()
        for each in self._own:
            self._parked.append((each.head.id, each.slot))
        self.taken.sort(key=_id_of)

    def _choose_due(self, holder: bytes) -> bool:
        """Selects the due records of a holder's slots by id; true if that were all, and room is
        left."""
        work = self._work
        if not (work.member(holder).due if holder else work.group.free):
            return True
        slots = due_index.scan_open(work.context.txn, work.prefix, holder)
        opening = next(slots, None)
        heap: list[tuple[Id, int, bool]] = []
        rests: dict[int, Iterator[tuple[Id, bool]]] = {}
        trimmed = 0
        while len(self.taken) < self._limit:
            if opening is not None and (not heap or is_before(opening[0], heap[0][0])):
                of, slot = opening
                opening = next(slots, None)
                if is_before(of, work.stream.first):
                    # `pass_trimmed` deletes such rows, and wakes another read until it is done.
                    trimmed += 1
                    if trimmed > GONE_MAX:
                        return False
                    if slot == NO_SLOT:
                        continue
                    of = work.stream.first
                if slot == NO_SLOT:
                    heappush(heap, (of, slot, False))
                    continue
                rests[slot] = due_index.scan_slot(work.context.txn, work.prefix, slot, of)
            elif heap:
                of, slot, is_parked = heappop(heap)
                count = len(self.taken)
                if not self._take_due(of, slot, None if is_parked else work.find(of)):
                    return False
                if slot == NO_SLOT or (len(self.taken) > count and self._note_begun(slot)):
                    continue
            else:
                return True
            following = next(rests[slot], None)
            if following is not None:
                heappush(heap, (following[0], slot, following[1]))
        return False

    def _choose_new(self, *, passes_own: bool) -> bool:
        """Selects records after the group's cursor; true if room is left."""
        work, begun = self._work, self._begun
        after = work.group.cursor if self._cursor is None else self._cursor.id
        passed_max = min(PARKED_MAX, work.passed_max - work.group.due)
        own_max = _OWN_PASSED_PER_RECORD * self._limit
        while len(self.taken) < self._limit:
            head = work.opened.ahead.following(work.context.txn, after, self._limit)
            if head is None:
                return True
            after, slot = head.id, work.slot_of(head.key_hash)
            holder = b"" if slot == NO_SLOT else work.slot(slot).due_for
            is_own = holder == self.consumer and begun is None
            is_free = holder == b"" and (begun is None or slot not in begun)
            if is_free or (is_own and not passes_own):
                if not self._take_new(head, slot):
                    return False
            elif len(self._parked) + len(self._own) >= passed_max or len(self._own) >= own_max:
                return True
            elif is_own:
                self._own.append(SelectedRecord(head, slot, None))
            else:
                self._parked.append((after, slot))
            self._cursor = head
        return False

    def _choose_own(self) -> None:
        """Selects new records of the consumer's own keys, of which all due ones are selected."""
        own = self._own
        for place, each in enumerate(own):
            if not self._take(each.head, each.slot, None):
                self._own = own[place:]
                return
        self._own = []
        self._choose_new(passes_own=False)

    def _take_new(self, head: RecordHeader, slot: int) -> bool:
        count = len(self.taken)
        if not self._take(head, slot, None):
            return False
        if slot != NO_SLOT and len(self.taken) > count:
            self._note_begun(slot)
        return True

    def _note_begun(self, slot: int) -> bool:
        """Called with the slot of a selected record; true if the read takes no more of it."""
        if self._begun is None:
            return False
        self._begun.add(slot)
        return True


def _id_of(record: SelectedRecord) -> Id:
    return record.head.id
