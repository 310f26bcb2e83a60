"""The decisions of repair, as functions from facts to an action.

They read no file, clock or replica. The other modules of this package gather the facts and carry
out the actions.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.partition.status import ReplicaStatus
from cluster.raft.history import decode_history, lacks, reuses_term
from cluster.raft.types import InvariantBrokenError
from cluster.storage.wal_errors import WalDamaged, WalFailed

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Sequence

    from cluster.partition.status import StopCause
    from cluster.raft.configuration import Configuration, ReplicaId
    from cluster.raft.types import NodeId

INTACT_FOR_S: Final = 10.0
"""How long a peer must report no damage: its first reports after a restart may lack it."""
_LOG_ERRORS: Final = (InvariantBrokenError, WalDamaged, WalFailed)


class Action(Enum):
    WAIT = auto()
    """Change nothing, and decide again later."""
    REBUILD = auto()
    """Replace the state from this node's own snapshot and log."""
    COPY = auto()
    """Replace the state by a peer's. The replica keeps its term, vote and log."""
    DEGRADE = auto()
    """Restart the replica on its damaged state."""
    TRUNCATE_AND_DEGRADE = auto()
    """Remove the failed entry and all later ones from the log, then restart degraded."""
    SET_ASIDE = auto()
    """Move all data of the node aside, and rejoin as after the loss of its disk."""
    ASK_OPERATOR = auto()
    """Stay stopped, and log the commands for a manual repair."""


# --- a damaged state ---


@dataclass(frozen=True, slots=True, kw_only=True)
class DamageFacts:
    """What a node knows about one of its replicas whose status is DAMAGED."""

    has_peers: bool
    is_replaceable: bool
    """The state has checkpoints, and the partition can spare this replica during a copy."""
    has_snapshot: bool
    has_whole_log: bool
    was_rebuilt: bool
    """A rebuild or a copy has replaced this partition's state since the node started."""
    is_same_damage: bool
    """The last rebuild of this partition was for the same damage."""
    cannot_rebuild: bool
    """A rebuild of this state has failed, or was found impossible."""


def after_damage(facts: DamageFacts) -> Action:
    """Chooses the repair of a damaged state: the node's own files, else a peer's copy, else none.

    Damage that returns after a rebuild may be in the snapshot, so it is not rebuilt again.
    """
    has_returned = facts.was_rebuilt and (facts.is_same_damage or facts.is_replaceable)
    # A replaceable replica keeps no snapshot, so the log may not continue one that is left.
    has_source = not facts.is_replaceable if facts.has_snapshot else facts.has_whole_log
    if has_source and not has_returned and not facts.cannot_rebuild:
        return Action.REBUILD
    if facts.has_peers:
        return Action.COPY
    return Action.ASK_OPERATOR if has_returned and not facts.cannot_rebuild else Action.DEGRADE


def after_damaged_snapshots(count: int, *, is_replaceable: bool) -> Action:
    """Decides for a follower that has received `count` snapshots with damaged rows. A leader of an
    earlier release sends its damage again and again, so another peer must be the source."""
    return Action.COPY if count > 1 and is_replaceable else Action.WAIT


def copy_sources(
    peers: Sequence[NodeId],
    *,
    alive: Collection[NodeId],
    leaders: Collection[NodeId],
    agreed: Collection[NodeId] = (),
    differs: bool = False,
) -> list[NodeId]:
    """The peers from which a state may be copied now, the leader first.

    A state has only committed entries, so a source needs neither a leader nor a majority. Peers
    that `agreed` in a comparison are preferred. A state that `differs` waits for them, unless they
    have all left the partition.
    """
    sources = [node for node in peers if node in alive]
    verified = [node for node in sources if node in agreed]
    if verified or (differs and any(node in agreed for node in peers)):
        sources = verified
    return sorted(sources, key=lambda node: node not in leaders)


# --- no intact copy ---


def without_repair(
    status: ReplicaStatus, *, cannot_rebuild: bool, voters_damaged: Iterable[bool]
) -> Action:
    """Degrades a stopped replica only if this node cannot rebuild it, and every other voter reports
    damage too. An unreachable voter may have an intact state."""
    needs_copy = status is ReplicaStatus.AWAITING_COPY or (
        status is ReplicaStatus.DAMAGED and cannot_rebuild
    )
    return Action.DEGRADE if needs_copy and all(voters_damaged) else Action.WAIT


