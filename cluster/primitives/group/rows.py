"""Table rows of groups: their records and entries. For members and slots see `members.py`.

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
                    further rows: see `due_index.py`

Fields that were added later are stored only if they differ from their defaults, which a bit of the
first field tells.
"""

from __future__ import annotations

from dataclasses import dataclass
from struct import Struct
from typing import TYPE_CHECKING, Final

from cluster.state.checksum import corrupt, seal, unseal
from cluster.state.store import Table
from cluster.state.timers import NEVER_MS, discard_timer
from flo.wire.messages.group import KEY_LANES_FROM, GroupMode
from flo.wire.messages.outcomes import RetryBackoff

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.stream.rows import Id
    from cluster.state.store import ReadTransaction, WriteTransaction

ACK_TIMEOUT_MS_DEFAULT = 330_000
MAX_DELIVER_DEFAULT = 10
MAX_STANDBYS_DEFAULT = 2**16 - 1
SLOTS_DEFAULT = 1024
RETRIES_DEFAULT: Final = RetryBackoff()

LEASED: Final = 1
DELAYED: Final = 2
DUE: Final = 3
PAUSED: Final = 4
DEAD: Final = 5
"""States of an entry: delivered; to be redelivered after a delay; to be redelivered at once;
delayed after a failure, while nothing else of its lane is delivered; a dead letter, or soon one."""

EXCLUSIVE: Final = int(GroupMode.EXCLUSIVE)
KEY_SHARED: Final = int(GroupMode.KEY_SHARED)

FIRST_TOKEN: Final = 1
"""The token of a record's first delivery."""

NO_SLOT: Final = 2**32 - 1
KEY_SLOTS_FROM: Final[int] = KEY_LANES_FROM
"""The slot of a single key has at least this number. Up to level 19, keys share lower ones."""

EVERYBODY: Final = 2**32
"""More than the number of calls that can be blocked."""

ENTRY_TIMER: Final = 3
"""Timer kind of a leased or delayed entry; the timer holds the entry's key."""
LEASE_TIMER: Final = 6
"""Timer kind of the lease on an exclusive group; the timer holds the group's key prefix."""

_GROUP: Final = Struct("<QQBIBHHQQQQQQQQQQQQQQ")
_GROUP_MORE: Final = Struct("<IIQQQ")
_ENTRY: Final = Struct("<BQIQI")
_EXCUSED: Final = Struct("<I")
_MORE_IN_BYTE: Final = 1 << 7
"""Set in the mode of a group or the state of an entry if further fields follow."""
_MAY_LEAD: Final = 1 << 6
_BY_KEY: Final = 1 << 5
_CONVERTING: Final = 1 << 4
_DUE: Final = Struct("<I")
_PREFIX: Final = Struct(">QQ")
_ENTRY_KEY: Final = Struct(">QQQQ")
PREFIX_BYTES: Final[int] = _PREFIX.size
_ENTRY_BYTES: Final[int] = _ENTRY.size
_pack_entry: Final = _ENTRY.pack
_unpack_entry: Final = _ENTRY.unpack_from
_pack_pair: Final = _PREFIX.pack


