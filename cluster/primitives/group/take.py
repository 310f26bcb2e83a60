"""Selects the records that a consumer gets, depending on the group's mode.

*shared*: any consumer gets any record. *exclusive*: only the lease holder does, see `lease.py`.
*key_shared*: keys hash to slots, and a slot belongs to one consumer while it has leased records in
it. Records in another consumer's slot are parked, and later delivered to the next holder of the
slot; when too many are parked, the group waits. Whenever the last lease in a slot ends, the
slot is free. A claim takes over a slot if all leased entries in it may be claimed; those that the
claim does not return become due for the claiming consumer. From level 20 on, `take_by_key.py`
selects for the reads of such a group.

A record that is too large for a response to the client counts as a failure of this consumer, and
the read continues behind it; only if it finds nothing else, it is refused. In a lane the record
becomes a dead letter, as nothing behind it could be delivered otherwise. (Up to level 4, a read is
refused that begins with such a record.)
"""

from __future__ import annotations

from itertools import islice
from struct import Struct
from typing import Final

from cluster.levels import OUTCOMES
from cluster.primitives.group import rows as rows
from cluster.primitives.group.rows import (
    DUE,
    EXCLUSIVE,
    FIRST_TOKEN,
    KEY_SHARED,
    LEASED,
    NO_SLOT,
    UnackedEntry,
)
from cluster.primitives.group.work import DEAD_LETTERS_MAX, GroupUpdate
from cluster.primitives.stream.pages import PageBudget
from cluster.primitives.stream.reads import PAGE_BYTES_MAX
from cluster.primitives.stream.rows import Id, RecordHeader, get_head, is_before, pack_id
from flo.wire.messages.outcomes import RetryBackoff

PARKED_MAX = 1_000
"""Parked records at which a key_shared group waits for the consumers that hold the slots, up to
level 4; and the most that one read parks."""
PARKED_LATER_MAX = 10_000
"""From level 5 on, a group waits at this number."""
CLAIM_LOOKED_MAX = 10_000
"""Entries that one claim scans."""
UNFIT_MAX = 64
"""Records that one read skips, as they are too large for the client."""
GONE_MAX = 1_000
"""Entries and parked rows of deleted records that one read or claim removes."""

DELIVERY: Final = Struct(">QQII")
"""A delivery in a result: id of the record, token, lane or `NO_SLOT`."""
_pack_delivery: Final = DELIVERY.pack


def take_range(work: GroupUpdate, consumer: bytes, limit: int, max_bytes: int) -> bytes:
    """The usual read: leases the records after the cursor in one step, and returns the packed
    deliveries. Empty, with nothing changed, if only a `DeliverySelection` can tell what to
    deliver."""
    group, context = work.group, work.context
    if group.mode == KEY_SHARED or group.may_lead or group.due or context.level < OUTCOMES:
        return b""
    room = PageBudget(work.opened.stream_name, max_bytes, PAGE_BYTES_MAX)
    heads = _following(work, limit, room)
    if not heads:
        return b""
    ids = [head.id for head in heads]
    work.lease_new(ids, consumer, NO_SLOT)
    group.cursor_ms, group.cursor_sequence = ids[-1]
    group.cursor_ordinal = heads[-1].ordinal + 1
    lane = 0 if group.mode == EXCLUSIVE else NO_SLOT
    return b"".join([_pack_delivery(ms, sequence, FIRST_TOKEN, lane) for ms, sequence in ids])


def _following(work: GroupUpdate, limit: int, room: PageBudget) -> list[RecordHeader]:
    """The records after the cursor that fit in a response; none if one is too large for any."""
    heads: list[RecordHeader] = []
    after = work.group.cursor
    while len(heads) < limit:
        more = work.opened.ahead.several(work.context.txn, after, limit - len(heads))
        if not more:
            break
        if not room.take_all(len(more), sum([head.size for head in more])):
            for head in more:
                if not room.fits(head.size):
                    return []
                if not room.take(head.size):
                    return heads
                heads.append(head)
        else:
            heads += more
        after = more[-1].id
    return heads