@dataclass(frozen=True, slots=True, kw_only=True)
class FailedEntry:
    """The log entry whose command has met the damage that stopped a replica."""

    is_known: bool
    """False if the error came from the changes of several entries."""
    is_applied: bool
    """The entry has taken effect, and only its response needed the damaged row."""
    is_of_own_term: bool
    """This replica appended the entry, in the term that it still leads."""
    has_peers: bool


def before_degrading(entry: FailedEntry | None, *, was_degraded: bool) -> Action:
    """Decides whether a degraded replica could apply its log without stopping again.

    No committed entry is skipped. An only replica may remove one of its own term: nobody has seen
    its result, and its callers were told that the outcome is unknown.
    """
    if entry is None or (entry.is_known and entry.is_applied):
        return Action.ASK_OPERATOR if was_degraded else Action.DEGRADE
    if entry.is_known and entry.is_of_own_term and not entry.has_peers:
        return Action.TRUNCATE_AND_DEGRADE
    return Action.ASK_OPERATOR


def while_degraded(peer_intact_for_s: float) -> Action:
    """Stops a degraded replica for a repair once another voter has an intact state again."""
    return Action.COPY if peer_intact_for_s >= INTACT_FOR_S else Action.WAIT


# --- a stopped replica that keeps the node's log from shrinking ---


def may_compact_stopped(status: ReplicaStatus, *, has_damage: bool) -> bool:
    """A stopped replica's checkpoint replaces its entries only if no repair can need them."""
    return status in (ReplicaStatus.FAILED, ReplicaStatus.CLOSED) and not has_damage


def after_unmovable_log(cause: StopCause, *, peer_leads: bool) -> Action:
    """Replaces a failed replica whose entries cannot move, once its partition works without it. A
    peer's state cures no error of the log, which may have the only copy of an entry."""
    return Action.COPY if peer_leads and cause.error_type not in _LOG_ERRORS else Action.WAIT


# --- a damaged log ---


@dataclass(frozen=True, slots=True, kw_only=True)
class Voters:
    """The numbers of voters of a partition in which this node votes."""

    planned: int
    present: int
    running_elsewhere: int


def can_spare_voter(voter_count: int) -> bool:
    """Whether all voters but one are still a majority."""
    return voter_count > 2


def after_lost_entries(planned_voters: Iterable[int], *, is_member: bool) -> Action:
    """Decides for a node whose own files show a loss of synced entries: it must not vote again.
    `planned_voters` has a count for each partition in which the node may have a vote."""
    is_replaceable = is_member and all(can_spare_voter(count) for count in planned_voters)
    return Action.SET_ASIDE if is_replaceable else Action.ASK_OPERATOR


def after_log_damage(partitions: Iterable[Voters]) -> Action:
    """Decides for a running node whose log has a damaged entry. Its votes hold and it serves its
    other partitions, so it gives its data up only while the others have every majority."""
    is_dispensable = all(
        can_spare_voter(each.planned) and 2 * each.running_elsewhere > each.present
        for each in partitions
    )
    return Action.SET_ASIDE if is_dispensable else Action.WAIT


# --- voters that have returned from older copies ---


class EntryMark(NamedTuple):
    term: int
    entry: int
    checksum: int | None
    """None if the entry was compacted."""


class ReplicaFacts(NamedTuple):
    """What a replica that runs on intact data tells about itself."""

    replica: ReplicaId
    term: int
    is_leader: bool
    committed: EntryMark
    last: EntryMark
    stamp_ms: int
    """The time of the last applied entry."""
    history: bytes = b""
    """Its latest terms; empty before release 0.20.0."""


def newest(logged: Configuration, heard: Configuration) -> Configuration:
    return heard if heard.is_after(logged) else logged