@dataclass(slots=True)
class Group:
    """The record of a group.

    The group has read the records up to `cursor`; `cursor_ordinal` is their number since the stream
    began. Entries before `swept` are deleted; later ones may still belong to trimmed records. `due`
    counts the rows of GROUP_DUE, `parked` those without an entry, and `free` those that any
    consumer may take. While an expired lease is cleared, the holder's entries before `given` were
    returned; while a key_shared group `is_converting`, those before `given` were converted.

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
    retries: RetryBackoff = RETRIES_DEFAULT
    paused: int = 0
    letters_id: int = 0
    letters: int = 0
    may_lead: bool = False
    """A Redis client has moved the cursor or forced a claim, so entries may lie beyond it."""
    by_key: bool = False
    """Each key has a slot of its own, and `slots` has no effect."""
    is_converting: bool = False
    """Entries and parked records may still be in shared slots; see `conversion.py`."""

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
        mode, more = self.mode | _MAY_LEAD if self.may_lead else self.mode, b""
        if self.by_key:
            mode |= _BY_KEY | _CONVERTING if self.is_converting else _BY_KEY
        if self.paused or self.letters_id or self.letters or self.retries != RETRIES_DEFAULT:
            mode |= _MORE_IN_BYTE
            more = _GROUP_MORE.pack(*self.retries, self.paused, self.letters_id, self.letters)
        head = _GROUP.pack(
            self.group_id,
            self.stream_id,
            mode,
            self.ack_timeout_ms,
            self.max_deliver,
            self.max_standbys,
            self.slots,
            self.cursor_ms,
            self.cursor_sequence,
            self.cursor_ordinal,
            self.pending,
            self.due,
            self.parked,
            self.members,
            self.swept_ms,
            self.swept_sequence,
            self.lease_until_ms,
            self.lease_timer_ms,
            self.free,
            self.given_ms,
            self.given_sequence,
        )
        return head + more + self.holder


def decode_group(body: bytes) -> Group:
    group = Group(*_GROUP.unpack_from(body))
    end = _GROUP.size
    group.may_lead, group.mode = group.mode & _MAY_LEAD != 0, group.mode & ~_MAY_LEAD
    if group.mode & _BY_KEY:
        group.by_key, group.is_converting = True, group.mode & _CONVERTING != 0
        group.mode &= ~(_BY_KEY | _CONVERTING)
    if group.mode & _MORE_IN_BYTE:
        group.mode ^= _MORE_IN_BYTE
        first_ms, max_ms, *counts = _GROUP_MORE.unpack_from(body, end)
        group.retries = RetryBackoff(first_ms, max_ms)
        group.paused, group.letters_id, group.letters = counts
        end += _GROUP_MORE.size
    group.holder = body[end:]
    return group


class UnackedEntry:
    """A record that was delivered and not acknowledged."""

    __slots__ = ("consumer", "delivered_ms", "deliveries", "due_ms", "excused", "slot", "state")

    def __init__(
        self,
        state: int,
        due_ms: int,
        deliveries: int,
        delivered_ms: int,
        *,
        slot: int,
        consumer: bytes,
        excused: int,
    ) -> None:
        self.state = state
        self.due_ms = due_ms
        """When its timer runs; NEVER_MS for none."""
        self.deliveries = deliveries
        """Only grows, so it identifies the latest delivery."""
        self.delivered_ms = delivered_ms
        self.slot = slot
        self.consumer = consumer
        self.excused = excused
        """Deliveries that do not count."""

    def moved(self, state: int, due_ms: int = NEVER_MS) -> UnackedEntry:
        """A copy in another state."""
        return UnackedEntry(
            state,
            due_ms,
            self.deliveries,
            self.delivered_ms,
            slot=self.slot,
            consumer=self.consumer,
            excused=self.excused,
        )

    @property
    def counted(self) -> int:
        """The deliveries that count."""
        return self.deliveries - self.excused

    def is_leased_to(self, consumer: bytes) -> bool:
        """An empty `consumer` means whichever has the lease."""
        return self.state == LEASED and consumer in (b"", self.consumer)


def group_prefix(stream_id: int, group_id: int) -> bytes:
    """Common prefix of all keys of a group."""
    return _pack_pair(stream_id, group_id)


def split_prefix(prefix: bytes) -> tuple[int, int]:
    """The ids of stream and group."""
    stream_id, group_id = _PREFIX.unpack_from(prefix)
    return stream_id, group_id


def entry_key(prefix: bytes, of: Id) -> bytes:
    return prefix + _pack_pair(of[0], of[1])


def id_of_key(key: bytes) -> Id:
    """The record id in an entry's key."""
    _, _, ms, sequence = _ENTRY_KEY.unpack(key)
    return ms, sequence


# --- entries ---


def put_entry(txn: WriteTransaction, key: bytes, entry: UnackedEntry) -> None:
    txn.put(Table.GROUP_PENDING, key, _encode_entry(key, entry))


