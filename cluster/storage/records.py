"""The records of the log and their encoding.

A record begins with one byte for its kind. A new layout of a kind gets a new number, and numbers
are never reused. A reader that finds an unknown number refuses the log.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

ENTRY_KIND: Final = 1
TRUNCATE_KIND: Final = 2
HARD_STATE_KIND: Final = 3
COMMIT_KIND: Final = 4
OLD_HEAD_KIND: Final = 5  # without the base's term; from when every log began with entry 1
COMPACT_KIND: Final = 6
RESET_KIND: Final = 7
HEAD_KIND: Final = 8
DROP_KIND: Final = 9
COPY_KIND: Final = 10  # an entry that the log has already; from feature level 21 on

ENTRY: Final = struct.Struct("<BHQQI")  # kind, group, index, term, length; the data follow
TRUNCATE: Final = struct.Struct("<BHQ")  # kind, group, index
HARD_STATE: Final = struct.Struct("<BHQHQ")  # kind, group, term, voted for, commit
COMMIT: Final = struct.Struct("<BHQ")  # kind, group, commit
BASE: Final = struct.Struct("<BHQQ")  # kind of compaction or reset, group, base index, base term
DROP: Final = struct.Struct("<BH")  # kind, group
HEAD: Final = struct.Struct("<BHQHQQQQQ")  # kind, then the fields of RaftGroupHeader
_OLD_HEAD: Final = struct.Struct("<BHQHQQQQ")  # the same with the first index instead of the base

COMMANDS_KIND: Final = 0
"""First byte of an entry's data, followed by encoded commands."""
NOOP_KIND: Final = 1
"""First byte of the entry with which a leader opens its term: see `cluster/raft/history.py`. Before
release 0.20.0 it has no content, and its content is ignored."""
TERMS_KEPT: Final = 256
LEVEL_KIND: Final = 4
"""First byte of an entry that raises the partition's feature level: see `cluster/levels.py`. (2 and
3 have other meanings in the consensus library, so peers must never send them.)"""
CONFIGURATION_KIND: Final = 5
"""First byte of an entry that names the group's replicas: see `cluster/raft/configuration.py`."""
PART_KIND: Final = 6
JOIN_KIND: Final = 7
"""First byte of the entry that completes a batch which is split across several entries; `PART_KIND`
marks its chunks. Used from feature level 19 on; see `cluster/state/parts.py`."""
RENUMBER_KIND: Final = 8
"""First byte of an entry that raises versions and ids above those of lost entries. Used from
feature level 21 on; see `cluster/state/renumbering.py`."""

GROUP_ID_MAX: Final = 0xFFFF


@dataclass(slots=True, init=False)
class RaftLogEntry:
    """One entry of a group's log."""

    index: int
    term: int
    data: bytes

    def __init__(self, index: int, term: int, data: bytes) -> None:
        self.index = index
        self.term = term
        self.data = data


class HardState(NamedTuple):
    """State that a Raft group needs after a restart; `voted_for` 0 means nobody."""

    term: int
    voted_for: int
    commit: int


class RaftGroupHeader(NamedTuple):
    """The state of a group without its entries; written at the start of each segment."""

    group_id: int
    term: int
    voted_for: int
    commit: int
    base_index: int
    base_term: int
    last_index: int
    last_term: int


class EntryRecord(NamedTuple):
    """A `RaftLogEntry` of a group, whose data is still part of the batch that was read."""

    group_id: int
    entry_index: int
    term: int
    data: "memoryview"  # noqa: UP037 - mypyc would look for the name in this module
    offset: int  # of the data, in the payload of the batch
    is_copy: bool


class TruncateRecord(NamedTuple):
    """The entries from `from_index` on were removed from the group's log."""

    group_id: int
    from_index: int


class LogCompactedRecord(NamedTuple):
    """The entries up to and including `base_index` were removed from the group's log."""

    group_id: int
    base_index: int
    base_term: int


class LogResetRecord(NamedTuple):
    """The group's log was emptied, and continues after `base_index`."""

    group_id: int
    base_index: int
    base_term: int


class ReplicaDroppedRecord(NamedTuple):
    """The group's replica was deleted: its log and hard state are those of a new group."""

    group_id: int


class HardStateRecord(NamedTuple):
    """A new hard state of a group."""

    group_id: int
    term: int
    voted_for: int
    commit: int


class CommitRecord(NamedTuple):
    """A new commit index of a group."""

    group_id: int
    commit: int


Record = (
    EntryRecord
    | TruncateRecord
    | LogCompactedRecord
    | LogResetRecord
    | ReplicaDroppedRecord
    | HardStateRecord
    | CommitRecord
    | RaftGroupHeader
)


class BadRecord(Exception):
    """Bytes with a valid checksum that make no sense: written by a newer version, or by a bug."""


def decode_records(payload: memoryview) -> Iterator[Record]:
    """Yield the records of one batch in order; raises `BadRecord`."""
    position = 0
    end = len(payload)
    while position < end:
        kind = payload[position]
        if kind in (ENTRY_KIND, COPY_KIND):
            _check_fits(payload, position, ENTRY)
            _, group_id, index, term, nbytes = ENTRY.unpack_from(payload, position)
            start = position + ENTRY.size
            position = start + nbytes
            if position > end:
                raise BadRecord(f"entry {index} of group {group_id} is longer than its batch")
            data = payload[start:position]
            yield EntryRecord(group_id, index, term, data, start, kind == COPY_KIND)
        else:
            record, layout = _decode_fixed(kind, payload, position)
            position += layout.size
            yield record


def _old_head(*fields: int) -> RaftGroupHeader:
    group_id, term, voted_for, commit, first_index, last_index, last_term = fields
    if first_index != 1:
        raise BadRecord(f"the log of group {group_id} begins with entry {first_index}, not 1")
    return RaftGroupHeader(group_id, term, voted_for, commit, 0, 0, last_index, last_term)


_FIXED: dict[int, tuple[struct.Struct, Callable[..., Record]]] = {
    TRUNCATE_KIND: (TRUNCATE, TruncateRecord),
    HARD_STATE_KIND: (HARD_STATE, HardStateRecord),
    COMMIT_KIND: (COMMIT, CommitRecord),
    OLD_HEAD_KIND: (_OLD_HEAD, _old_head),
    COMPACT_KIND: (BASE, LogCompactedRecord),
    RESET_KIND: (BASE, LogResetRecord),
    HEAD_KIND: (HEAD, RaftGroupHeader),
    DROP_KIND: (DROP, ReplicaDroppedRecord),
}


def _decode_fixed(kind: int, payload: memoryview, position: int) -> tuple[Record, struct.Struct]:
    known = _FIXED.get(kind)
    if known is None:
        raise BadRecord(f"unknown record kind {kind}, written by a newer version of this software")
    layout, record = known
    _check_fits(payload, position, layout)
    return record(*layout.unpack_from(payload, position)[1:]), layout


def _check_fits(payload: memoryview, position: int, layout: struct.Struct) -> None:
    if position + layout.size > len(payload):
        raise BadRecord("a record is truncated by the end of its batch")
