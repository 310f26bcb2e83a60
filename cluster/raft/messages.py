"""Messages between the replicas of a group: flat tuples, as they are sent.

Every message but a node heartbeat starts with (kind, group). Received messages must pass a
`decode_*` function, which checks their shape and ranges. Entries carry our bytes, never pickle, and
the core's code-version or membership entries are refused.

Replies end with the sender's replica number, which tells a recreated replica from its predecessor
on the node. Replicas created at bootstrap omit it, for compatibility with releases that have no
such numbers.
"""

from typing import Final, NamedTuple, TypeGuard

from cluster.levels import decode_level
from cluster.raft.configuration import FOUNDING, decode_configuration
from cluster.raft.history import START_BYTES, TermStart, decode_history
from cluster.storage.records import (
    COMMANDS_KIND,
    CONFIGURATION_KIND,
    JOIN_KIND,
    LEVEL_KIND,
    NOOP_KIND,
    PART_KIND,
    RENUMBER_KIND,
)

APPEND: Final = 1
APPEND_REPLY: Final = 2
VOTE: Final = 3
VOTE_REPLY: Final = 4
PREVOTE: Final = 5
PREVOTE_REPLY: Final = 6
TIMEOUT_NOW: Final = 7
PROBE: Final = 8
PROBE_REPLY: Final = 9
TERM: Final = 10
SNAPSHOT: Final = 11
SNAPSHOT_REPLY: Final = 12
APPEND_PROGRESS: Final = 13
LEARN: Final = 14
LEARN_TARGET: Final = 15
"""The message that tells a replica with a lost disk which log index it must reach before it votes
again. Like APPEND_PROGRESS and LEARN, it serves only releases before 0.12.0: see
`legacy_repair.py`."""

NODE_HEARTBEAT: Final = 16
"""One heartbeat for all groups of two nodes. It lists each group that the sender leads, with its
term."""
VOTE_NOTICE: Final = 17
"""An advance copy of a vote request, sent before the candidate has synced its own vote, so that the
voter can sync in parallel. Sent only to peers that send latency reports, as older releases do not
know it."""

KINDS: Final = frozenset((*range(APPEND, LEARN_TARGET + 1), VOTE_NOTICE))
SNAPSHOT_KINDS: Final = (SNAPSHOT, SNAPSHOT_REPLY)

_INDEX_BITS: Final = 62
_DIGEST_BYTES: Final = 16
_SNAPSHOT_BYTES_MAX: Final = 1 << 40
"""The largest snapshot size that a message may announce. A snapshot is an LMDB file, so it cannot
exceed the largest LMDB map."""
_ENTRY_KINDS: Final = (
    COMMANDS_KIND,
    NOOP_KIND,
    LEVEL_KIND,
    CONFIGURATION_KIND,
    PART_KIND,
    JOIN_KIND,
    RENUMBER_KIND,
)


class MalformedMessageError(ValueError):
    """A peer sent a message that no replica of this version sends."""


class Append:
    """Replicates the entries after `prev_index`; without entries it is a heartbeat."""

    __slots__ = ("commit", "entries", "level", "prev_index", "prev_term", "sequence", "term")

    def __init__(
        self,
        term: int,
        sequence: int,
        commit: int,
        prev_index: int,
        prev_term: int,
        *,
        entries: list[tuple[bytes, int, int]],
        level: int = 0,
    ) -> None:
        self.term = term
        self.sequence = sequence
        """The leader's send sequence number. The reply echoes it, so that stale rejections can be
        ignored."""
        self.commit = commit
        self.prev_index = prev_index
        self.prev_term = prev_term
        self.entries = entries
        """(data, index, term), contiguous from prev_index + 1."""
        self.level = level
        """The highest feature level that any of the entries sets; 0 if none does."""


class AppendReply:
    """Reply to append_entries.

    `applied_index` tells the leader whether the follower's state is recent enough to take over.
    """

    __slots__ = ("applied_index", "next_index", "reset", "sequence", "success", "term")

    def __init__(
        self,
        term: int,
        sequence: int,
        next_index: int,
        reset: bool,
        success: bool,
        *,
        applied_index: int,
    ) -> None:
        self.term = term
        self.sequence = sequence
        self.next_index = next_index
        self.reset = reset
        self.success = success
        self.applied_index = applied_index


