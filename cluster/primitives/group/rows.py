"""Table rows of consumer groups: their records, members and entries.

An *entry* is a record that was delivered and not acknowledged. All keys begin with the ids of
stream and group, so that either can be deleted as a range.

    GROUP_PENDING   ids, record -> state, due_ms, deliveries, delivered_ms, slot, consumer;
                    leased, delayed and paused ones have a timer for due_ms
                    stream and letters id, record -> as above: a dead letter
    GROUP_DUE       ids, record -> slot: due for redelivery; or, without a pending row, parked: not
                    delivered yet because another consumer has the slot
    GROUP_MEMBERS   ids -> name of the group, for timers
                    ids, consumer -> joined, entries, due ones reserved for it, seen_ms
                    ids, NUL, slot -> leased entries, due ones, consumer

Fields that were added later are stored only if they differ from their defaults, which a bit of the
first field tells.
"""

from __future__ import annotations

from dataclasses import dataclass
from struct import Struct
from typing import TYPE_CHECKING, NamedTuple

from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.store import Table
from cluster.state.timers import NEVER_MS, discard_timer
from flo.wire.group_messages import GroupMode
from flo.wire.outcomes import Retries

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.stream.rows import Id
    from cluster.state.store import ReadTransaction, WriteTransaction

ACK_TIMEOUT_MS_DEFAULT = 330_000
MAX_DELIVER_DEFAULT = 10
MAX_STANDBYS_DEFAULT = 2**16 - 1
SLOTS_DEFAULT = 1024
RETRIES_DEFAULT = Retries()

GONE_MS = 600_000
"""A consumer that has nothing pending leaves the group after this time; longer than a read can
block."""

LEASED, DELAYED, DUE, PAUSED, DEAD = 1, 2, 3, 4, 5
"""States of an entry: delivered; to be redelivered after a delay; to be redelivered at once;
delayed after a failure, while nothing else of its lane is delivered; a dead letter, or soon one."""

NO_SLOT = 2**32 - 1

ENTRY_TIMER = 3
"""Timer kind of a leased or delayed entry; the timer holds the entry's key."""
LEASE_TIMER = 6
"""Timer kind of the lease on an exclusive group; the timer holds the group's key prefix."""

_GROUP = Struct("<QQBIBHHQQQQQQQQQQQQQQ")
_GROUP_MORE = Struct("<IIQQQ")
_ENTRY = Struct("<BQIQI")
_EXCUSED = Struct("<I")
_MEMBER = Struct("<BQQQ")
_SLOT = Struct("<QQ")
_PAUSED = Struct("<Q")
_MORE_IN_BYTE = 1 << 7
"""Set in the mode of a group or the state of an entry if further fields follow."""
_MAY_LEAD = 1 << 6
_MORE_IN_SLOT = 1 << 63
"""The same in the number of entries of a slot."""
_DUE = Struct("<I")
_PREFIX = Struct(">QQ")
_ENTRY_KEY = Struct(">QQQQ")
_SLOT_KEY = Struct(">BI")
PREFIX_BYTES = _PREFIX.size
_NO_MORE = (*RETRIES_DEFAULT, 0, 0, 0)
"""Defaults of the fields that a group's record has only if they differ."""


@dataclass(slots=True)
class Group:
    """The record of a group.

    The group has read the records up to `cursor`; `cursor_ordinal` is their number since the stream
    began. Entries before `swept` are deleted; later ones may still belong to trimmed records. `due`
    counts the rows of GROUP_DUE, `parked` those without an entry, and `free` those that any
    consumer may take. While an expired lease is cleared, the holder's entries before `given` were
    returned.

    `paused` counts the paused entries of an exclusive group, which is closed until there are none.
    `letters` counts its dead letters, whose keys have `letters_id` in place of `group_id`.
    """

    group_id: int
    stream_id: int
    mode: int = GroupMode.SHARED
    ack_timeout_ms: int = ACK_TIMEOUT_MS_DEFAULT
    max_deliver: int = MAX_DELIVER_DEFAULT
    max_standbys: int = MAX_STANDBYS_DEFAULT
    slots: int = SLOTS_DEFAULT
    cursor_ms: int = 0
    cursor_sequence: int = 0
    cursor_ordinal: int = 0
    pending: int = 0
    due: int = 0
    parked: int = 0
    members: int = 0
    swept_ms: int = 0
    swept_sequence: int = 0
    lease_until_ms: int = 0
    lease_timer_ms: int = 0
    free: int = 0
    given_ms: int = 0
    given_sequence: int = 0
    holder: bytes = b""
    retries: Retries = RETRIES_DEFAULT
    paused: int = 0
    letters_id: int = 0
    letters: int = 0
    may_lead: bool = False
    """A Redis client has moved the cursor or forced a claim, so entries may lie beyond it."""

    @property
    def cursor(self) -> Id:
        return self.cursor_ms, self.cursor_sequence

    @property
    def swept(self) -> Id:
        return self.swept_ms, self.swept_sequence

    @property
    def given(self) -> Id:
        return self.given_ms, self.given_sequence

    def holds(self, consumer: bytes, now_ms: int) -> bool:
        """Whether a consumer has the lease on an exclusive group."""
        return self.holder == consumer and self.lease_until_ms > now_ms

    def encode(self) -> bytes:
        more = (*self.retries, self.paused, self.letters_id, self.letters)
        is_longer = more != _NO_MORE
        mode = self.mode | _MORE_IN_BYTE * is_longer | _MAY_LEAD * self.may_lead
        head = _GROUP.pack(
            *(self.group_id, self.stream_id, mode),
            *(self.ack_timeout_ms, self.max_deliver, self.max_standbys, self.slots),
            *(self.cursor_ms, self.cursor_sequence, self.cursor_ordinal),
            *(self.pending, self.due, self.parked, self.members),
            *(self.swept_ms, self.swept_sequence, self.lease_until_ms, self.lease_timer_ms),
            *(self.free, self.given_ms, self.given_sequence),
        )
        return head + (_GROUP_MORE.pack(*more) if is_longer else b"") + self.holder