class SelectedRecord:
    """A record that is about to be delivered, with its entry if it was delivered before."""

    __slots__ = ("entry", "head", "slot")

    def __init__(self, head: RecordHeader, slot: int, entry: UnackedEntry | None) -> None:
        self.head = head
        self.slot = slot
        self.entry = entry


class DeliverySelection:
    """The records that one read or claim delivers to a consumer. `deliver` makes all changes."""

    __slots__ = (
        "_cursor",
        "_gone",
        "_idle",
        "_limit",
        "_moved",
        "_parked",
        "_room",
        "_spent",
        "_unfit",
        "_work",
        "consumer",
        "taken",
    )

    def __init__(self, work: GroupUpdate, consumer: bytes, limit: int, max_bytes: int) -> None:
        self.consumer = consumer
        self._room = PageBudget(work.opened.stream_name, max_bytes, PAGE_BYTES_MAX)
        self.taken: list[SelectedRecord] = []
        self._work = work
        self._limit = limit
        self._spent: list[tuple[Id, UnackedEntry]] = []
        self._unfit: list[SelectedRecord] = []
        self._parked: list[tuple[Id, int]] = []
        self._gone: list[tuple[Id, int, UnackedEntry | None]] = []
        """Deleted records that the group still knows: id, slot, and entry unless it is parked."""
        self._cursor: RecordHeader | None = None
        self._moved: set[int] | None = None
        """Slots that a claim takes over from another consumer."""
        self._idle: dict[int, list[Id]] | None = None
        """Leased entries that may be claimed, by slot; computed when first needed."""

    def choose_due(self) -> bool:
        """Selects redeliveries and parked records; false when newer records must wait, as more due
        records with the same keys may follow."""
        work = self._work
        left = work.group.free + work.member(self.consumer).due
        if not left:
            return True
        looked, looked_max = 0, work.looked_max
        others: set[int] = set()
        """Slots that this consumer may not have: thousands of records may wait in one."""
        for key, slot in rows.scan_due(work.context.txn, work.prefix, work.stream.first):
            if slot in others or not work.may_have(slot, self.consumer):
                if looked == looked_max:
                    return False
                looked += 1
                others.add(slot)
                continue
            entry = rows.find_entry(work.context.txn, key)
            if not self._take_due(rows.id_of_key(key), slot, entry):
                return False
            left -= 1
            if not left:
                break
        return len(self.taken) < self._limit

    def choose_new(self) -> None:
        """Selects records after the group's cursor."""
        work = self._work
        txn, ahead, may_lead = work.context.txn, work.opened.ahead, work.group.may_lead
        after, passed = work.group.cursor, 0
        # Even a full read moves the cursor past records that have entries.
        while may_lead or len(self.taken) < self._limit:
            head = ahead.following(txn, after, self._limit - len(self.taken))
            if head is None:
                return
            after, slot = head.id, work.slot_of(head.key_hash)
            if may_lead and work.find(after) is not None:
                passed += 1
                if passed > CLAIM_LOOKED_MAX:
                    work.context.touch(work.topic, 1)
                    return
            elif work.may_have(slot, self.consumer):
                if not self._take(head, slot, None):
                    return
            elif len(self.taken) == self._limit or not self._may_park():
                return
            else:
                self._parked.append((after, slot))
            self._cursor = head

    def choose_claimed(self, start: Id, min_idle_ms: int) -> Id | None:
        """Selects entries that may be claimed, beginning with record `start`; returns the id to
        continue from, None at the end."""
        work = self._work
        looked = 0
        for key, entry in rows.scan_entries(
            work.context.txn, work.prefix, max(start, work.stream.first)
        ):
            of = rows.id_of_key(key)
            if looked == CLAIM_LOOKED_MAX:
                return of
            looked += 1
            if not self._is_idle(entry, min_idle_ms):
                continue
            if work.is_closed(entry.slot):
                continue
            # A claim never makes a dead letter of an entry that the consumer has leased itself.
            has_it = self._has(entry)
            if not has_it and not self._may_claim(entry, min_idle_ms):
                continue
            is_gone = work.is_gone(of)
            if is_gone or (not has_it and work.is_spent(entry)):
                if not (self._claim_gone(of, entry) if is_gone else self._dead_letter(of, entry)):
                    return of
                continue
            head = get_head(work.context.txn, work.stream.stream_id, of)
            if self._is_unfit(head):
                continue
            if not self._take(head, entry.slot, entry):
                return of
            if not work.may_have(entry.slot, self.consumer):
                if self._moved is None:
                    self._moved = set()
                self._moved.add(entry.slot)
        return None

    def deliver(self) -> bytes:
        """Leases the selected records; returns the packed deliveries, or up to level 4 the ids."""
        work, group = self._work, self._work.group
        if self._gone:
            self._drop_gone()
        for of, entry in self._spent:
            if not work.may_dead_letter():
                # The remaining ones stay due: another read continues with them.
                work.context.touch(work.topic, 1)
                break
            work.dead_letter(of, entry)
        if self._moved is not None:
            self._release(self._moved)
        packed = [self._lease(taken) for taken in self.taken]
        for taken in self._unfit:
            self._lease(taken)
            self._fail(taken)
        for of, slot in self._parked:
            work.park(of, slot)
        if not self.taken and len(self._parked) == PARKED_MAX:
            # Another read continues behind them.
            work.context.touch(work.topic, 1)
        if self._cursor is not None:
            group.cursor_ms, group.cursor_sequence = self._cursor.id
            group.cursor_ordinal = self._cursor.ordinal + 1
        return b"".join(packed)

    def _lease(self, taken: SelectedRecord) -> bytes:
        """Leases a record; returns the delivery as it is in a result."""
        work, head, slot, before = self._work, taken.head, taken.slot, taken.entry
        if before is None and not is_before(work.group.cursor, head.id):
            work.unpark(rows.entry_key(work.prefix, head.id), slot)
        if self._moved is not None and slot in self._moved:
            before = work.find(head.id)
        token = work.lease(head, self.consumer, slot, before)
        if work.context.level < OUTCOMES:
            return pack_id(head.id)
        return _pack_delivery(head.id[0], head.id[1], token, work.lane_of(slot))

    @property
    def refused(self) -> bytes | None:
        """The error message when not even the first record fits in a response."""
        return self._refusal(self.taken[0].head) if self.taken else None

    @property
    def unfit(self) -> bytes | None:
        """The error message if only records were found that are too large for the client."""
        if self.taken or not self._unfit:
            return None
        return self._refusal(self._unfit[0].head)

    def _refusal(self, head: RecordHeader) -> bytes | None:
        return self._room.refusal(head.id, head.size)

    def refuse(self) -> None:
        """Counts a first record that is too large for the client as a failed delivery, so that it
        does not block all others for ever."""
        work, of, before = self._work, self.taken[0].head.id, self.taken[0].entry
        if before is not None and before.state == LEASED:
            return  # Leased to a consumer already.
        self.deliver()
        entry = work.find(of)
        assert entry is not None, "the consumer group record must be leased to a consumer"
        work.give_back(of, entry)

    def _fail(self, taken: SelectedRecord) -> None:
        """Returns a record that is too large for the client."""
        work, of = self._work, taken.head.id
        entry = work.find(of)
        assert entry is not None, "the consumer group record must be leased to a consumer"
        if work.has_lane(taken.slot):
            work.condemn(of, entry)
        else:
            # Never at once, or this consumer would try it again and again.
            work.pause(of, entry, max(work.pause_ms(of, entry), RetryBackoff().first_ms))

    def _is_unfit(self, head: RecordHeader) -> bool:
        return self._work.context.level >= OUTCOMES and not self._room.fits(head.size)

    def _take(self, head: RecordHeader, slot: int, entry: UnackedEntry | None) -> bool:
        if len(self.taken) == self._limit:
            return False
        if self._is_unfit(head):
            if len(self._unfit) == UNFIT_MAX:
                return False
            self._unfit.append(SelectedRecord(head, slot, entry))
            return True
        if not self._room.take(head.size):
            return False
        self.taken.append(SelectedRecord(head, slot, entry))
        return True

    def _take_due(self, of: Id, slot: int, entry: UnackedEntry | None) -> bool:
        work = self._work
        if work.stream.deleted and work.is_gone(of):
            return self._forget(of, slot, entry)
        if entry is not None and work.is_spent(entry):
            return self._dead_letter(of, entry)
        return self._take(get_head(work.context.txn, work.stream.stream_id, of), slot, entry)

    def _may_park(self) -> bool:
        parked, due = len(self._parked), self._work.group.due
        if self._work.context.level < OUTCOMES:
            return due + parked < PARKED_MAX
        return parked < PARKED_MAX and due + parked < PARKED_LATER_MAX

    def _dead_letter(self, of: Id, entry: UnackedEntry) -> bool:
        self._spent.append((of, entry))
        return len(self._spent) < DEAD_LETTERS_MAX

    def _forget(self, of: Id, slot: int, entry: UnackedEntry | None) -> bool:
        self._gone.append((of, slot, entry))
        return len(self._gone) < GONE_MAX

    def _drop_gone(self) -> None:
        work = self._work
        for of, slot, entry in self._gone:
            if entry is None:
                work.unpark(rows.entry_key(work.prefix, of), slot)
            else:
                work.drop(of, entry)
        if len(self._gone) == GONE_MAX:
            work.context.touch(work.topic, 1)  # Another read continues behind them.

    # --- claims ---

    def _claim_gone(self, of: Id, entry: UnackedEntry) -> bool:
        """A deleted record counts towards the limit. A worker claims as many as it has missed, and
        must not get the next one, which it may be handling."""
        if len(self.taken) == self._limit:
            return False
        self._limit -= 1
        return self._forget(of, entry.slot, entry)

    def _has(self, entry: UnackedEntry) -> bool:
        return entry.state == LEASED and entry.consumer == self.consumer

    def _is_idle(self, entry: UnackedEntry, min_idle_ms: int) -> bool:
        owned = min_idle_ms > 0 or entry.consumer == self.consumer
        idle_ms = self._work.context.stamp_ms - entry.delivered_ms
        return entry.state in (LEASED, DUE) and owned and idle_ms >= min_idle_ms

    def _may_claim(self, entry: UnackedEntry, min_idle_ms: int) -> bool:
        """Whether the entry's slot is free, belongs to the consumer, or can be taken over."""
        work, slot = self._work, entry.slot
        if work.may_have(slot, self.consumer):
            return True
        if entry.state != LEASED:
            return False
        if self._idle is None:
            self._idle = self._find_idle(min_idle_ms)
        return len(self._idle.get(slot, ())) == work.slot(slot).entries

    def _find_idle(self, min_idle_ms: int) -> dict[int, list[Id]]:
        work = self._work
        idle: dict[int, list[Id]] = {}
        entries = rows.scan_entries(work.context.txn, work.prefix, work.stream.first)
        for key, entry in islice(entries, CLAIM_LOOKED_MAX):
            if entry.state == LEASED and self._is_idle(entry, min_idle_ms):
                idle.setdefault(entry.slot, []).append(rows.id_of_key(key))
        return idle

    def _release(self, slots: set[int]) -> None:
        work = self._work
        for slot in sorted(slots):
            for of in (self._idle or {})[slot]:
                entry = work.find(of)
                if entry is not None:
                    work.give_back(of, entry)