def without_leader(
    own: ReplicaFacts, others: Sequence[ReplicaFacts], configuration: Configuration
) -> tuple[ReplicaId, ...]:
    """The voters of the recovery election that this replica has to start; none if it must wait.

    A replica that has forgotten entries has no vote, with one exception: no majority is intact, and
    every voter is present. Then the newest log wins, also that of a learner.
    """
    found = [own, *others]
    best = max(found, key=lambda each: (each.last.term, each.last.entry, -each.replica.node))
    voters = configuration.voters
    present = [it.replica for voter in voters for it in found if it.replica.descends_from(voter)]
    if best is not own or len(present) < len(voters) or any(each.is_leader for each in found):
        return ()
    if not own.last.term:
        return ()  # All have set their entries aside, for a winner that is absent now.
    intact = [(each.last.term, each.last.entry) for each in found if each.replica in voters]
    # A majority elects nobody while it lacks the entry that has made it one.
    can_elect = 2 * len(intact) > len(voters) and max(intact) >= (
        configuration.term,
        configuration.entry,
    )
    if can_elect or len(intact) == len(voters):
        return ()
    return tuple(dict.fromkeys([*present, own.replica]))


def bypassed_loser(
    own: ReplicaFacts, absent: ReplicaFacts, own_entry: EntryMark | None, *, had_leader: bool
) -> ReplicaFacts | None:
    """Chooses between the log of an old copy that has served, and that of a node which was absent.

    Unless one log is a prefix of the other, the one with the lower term is set aside, and in a tie
    the absent one. Their last entries count, which may have been acknowledged. `own_entry` is the
    nearest to the absent log's end; a compacted or unreadable one proves nothing. `had_leader`
    tells that the own log is known to have an entry of the time without that node.
    """
    if not absent.last.term or own_entry == absent.last or _has(own, absent, absent.last):
        return None
    is_shorter = own.last.entry < absent.last.entry and own.last.term <= absent.last.term
    may_be_prefix = not (had_leader or _conflicts(absent, own, own.last))
    if is_shorter and (may_be_prefix or _has(absent, own, own.last)):
        return None
    return own if absent.last.term > own.last.term else absent


def have_two_histories(one: ReplicaFacts, other: ReplicaFacts) -> bool:
    """Whether two replicas have provably committed different entries."""
    first, second = (
        [it for it in decode_history(each.history) if it.first <= each.committed.entry]
        for each in (one, other)
    )
    return (
        reuses_term(first, second)
        or lacks(first, other.committed.entry, other.committed.term)
        or lacks(second, one.committed.entry, one.committed.term)
    )


def _conflicts(holder: ReplicaFacts, owner: ReplicaFacts, mark: EntryMark) -> bool:
    """Whether the ids of terms prove that the log of `holder` lacks this entry of `owner`."""
    history = decode_history(holder.history)
    is_reused = reuses_term(history, decode_history(owner.history))
    return is_reused or lacks(history, mark.entry, mark.term)


def _has(holder: ReplicaFacts, owner: ReplicaFacts, mark: EntryMark) -> bool:
    """Whether they prove that it has the entry, or has compacted it."""
    shared = set(decode_history(holder.history)).intersection(decode_history(owner.history))
    has_term = any(each.term >= mark.term for each in shared)
    return has_term and mark.entry <= holder.last.entry and not _conflicts(holder, owner, mark)


def may_diverge(
    own: ReplicaFacts,
    other: ReplicaFacts,
    newest_at: Callable[[int], EntryMark],
    *,
    is_older_copy: bool,
) -> bool:
    """Whether a replica may have committed entries that the newest log lacks. `newest_at` describes
    the entry of that log which is nearest to an index.

    The ids of terms decide. Without them, equal terms do not prove equal entries, and if the newest
    log is compacted too far to tell, an older copy is taken to be merely behind.
    """
    if _conflicts(own, other, other.committed):
        return True
    for mark in (other.committed, other.last):
        same = newest_at(mark.entry)
        has_checksums = mark.checksum is not None and same.checksum is not None
        if has_checksums and (mark.term, mark.entry) == (same.term, same.entry) and mark != same:
            return True
    committed, nearest = other.committed, newest_at(other.committed.entry)
    if _has(own, other, committed):
        return False
    if nearest.entry > committed.entry and is_older_copy:
        return committed.term > nearest.term
    return committed.term > 0 and (
        nearest.entry < committed.entry or nearest.term != committed.term
    )