class VoteRequest(NamedTuple):
    """A request for a vote or pre-vote. In a pre-vote, `term` is the term in which the candidate
    would campaign, and `round` numbers the attempt. A real vote reuses `round` for the candidate's
    replica number, which tells a recreated replica from its predecessor on the node."""

    term: int
    last_index: int
    last_term: int
    round: int


class VoteReply(NamedTuple):
    """A granted vote. `candidate` and `voter` are replica numbers, which tell a recreated replica
    from its predecessor on the node: both may campaign in the same term."""

    term: int
    candidate: int
    voter: int


class PrevoteReply(NamedTuple):
    term: int
    round: int
    granted: bool


class LeadershipProbe:
    """A leader's request that a follower confirm its leadership. The reply echoes `term` and
    `round`, the probe's sequence number."""

    __slots__ = ("round", "term")

    def __init__(self, term: int, number: int) -> None:
        self.term = term
        self.round = number


class SnapshotChunk(NamedTuple):
    """A piece of the snapshot that ends with entry `last_index`; without data it is an offer."""

    term: int
    last_index: int
    last_term: int
    size: int
    offset: int
    digest: bytes
    data: bytes


class SnapshotReply(NamedTuple):
    """Asks for the bytes from `offset` on; if this is the size, the snapshot is complete."""

    term: int
    last_index: int
    offset: int


def decode_append(fields: list[object]) -> Append:
    """Validates and decodes append_entries: term, sequence, commit index, previous index and term,
    then [term, data, term, data, ...]."""
    _count(fields, 6)
    raw_term, raw_sequence, raw_commit, raw_prev_index, raw_prev_term, flat = fields
    term, sequence, commit = _number(raw_term), _number(raw_sequence), _number(raw_commit)
    prev_index, prev_term = _number(raw_prev_index), _number(raw_prev_term)
    if not _is_list(flat) or len(flat) % 2:
        raise MalformedMessageError(
            "malformed append_entries message: expected a list of (term, data) entries"
        )
    entries: list[tuple[bytes, int, int]] = []
    index, last_term, level = prev_index, prev_term, 0
    for position in range(0, len(flat), 2):
        entry_term, data = _number(flat[position]), flat[position + 1]
        index += 1
        if not last_term <= entry_term <= term:
            raise MalformedMessageError(f"entry {index} has the invalid term {entry_term}")
        if not isinstance(data, bytes) or not data:
            raise MalformedMessageError(f"entry {index} has an unknown kind")
        kind = data[0]
        if kind != COMMANDS_KIND and kind not in _ENTRY_KINDS:
            raise MalformedMessageError(f"entry {index} has an unknown kind")
        if kind == LEVEL_KIND:
            level = max(level, decode_level(data[1:])[0])
        elif kind == CONFIGURATION_KIND:
            _check_configuration(data, index, entry_term)
        elif kind == NOOP_KIND and len(data) not in (1, 1 + START_BYTES):
            raise MalformedMessageError(f"entry {index} has a malformed term id")
        last_term = entry_term
        entries.append((data, index, entry_term))
    return Append(term, sequence, commit, prev_index, prev_term, entries=entries, level=level)


def take_history(fields: list[object]) -> list[TermStart]:
    """Pops the seventh field of append_entries, which a leader adds until the follower replies."""
    data = fields.pop()
    if not isinstance(data, bytes) or len(data) % START_BYTES:
        raise MalformedMessageError("malformed history in an append_entries message")
    return decode_history(data)


def _check_configuration(data: bytes, index: int, term: int) -> None:
    try:
        configuration = decode_configuration(data[1:])
    except ValueError as error:
        raise MalformedMessageError(f"entry {index} is {error}") from error
    if configuration.entry != index or configuration.term != term:
        raise MalformedMessageError(
            f"entry {index} contains a Raft configuration with a different log index"
        )