def insert_entry(txn: WriteTransaction, key: bytes, entry: UnackedEntry) -> None:
    """For a record that has no entry. If it is acknowledged soon, the store never sees it."""
    txn.insert(Table.GROUP_PENDING, key, _encode_entry(key, entry))


def find_entry(txn: ReadTransaction, key: bytes) -> UnackedEntry | None:
    row = txn.get(Table.GROUP_PENDING, key)
    return None if row is None else _decode_entry(key, row)


def delete_entry(txn: WriteTransaction, key: bytes) -> None:
    delete_row(txn, Table.GROUP_PENDING, key)


def scan_entries(
    txn: ReadTransaction, prefix: bytes, start: Id
) -> Iterator[tuple[bytes, UnackedEntry]]:
    """Keys and entries in order, beginning with record `start`."""
    for key, row in txn.scan(Table.GROUP_PENDING, entry_key(prefix, start)):
        if not key.startswith(prefix):
            return
        yield key, _decode_entry(key, row)


def drop_entry_timer(txn: WriteTransaction, key: bytes, row: bytes) -> None:
    """Deletes the timer of an entry that is deleted with its group, if it has not run."""
    discard_timer(txn, _decode_entry(key, row).due_ms, ENTRY_TIMER, key)


def _encode_entry(key: bytes, entry: UnackedEntry) -> bytes:
    state, rest = entry.state, entry.consumer
    if entry.excused:
        state |= _MORE_IN_BYTE
        rest = _EXCUSED.pack(entry.excused) + rest
    head = _pack_entry(state, entry.due_ms, entry.deliveries, entry.delivered_ms, entry.slot)
    return seal(key, head + rest)


def _decode_entry(key: bytes, row: bytes) -> UnackedEntry:
    body = unseal(Table.GROUP_PENDING, key, row)
    fields: tuple[int, int, int, int, int] = _unpack_entry(body)
    state, due_ms, deliveries, delivered_ms, slot = fields
    end, excused = _ENTRY_BYTES, 0
    if state & _MORE_IN_BYTE:
        state ^= _MORE_IN_BYTE
        (excused,) = _EXCUSED.unpack_from(body, end)
        end += _EXCUSED.size
    return UnackedEntry(
        state, due_ms, deliveries, delivered_ms, slot=slot, consumer=body[end:], excused=excused
    )


# --- what is due ---


def put_due(txn: WriteTransaction, key: bytes, slot: int) -> None:
    txn.put(Table.GROUP_DUE, key, seal(key, _DUE.pack(slot)))


def delete_due(txn: WriteTransaction, key: bytes) -> None:
    delete_row(txn, Table.GROUP_DUE, key)


def scan_due(txn: ReadTransaction, prefix: bytes, start: Id) -> Iterator[tuple[bytes, int]]:
    """Keys and slots of due entries in order, beginning with record `start`."""
    for key, row in txn.scan(Table.GROUP_DUE, entry_key(prefix, start)):
        if not key.startswith(prefix):
            return
        yield key, _DUE.unpack(unseal(Table.GROUP_DUE, key, row))[0]


# --- names ---


def put_group_name(txn: WriteTransaction, prefix: bytes, name: bytes) -> None:
    txn.put(Table.GROUP_MEMBERS, prefix, seal(prefix, name))


def find_group_name(txn: ReadTransaction, prefix: bytes) -> bytes | None:
    """The name of a group by its ids; None when it was deleted."""
    row = txn.get(Table.GROUP_MEMBERS, prefix)
    return None if row is None else unseal(Table.GROUP_MEMBERS, prefix, row)


def delete_group_name(txn: WriteTransaction, prefix: bytes) -> None:
    delete_row(txn, Table.GROUP_MEMBERS, prefix)


def has_timer(entry: UnackedEntry) -> bool:
    """Whether an entry has a timer."""
    return entry.state != DUE and entry.due_ms != NEVER_MS


def delete_row(txn: WriteTransaction, table: Table, key: bytes) -> None:
    """Deletes a row that must exist. Raises `CorruptState`."""
    if not txn.delete(table, key):
        raise corrupt(table, key, "an expected row is missing")
