"""Gives a partition a leader again after a majority of its voters has returned from older copies.

A node asks its peers about each of its partitions that has no leader. The replica with the newest
log then acts on `rules.without_leader`.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any, Final, cast

from cluster.levels import ROLLBACKS, encode_level, release_of
from cluster.partition.status import ReplicaStatus
from cluster.raft.configuration import RecoveryElection, ReplicaId
from cluster.raft.history import encode_history
from cluster.raft.types import LogDivergedError
from cluster.repair import rules
from cluster.repair.rollback_files import record_rollback
from cluster.repair.rules import EntryMark, ReplicaFacts
from cluster.routing.node_calls import DIVERGED, LOG_ENDS
from cluster.state.renumbering import RENUMBER_ENTRY, first_session
from cluster.storage.records import LEVEL_KIND, RENUMBER_KIND, TERMS_KEPT
from cluster.storage.wal_errors import WalDamaged
from flo.wire.crc import crc32

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.control.devices import NodeEnvironment, NodeStorage
    from cluster.control.topology import Topology
    from cluster.membership.mark_gossip import SyncPositionGossip
    from cluster.membership.peer_handler import NodePeerHandler
    from cluster.partition.partition import Partition
    from cluster.raft.group import RaftGroup
    from cluster.raft.types import NodeId
    from cluster.routing.node_calls import Answer, Parts
    from cluster.storage.group_log import GroupLog

logger = logging.getLogger("flo.node")

_ASK_EVERY_S: Final = 0.5
_ANSWER_S: Final = 5.0
_NOTIFY_S: Final = 2.0
"""Running nodes dial at least once a second, and act within `_ASK_EVERY_S`."""
_BYPASSED_ANSWER_S: Final = 60.0
_ANSWER_TERMS_MAX: Final = 16_384
"""Of all histories in one response; they take 512 KiB."""
_TERMS_APART: Final = 1_000_000
"""The lost part of the history has had fewer elections."""


def entry_mark(log: GroupLog, index: int) -> EntryMark:
    """Describes the entry that is nearest to `index`. Raises OSError and WalDamaged."""
    index = min(max(index, log.base_index), log.last_index)
    checksum = crc32(log.entries(index, index + 1)[0].data) if index > log.base_index else None
    return EntryMark(log.term_at(index) or 0, index, checksum)


def replica_facts(
    group: RaftGroup, log: GroupLog, stamp_ms: int = 0, terms_max: int = TERMS_KEPT
) -> ReplicaFacts:
    ends = entry_mark(log, group.kept_index), entry_mark(log, group.last_index)
    history = encode_history(group.history[-terms_max:])
    return ReplicaFacts(group.members.own, group.term, group.is_leader, *ends, stamp_ms, history)


def _facts_in(row: object) -> ReplicaFacts:
    replica, term, is_leader, committed, last, stamp_ms, *later = cast("Any", row)
    ends = EntryMark(*committed), EntryMark(*last)
    return ReplicaFacts(ReplicaId(*replica), term, is_leader, *ends, stamp_ms, *later[:1])


class RollbackRecovery:
    """Call `tick` often. `lacking` tells why the cluster cannot go to a level. `guarded` has the
    results of `guard_tails`, and outlasts the restarts that set replicas aside."""

    def __init__(
        self,
        topology: Topology,
        groups: Mapping[int, Partition],
        data: NodeStorage,
        devices: NodeEnvironment,
        *,
        handler: NodePeerHandler,
        request_turn: Callable[[int], None],
        lacking: Callable[[int], str | None],
        guarded: dict[int, int],
    ) -> None:
        self._guarded = guarded
        for number in guarded.keys() & groups.keys():
            groups[number].group.guard(guarded[number])
        self._topology = topology
        self._groups = groups
        self._data = data
        self._devices = devices
        self._handler = handler
        self._request_turn = request_turn
        self._lacking = lacking
        self._ask_at = 0.0
        self._notify_until = 0.0
        self._bypassed: tuple[int, ...] = ()
        self._led: set[int] = set()
        """Those of them that are known to have had a leader without the absent nodes."""
        self._comparing: set[NodeId] = set()
        self._compared_at: dict[NodeId, float] = {}
        self._conflicts: dict[tuple[NodeId, int], ReplicaId] = {}
        self._leaderless: set[int] = set()
        self._unanswered: set[NodeId] = set()
        self._found: dict[int, list[ReplicaFacts]] = {}
        self._named_diverged: set[int] = set()
        self.diverged: set[int] = set()
        """The partitions whose replicas here have committed entries that the newest log lacks. The
        node restarts to set them aside."""
        handler.calls.serve[LOG_ENDS] = self._answer
        handler.calls.serve[DIVERGED] = self._hear_diverged

    def tick(self, *, delays_elections: bool) -> None:
        now = self._devices.clock.monotonic()
        if now < self._ask_at:
            return
        self._ask_at = now + _ASK_EVERY_S
        self.diverged = self._named_diverged | {
            at
            for at, each in self._groups.items()
            if each.stop_cause.error_type is LogDivergedError
        }
        if self.diverged:
            self.guard_tails()
        before, self._leaderless = self._leaderless, set(filter(self._needs_leader, self._groups))
        numbers = tuple(sorted(before & self._leaderless))
        if numbers and not (self._unanswered or delays_elections):
            calls, self._found = self._handler.calls, {at: [] for at in numbers}
            for node in calls.peers():
                if calls.call(node, LOG_ENDS, numbers, _ANSWER_S, partial(self._answered, node)):
                    self._unanswered.add(node)

    def notify_bypassed(self, marks: SyncPositionGossip) -> bool:
        """For an outdated node that has had leaders without some nodes: compares its logs with
        theirs, to their last entries. Call it until it returns false."""
        now, nodes = self._devices.clock.monotonic(), marks.bypassed
        if not self._notify_until:
            self._notify_until = now + _NOTIFY_S
            if not marks.delays_elections:
                self._led = {at for at, each in self._groups.items() if each.group.leader}
            self._bypassed = tuple(self._groups if marks.has_bypassed_earlier else self._led)
            if self._bypassed:
                self._record(
                    f"node {self._topology.node_id} has served from an old copy of its data: the"
                    f" cluster may lack acknowledged writes of the absent nodes {sorted(nodes)}"
                )
        # Below that level no recovery election could follow.
        if self._data.directory.level < ROLLBACKS or not self._bypassed:
            return False
        if now > self._notify_until:
            return bool(self._comparing)
        for node in sorted(nodes - self._comparing):
            # Asks again, since a replica that is still starting reports nothing.
            compare = partial(self._compare, node, nodes)
            if now >= self._compared_at.get(node, -inf) + _ASK_EVERY_S and self._handler.calls.call(
                node, LOG_ENDS, self._bypassed, _BYPASSED_ANSWER_S, compare
            ):
                self._comparing.add(node)
        return True

    def guard_tails(self) -> None:
        """After a rollback, entries that are not known to be committed may have been acknowledged
        all the same. A replica that would have to give them up is set aside instead."""
        for number, partition in self._groups.items():
            if not partition.group.is_leader:
                self._guarded[number] = partition.group.last_index
                partition.group.guard(partition.group.last_index)

    def check_source(self, node: NodeId, number: int, done: Callable[[str], None]) -> None:
        """Tells `done` why a stopped replica must not copy that node's state; "" if it may."""

        def answered(rows: Parts) -> None:
            problem = "" if rows else "the node has not told its history"
            with suppress(OSError, WalDamaged):  # The node repairs a damaged log.
                if rows and rows[0] is not None and number in self._groups:
                    own = replica_facts(self._groups[number].group, self._data.wal.group(number))
                    other = _facts_in(rows[0])
                    if rules.have_two_histories(own, other):
                        problem = "the two replicas have committed different entries"
                        self._named_diverged |= {number} if other.is_leader else set()
            done(problem)

        if not self._handler.compares_history(node):
            done("")
        elif not self._handler.calls.call(node, LOG_ENDS, (number,), _ANSWER_S, answered):
            answered(())

    def _compare(self, node: NodeId, absent: set[NodeId], rows: Parts) -> None:
        now = self._devices.clock.monotonic()
        if node not in self._compared_at:
            self._notify_until = now + _NOTIFY_S
        self._compared_at[node] = now
        self._comparing.remove(node)
        for number, row in zip(self._bypassed, rows, strict=False):
            if row is None or (own := self._facts_of(number)) is None:
                continue
            other, own_entry = _facts_in(row), None
            if self._conflicts.get((node, number), other.replica) != other.replica:
                continue  # It has been set aside, and this is its successor.
            with suppress(OSError, WalDamaged):
                own_entry = entry_mark(self._data.wal.group(number), other.last.entry)
            loser = rules.bypassed_loser(own, other, own_entry, had_leader=number in self._led)
            if loser is None:
                continue
            if (node, number) not in self._conflicts:
                self._conflicts[node, number] = other.replica
                self._notify_until = now + _NOTIFY_S
            losers = [other.replica]
            if loser is own:
                voters = self._groups[number].group.members.current.voters
                losers = [each for each in voters if each.node not in absent]
                self._named_diverged.add(number)
            for each in losers:
                self._handler.calls.tell_all(DIVERGED, (number, *each))

    def _needs_leader(self, number: int) -> bool:
        """Whether a partition has no leader, although the nodes of all its voters are connected."""
        group, linked = self._groups[number].group, self._handler.linked
        peers = self._handler.node_heartbeats.peers.values()
        if group.is_leader or any(number in each.leads for each in peers):
            return False
        voters = rules.newest(group.members.current, self._topology.configurations[number]).voters
        return all(each.node in linked or each.node == self._topology.node_id for each in voters)

    def _answer(self, asked: Parts, answer: Answer) -> None:
        """Earlier releases also ask for single entries, and can do without a response."""
        terms_max = 1 + _ANSWER_TERMS_MAX // max(len(asked), 1)
        answer(tuple([self._facts_of(cast("int", each), terms_max) for each in asked]))

    def _facts_of(self, number: int, terms_max: int = TERMS_KEPT) -> ReplicaFacts | None:
        """None unless the replica runs on intact data."""
        partition = self._groups.get(number)
        if partition and partition.takes_part and partition.status is ReplicaStatus.RUNNING:
            with suppress(OSError, WalDamaged):
                log, stamp_ms = self._data.wal.group(number), partition.replica.stamp_ms
                return replica_facts(partition.group, log, stamp_ms, terms_max)
        return None

    def _answered(self, node: NodeId, rows: Parts) -> None:
        for found, row in zip(self._found.values(), rows, strict=False):
            if row is not None:
                found.append(_facts_in(row))
        self._unanswered.remove(node)
        if not self._unanswered:
            for number, others in self._found.items():
                with suppress(OSError, WalDamaged):  # The node repairs a damaged log.
                    self._decide(number, others)

    def _decide(self, number: int, others: list[ReplicaFacts]) -> None:
        own, topology, data = self._facts_of(number), self._topology, self._data
        if own is None or (data.directory.level < ROLLBACKS and self._lacking(ROLLBACKS)):
            return
        group = self._groups[number].group
        newest = rules.newest(group.members.current, topology.configurations[number])
        voters = rules.without_leader(own, others, newest)
        if not voters:
            return
        newest_at = partial(entry_mark, data.wal.group(number))
        older = [
            it for it in others if not newest.names(it.replica) and it.stamp_ms <= own.stamp_ms
        ]
        diverged = [
            it for it in others if rules.may_diverge(own, it, newest_at, is_older_copy=it in older)
        ]
        for each in diverged:
            self._handler.calls.tell_all(DIVERGED, (number, *each.replica))
        if diverged or not data.can_note_level(ROLLBACKS):
            return
        known_term = max([each.term for each in (own, *others)])
        election = RecoveryElection(
            term=1 + max(known_term, max(own.last.term, newest.term) + _TERMS_APART),
            voters=voters,
            plan=min(newest.plan, topology.document.plan_version),
            entries=self._first_entries(),
            on_won=partial(self._report, number, own.last.entry),
        )
        group.recover(election)
        self._request_turn(number)

    def _first_entries(self) -> tuple[bytes, ...]:
        now_us, rng = self._devices.clock.wall_ms() * 1000, self._devices.rng
        numbers = RENUMBER_ENTRY.pack(now_us, first_session(rng.getrandbits(30)))
        level = encode_level(ROLLBACKS, release_of(ROLLBACKS))
        return bytes([LEVEL_KIND]) + level, bytes([RENUMBER_KIND]) + numbers

    def _report(self, number: int, index: int) -> None:
        self._record(
            f"partition {number} continues from entry {index} of node {self._topology.node_id},"
            " since no majority of its voters had current data: later writes may be lost"
        )

    def _record(self, text: str) -> None:
        logger.error("%s", text)
        record_rollback(self._data.directory.path, self._devices.clock.wall_ms(), text)

    def _hear_diverged(self, parts: Parts, _answer: Answer) -> None:
        number, node, replica_number = cast("tuple[int, int, int]", parts)
        partition = self._groups.get(number)
        if partition is not None and partition.group.members.own == (node, replica_number):
            self._named_diverged.add(number)