def decode_group(body: bytes) -> Group:
    group = Group(*_GROUP.unpack_from(body))
    end = _GROUP.size
    group.may_lead, group.mode = group.mode & _MAY_LEAD != 0, group.mode & ~_MAY_LEAD
    if group.mode & _MORE_IN_BYTE:
        group.mode ^= _MORE_IN_BYTE
        first_ms, max_ms, *counts = _GROUP_MORE.unpack_from(body, end)
        group.retries = Retries(first_ms, max_ms)
        group.paused, group.letters_id, group.letters = counts
        end += _GROUP_MORE.size
    group.holder = body[end:]
    return group


class Entry(NamedTuple):
    """A record that was delivered and not acknowledged."""

    state: int
    due_ms: int
    """When its timer runs; NEVER_MS for none."""
    deliveries: int
    """Only grows, so it identifies the latest delivery."""
    delivered_ms: int
    slot: int
    consumer: bytes
    excused: int = 0
    """Deliveries that do not count."""

    @property
    def counted(self) -> int:
        """The deliveries that count."""
        return self.deliveries - self.excused

    def is_leased_to(self, consumer: bytes) -> bool:
        """An empty `consumer` means whichever has the lease."""
        return self.state == LEASED and consumer in (b"", self.consumer)


class Member(NamedTuple):
    """A consumer: whether it is a member, and its entries, which stay when it leaves."""

    joined: bool
    entries: int
    due: int
    """Rows of GROUP_DUE in slots that this consumer holds."""
    seen_ms: int
    """When it last joined, read or claimed. In groups that are not exclusive, it may be a minute
    behind, and it is 0 for members that joined below level 5 and did nothing since."""

    def is_gone(self, now_ms: int) -> bool:
        """Whether a member was idle for so long that it is one no more."""
        is_idle = self.joined and not self.entries and self.seen_ms > 0
        return is_idle and self.seen_ms + GONE_MS <= now_ms


class Slot(NamedTuple):
    """Entries whose keys hash to the same slot."""

    entries: int
    """Leased entries, all of one consumer, which also gets further records of the slot."""
    due: int
    """Rows of GROUP_DUE."""
    consumer: bytes
    """Empty while nothing is leased: any consumer may take the slot."""
    paused: int = 0
    """Paused entries: while there are any, nobody gets records of the slot."""

    @property
    def due_for(self) -> bytes | None:
        """The consumer that may take the due rows; empty for any, None for nobody."""
        return None if self.paused else self.consumer


NO_MEMBER = Member(joined=False, entries=0, due=0, seen_ms=0)
FREE_SLOT = Slot(0, 0, b"")


def group_prefix(stream_id: int, group_id: int) -> bytes:
    """Common prefix of all keys of a group."""
    return _PREFIX.pack(stream_id, group_id)


def split_prefix(prefix: bytes) -> tuple[int, int]:
    """The ids of stream and group."""
    stream_id, group_id = _PREFIX.unpack_from(prefix)
    return stream_id, group_id


def entry_key(prefix: bytes, of: Id) -> bytes:
    return prefix + _PREFIX.pack(*of)


def id_of_key(key: bytes) -> Id:
    """The record id in an entry's key."""
    _, _, ms, sequence = _ENTRY_KEY.unpack(key)
    return ms, sequence


# --- entries ---


def put_entry(txn: WriteTransaction, key: bytes, entry: Entry) -> None:
    state, due_ms, deliveries, delivered_ms, slot, consumer, excused = entry
    if excused:
        state |= _MORE_IN_BYTE
        consumer = _EXCUSED.pack(excused) + consumer
    head = _ENTRY.pack(state, due_ms, deliveries, delivered_ms, slot)
    txn.put(Table.GROUP_PENDING, key, seal(key, head + consumer))


def find_entry(txn: ReadTransaction, key: bytes) -> Entry | None:
    row = txn.get(Table.GROUP_PENDING, key)
    return None if row is None else _decode_entry(key, row)


def delete_entry(txn: WriteTransaction, key: bytes) -> None:
    _delete(txn, Table.GROUP_PENDING, key)