def take_replica_number(fields: list[object], count: int) -> int:
    """Pops the optional field after a reply's first `count` fields: the number that tells a
    recreated replica from its predecessor on the node. Returns 0 (`FOUNDING`) if it is absent."""
    return _number(fields.pop()) if len(fields) == count + 1 else FOUNDING


def decode_append_reply(fields: list[object]) -> AppendReply:
    _count(fields, 6)
    raw_term, raw_sequence, raw_next, raw_reset, raw_success, raw_applied = fields
    term, sequence, next_index = _number(raw_term), _number(raw_sequence), _number(raw_next)
    reset, success, applied_index = _flag(raw_reset), _flag(raw_success), _number(raw_applied)
    if next_index < 1:
        raise MalformedMessageError("invalid next index 0 in an append_entries reply")
    return AppendReply(term, sequence, next_index, reset, success, applied_index=applied_index)


def decode_vote(fields: list[object]) -> VoteRequest:
    term, last_index, last_term, round_number = _numbers(fields, 4)
    return VoteRequest(term, last_index, last_term, round_number)


def decode_vote_reply(fields: list[object]) -> VoteReply:
    if len(fields) == 1:
        (term,) = _numbers(fields, 1)
        return VoteReply(term, FOUNDING, FOUNDING)
    term, candidate, voter = _numbers(fields, 3)
    return VoteReply(term, candidate, voter)


def decode_prevote_reply(fields: list[object]) -> PrevoteReply:
    _count(fields, 3)
    term, its_round, granted = fields
    return PrevoteReply(_number(term), _number(its_round), _flag(granted))


def decode_probe(fields: list[object]) -> LeadershipProbe:
    _count(fields, 2)
    term, number = fields
    return LeadershipProbe(_number(term), _number(number))


def decode_node_heartbeat(fields: list[object]) -> dict[int, int]:
    """The term of each group that the sender leads."""
    numbers = _numbers(fields, len(fields) // 2 * 2)
    return {numbers[at]: numbers[at + 1] for at in range(0, len(numbers), 2)}


def decode_learn(fields: list[object]) -> int:
    """Decodes a LEARN message, with which a node before release 0.12.0 asks the leader to restore
    it after a lost disk. Returns the id of that attempt."""
    (arrival,) = _numbers(fields, 1)
    return arrival


def decode_snapshot(fields: list[object]) -> SnapshotChunk:
    term, last_index, last_term, size, offset = _numbers(fields[:-2], 5)
    digest, data = fields[-2:]
    if type(digest) is not bytes or type(data) is not bytes or len(digest) != _DIGEST_BYTES:
        raise MalformedMessageError("a snapshot chunk lacks its digest or data")
    if not last_index or last_term > term or not offset + len(data) <= size <= _SNAPSHOT_BYTES_MAX:
        raise MalformedMessageError(
            f"invalid snapshot chunk: bytes {offset} to {offset + len(data)} of {size}, entry "
            f"{last_index} of term {last_term}"
        )
    return SnapshotChunk(term, last_index, last_term, size, offset, digest, data)


def decode_snapshot_reply(fields: list[object]) -> SnapshotReply:
    term, last_index, offset = _numbers(fields, 3)
    return SnapshotReply(term, last_index, offset)


def decode_term(fields: list[object]) -> int:
    (term,) = _numbers(fields, 1)
    return term


def _count(fields: list[object], count: int) -> None:
    if len(fields) != count:
        raise MalformedMessageError(
            f"malformed Raft message: {count} fields expected, {len(fields)} found"
        )


def _numbers(fields: list[object], count: int) -> list[int]:
    _count(fields, count)
    return [_number(field) for field in fields]


def _number(field: object) -> int:
    if isinstance(field, int) and not isinstance(field, bool):
        number: int = field
        if number >= 0 and not number >> _INDEX_BITS:
            return number
    raise MalformedMessageError(f"{field!r} is not a valid term, index or sequence number")


def _flag(field: object) -> bool:
    if isinstance(field, bool):
        return field
    raise MalformedMessageError(f"malformed Raft message: {field!r} is not a boolean")


def _is_list(value: object) -> TypeGuard[list[object]]:
    return isinstance(value, list)