def scan_entries(txn: ReadTransaction, prefix: bytes, start: Id) -> Iterator[tuple[bytes, Entry]]:
    """Keys and entries in order, beginning with record `start`."""
    for key, row in txn.scan(Table.GROUP_PENDING, entry_key(prefix, start)):
        if not key.startswith(prefix):
            return
        yield key, _decode_entry(key, row)


def drop_entry_timer(txn: WriteTransaction, key: bytes, row: bytes) -> None:
    """Deletes the timer of an entry that is deleted with its group, if it has not run."""
    discard_timer(txn, _decode_entry(key, row).due_ms, ENTRY_TIMER, key)


def _decode_entry(key: bytes, row: bytes) -> Entry:
    body = unseal(Table.GROUP_PENDING, key, row)
    state, due_ms, deliveries, delivered_ms, slot = _ENTRY.unpack_from(body)
    end, excused = _ENTRY.size, 0
    if state & _MORE_IN_BYTE:
        state ^= _MORE_IN_BYTE
        (excused,) = _EXCUSED.unpack_from(body, end)
        end += _EXCUSED.size
    return Entry(state, due_ms, deliveries, delivered_ms, slot, body[end:], excused)


# --- what is due ---


def put_due(txn: WriteTransaction, key: bytes, slot: int) -> None:
    txn.put(Table.GROUP_DUE, key, seal(key, _DUE.pack(slot)))


def delete_due(txn: WriteTransaction, key: bytes) -> None:
    _delete(txn, Table.GROUP_DUE, key)


def scan_due(txn: ReadTransaction, prefix: bytes, start: Id) -> Iterator[tuple[bytes, int]]:
    """Keys and slots of due entries in order, beginning with record `start`."""
    for key, row in txn.scan(Table.GROUP_DUE, entry_key(prefix, start)):
        if not key.startswith(prefix):
            return
        yield key, _DUE.unpack(unseal(Table.GROUP_DUE, key, row))[0]


# --- members and slots ---


def put_group_name(txn: WriteTransaction, prefix: bytes, name: bytes) -> None:
    txn.put(Table.GROUP_MEMBERS, prefix, seal(prefix, name))


def find_group_name(txn: ReadTransaction, prefix: bytes) -> bytes | None:
    """The name of a group by its ids; None when it was deleted."""
    row = txn.get(Table.GROUP_MEMBERS, prefix)
    return None if row is None else unseal(Table.GROUP_MEMBERS, prefix, row)


def delete_group_name(txn: WriteTransaction, prefix: bytes) -> None:
    _delete(txn, Table.GROUP_MEMBERS, prefix)


def find_member(txn: ReadTransaction, prefix: bytes, consumer: bytes) -> Member | None:
    key = prefix + consumer
    row = txn.get(Table.GROUP_MEMBERS, key)
    return None if row is None else _decode_member(key, row)


def put_member(txn: WriteTransaction, prefix: bytes, consumer: bytes, member: Member) -> None:
    key = prefix + consumer
    txn.put(Table.GROUP_MEMBERS, key, seal(key, _MEMBER.pack(*member)))


def delete_member(txn: WriteTransaction, prefix: bytes, consumer: bytes) -> None:
    _delete(txn, Table.GROUP_MEMBERS, prefix + consumer)


def scan_members(
    txn: ReadTransaction, prefix: bytes, after: bytes = b""
) -> Iterator[tuple[bytes, Member]]:
    """Consumers in order of name, including former members that still have entries."""
    # Names contain no NUL, so they sort after the group's name and the slots.
    start = after + b"\x00" if after else b"\x01"
    for key, row in txn.scan(Table.GROUP_MEMBERS, prefix + start):
        if not key.startswith(prefix):
            return
        yield key[PREFIX_BYTES:], _decode_member(key, row)


def _decode_member(key: bytes, row: bytes) -> Member:
    joined, *numbers = _MEMBER.unpack(unseal(Table.GROUP_MEMBERS, key, row))
    return Member(bool(joined), *numbers)


def find_slot(txn: ReadTransaction, prefix: bytes, slot: int) -> Slot | None:
    key = prefix + _SLOT_KEY.pack(0, slot)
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
    return Slot(entries, due, body[end:], paused)


def put_slot(txn: WriteTransaction, prefix: bytes, slot: int, held: Slot) -> None:
    key = prefix + _SLOT_KEY.pack(0, slot)
    entries, due, consumer, paused = held
    if paused:
        entries |= _MORE_IN_SLOT
        consumer = _PAUSED.pack(paused) + consumer
    txn.put(Table.GROUP_MEMBERS, key, seal(key, _SLOT.pack(entries, due) + consumer))


def delete_slot(txn: WriteTransaction, prefix: bytes, slot: int) -> None:
    _delete(txn, Table.GROUP_MEMBERS, prefix + _SLOT_KEY.pack(0, slot))


def has_timer(entry: Entry) -> bool:
    """Whether an entry has a timer."""
    return entry.state != DUE and entry.due_ms != NEVER_MS


def _delete(txn: WriteTransaction, table: Table, key: bytes) -> None:
    if not txn.delete(table, key):
        raise corrupt(table, key, "a row that should be there is missing")
