"""One replica of one Raft group: the interface for the rest of the server.

Callers pass in messages (`step`), time (`tick`), proposals (`propose`) and reads (`read`). They
take out messages to send at once, messages to send after the log was synced, and entries to apply.
No method blocks or does I/O. `cluster/partition/turn.py` has the order of the calls.
"""

import logging
from collections.abc import Callable, Mapping
from random import Random
from typing import TYPE_CHECKING

from cluster.raft import messages
from cluster.raft.configuration import Configuration, RecoveryElection, encode_configuration
from cluster.raft.core import ConsensusCore
from cluster.raft.election import Election
from cluster.raft.election_log import ElectionEventLogger
from cluster.raft.heartbeats import NodeHeartbeats
from cluster.raft.history import TermStart, encode_history
from cluster.raft.inbound import InboundFilter
from cluster.raft.journal import JournalAdapter
from cluster.raft.legacy_repair import LegacyReplicaRepair
from cluster.raft.membership import Membership
from cluster.raft.outbox import Outbox, WriteAheadLog
from cluster.raft.reads import ConfirmedReads, ReadIndex, Token
from cluster.raft.replication import Replication
from cluster.raft.steps import ReconfigurationStep
from cluster.raft.timing import SYNC_MAX_S, LatencyTracker
from cluster.raft.types import (
    GroupConfig,
    LogFullError,
    LogPosition,
    NodeId,
    NotLeaderError,
    NotNowError,
    Outgoing,
    Role,
)
from cluster.storage.records import COMMANDS_KIND, CONFIGURATION_KIND

if TYPE_CHECKING:
    from cluster.storage.group_log import GroupLog
    from cluster.storage.records import RaftLogEntry
    from cluster.util.clock import Clock


def _always(_which: int) -> bool:
    return True


class RaftGroup:
    """One replica of a Raft group. `applied_index` is the last entry that its state machine has
    applied; it never exceeds the log's last index, nor precedes its base.

    `has_capacity` tells whether the connection to a peer can take more entries. `configuration` is
    the last one that it has applied, and `term_starts` the history in its state. A follower calls
    `note_level` to persist the new feature level (the cluster's format version) before it accepts
    an entry that raises it; while that returns false, it accepts none. Without `node_heartbeats`,
    per-group heartbeats never stop. The replicas of a node share an `election_log`.
    """

    def __init__(
        self,
        config: GroupConfig,
        *,
        wal: WriteAheadLog,
        log: "GroupLog",
        clock: "Clock",
        rng: Random,
        applied_index: int,
        has_capacity: Callable[[NodeId], bool] = _always,
        configuration: Configuration | None = None,
        note_level: Callable[[int], bool] = _always,
        node_heartbeats: NodeHeartbeats | None = None,
        election_log: ElectionEventLogger | None = None,
        term_starts: bytes = b"",
        compares_history: Callable[[NodeId], bool] = _always,
    ) -> None:
        self._term_ids = Random(rng.getrandbits(64))
        self._compares_history = compares_history
        self._led_history = b""
        self.config = config
        self.is_leader = False
        """Equals `role is Role.LEADER`; cached, because a put reads it a dozen times."""
        self.applied_index = applied_index
        self._wal = wal
        self._log = log
        self._clock = clock
        self._heartbeat_due = False
        self._next_heartbeat = self._next_probe = self._transfer_until = self._recover_from = 0.0
        self._node_heartbeats = node_heartbeats or NodeHeartbeats()
        self._transfer_to = 0
        """The target of a leadership transfer, which blocks proposals; always 0 on a non-leader."""
        self._lost_reads: list[Token] = []
        self._outbox = Outbox(wal, log)
        self.members = members = Membership(config, configuration, log.configurations)
        self._reads = ReadIndex(config.node_id, members.majority)
        self._election = Election(config, members, rng, self._node_heartbeats)
        self._replication = Replication(
            group_id=config.group_id,
            members=members,
            log=log,
            window_bytes=config.window_bytes,
            message_bytes=config.message_bytes,
            has_capacity=has_capacity,
            timing=self._node_heartbeats.timing,
            history_for=self._history_for,
        )
        self._legacy_repair = LegacyReplicaRepair(
            config.group_id, log=log, outbox=self._outbox, replication=self._replication
        )
        journal = self._journal = JournalAdapter(log, applied_index, members, term_starts)
        self._inbound = InboundFilter(
            config=config,
            clock=clock,
            wal=wal,
            log=log,
            journal=journal,
            election=self._election,
            replication=self._replication,
            reads=self._reads,
            outbox=self._outbox,
            members=members,
            legacy_repair=self._legacy_repair,
            note_level=note_level,
            election_log=election_log or ElectionEventLogger(clock),
        )
        self._core = ConsensusCore(config, journal, clock, self)
        self._inbound.attach(self._core)
        self._begin(applied_index)

    # --- input ---

    def propose(self, payload: bytes, kind: int = COMMANDS_KIND) -> LogPosition:
        """Appends one entry. It is committed when an entry with this position is applied.

        Raises NotLeaderError or LogFullError; nothing was appended then.
        """
        if not self.accepts_proposals:
            raise NotLeaderError(0 if self.is_leader else self._core.leader)
        if not self._wal.has_capacity(len(payload)):
            raise LogFullError
        term = self._core.term
        return LogPosition(term, self._core.append(kind.to_bytes(1, "big") + payload, term))

    def reconfigure(self, step: ReconfigurationStep, plan: int) -> None:
        """Appends a membership change to the log; it takes effect at once. Raises NotNowError
        unless `may_reconfigure` holds, at most one voter is added or removed, and this leader
        remains a voter. Raises LogFullError if the log has no space."""
        members = self.members
        is_safe = members.is_one_step(step.voters) and members.own in step.voters
        if not self.may_reconfigure or not is_safe:
            raise NotNowError(
                f"the Raft configuration cannot change from {members.current} to {step}"
            )
        new = Configuration(step.voters, step.learners, plan, self.term, self.last_index + 1)
        self.propose(encode_configuration(new), CONFIGURATION_KIND)

    def recover(self, election: RecoveryElection) -> None:
        """Campaigns for the votes of replicas that have forgotten entries, which **may lose
        committed entries**. Does nothing while an earlier such election can still be won."""
        now = self._clock.monotonic()
        if now >= self._recover_from and not self.is_leader and election.term > self.term:
            commit_s = self.timing.commit_s(now, self.members.peers)
            self._recover_from = now + self.config.election_max_s + 4 * commit_s
            self._inbound.start_recovery(election)

    def guard(self, index: int) -> None:
        """Makes the replica stop before it gives up an entry up to `index`, as it does for
        committed ones. After a rollback, a leader's log no longer proves that they were not."""
        self._journal.guarded = min(index, self._log.last_index)

    def read(self, token: Token) -> None:
        """Requests a read index; the token is returned by `take_reads` or `take_lost_reads`.

        Raises NotLeaderError.
        """
        if not self.is_leader:
            raise NotLeaderError(self._core.leader)
        self._reads.add(token)

    def step(self, sender: NodeId, message: list[object]) -> bool:
        """Handles a Raft message from an authenticated peer. Returns false if no further work is
        needed before the next tick, as after a late acknowledgement of a committed entry.

        Raises MalformedMessageError (drop it) or InvariantBrokenError (stop the replica).
        """
        return self._inbound.step(sender, message) or self._transfer_to != 0

    def tick(self) -> bool:
        """Runs timers; call it every few tens of milliseconds. Returns true if the replica is
        quiescent: it needs no processing until it gets input or the node heartbeats change."""
        now = self._clock.monotonic()
        if self.is_leader:
            is_quiescent = self._lead(now)
        else:
            self._election.watch(now, self._core.leader, self._core.term)
            is_quiescent = self._election.is_leader_confirmed
            # With an unsynced vote it could not win, and its notices would keep others waiting.
            if self._election.is_due(now) and self._log.hard_state_durable:
                self._campaign(now)
        return is_quiescent and self.applied_index == self._log.last_index and self._outbox.is_empty

    def peer_connected(self, peer: NodeId) -> None:
        self.members.linked.add(peer)
        self._core.peer_connected(peer)
        self._replication.peer_connected(peer)
        self._heartbeat_due = self.is_leader
        has_majority = len(self._replication.connected) + 1 >= self.members.majority
        if not self._core.leader and peer in self.members.peers and has_majority:
            self._election.campaign_soon(self._clock.monotonic(), leader=0)

    def peer_disconnected(self, peer: NodeId) -> None:
        if peer not in self.members.linked:
            return
        self.members.linked.remove(peer)
        self._core.peer_disconnected(peer)
        self._replication.peer_disconnected(peer)
        self._election.peer_lost(peer)
        if peer == self._transfer_to:
            self._transfer_to = 0
        if self.is_leader:
            self._probe(self._reads.unconfirmed)
        if peer == self._core.leader:
            self._election.campaign_soon(self._clock.monotonic(), leader=peer)

    def transfer_leadership(self, peer: NodeId) -> bool:
        """Stops proposing and makes `peer` the leader once it has the whole log.

        If `peer` does not take over within an election timeout and the time for two commits, or
        disconnects, this replica continues.
        """
        is_fit = peer in self.members.linked and self._replication.counts(peer)
        if not self.is_leader or not is_fit:
            return False
        self._inbound.report(self.term, f"handing leadership over to node {peer}")
        self._transfer_to = peer
        now = self._clock.monotonic()
        commit_s = self.timing.commit_s(now, self.members.peers)
        self._transfer_until = now + self.config.election_max_s + 2 * commit_s
        return True

    # --- output, in the order of a turn ---

    def advance(self) -> None:
        """On a leader, advances the commit index, and queues ReadIndex probes, new entries and due
        heartbeats for sending."""
        if not self.is_leader:
            return
        self._count()
        if self.reads_can_start:
            followers = self._reads.followers_to_probe(self._replication.connected)
            self._probe(self._reads.start_round(self._core.commit_index), followers)
        outgoing = self._replication.send(
            self._core.commit_index, self._core.term, heartbeat=self._heartbeat_due
        )
        self._heartbeat_due = False
        if outgoing:
            self._outbox.send_entries(outgoing)
        if self._transfer_to:
            self._finish_transfer()

    def take_early(self) -> list[Outgoing]:
        """Messages that depend on nothing in this node's log: they may be sent before the sync."""
        return self._outbox.take_early()

    def after_sync(self) -> None:
        """On a leader, advances the commit index after the local log was synced."""
        if self.is_leader:
            self._count()

    def take_synced(self) -> list[Outgoing]:
        """Messages that had to wait for a sync: votes, vote requests, acknowledgements."""
        return self._outbox.take_synced()

    def take_committed(self, max_bytes: int) -> "list[RaftLogEntry]":
        """The next entries to apply, oldest first: committed, and synced on this replica."""
        first = self.applied_index + 1
        last = self.commit_index
        return self._log.entries(first, last + 1, max_bytes) if first <= last else []

    def note_applied(self, index: int) -> None:
        """Notes that the state machine has applied everything up to `index`."""
        self.applied_index = self._inbound.applied_index = index

    def take_reads(self) -> list[ConfirmedReads]:
        """Reads whose index a majority has confirmed; answer them once it is applied."""
        return self._reads.take_ready()

    def take_lost_reads(self) -> list[Token]:
        """Reads that were not confirmed before leadership ended; they may be repeated elsewhere."""
        lost, self._lost_reads = self._lost_reads, []
        return lost

    # --- callbacks of the core (ConsensusCallbacks) ---

    def core_sends(self, peer: NodeId, message: Mapping[str, object]) -> None:
        self._inbound.core_sends(peer, message)

    def core_resets_deadline(self) -> None:
        self._election.restart_deadline(self._clock.monotonic())

    def core_changed_role(self, old: Role, new: Role) -> None:
        self.is_leader = new is Role.LEADER
        if new is Role.LEADER:
            self._journal.term_id, self._led_history = self._term_ids.getrandbits(63) | 1, b""
            self._replication.begin_term(self._clock.monotonic())
            self._election.leading()
        elif old is Role.LEADER:
            self._transfer_to = 0
            self._heartbeat_due = False
            self._lost_reads += self._reads.drop_all()
            # The deadline of a deposed leader has passed, but it must not campaign at once.
            self._election.restart_deadline(self._clock.monotonic())

    @property
    def timing(self) -> LatencyTracker:
        return self._node_heartbeats.timing

    @property
    def term(self) -> int:
        return self._core.term

    @property
    def role(self) -> Role:
        return self._core.role

    @property
    def leader(self) -> NodeId:
        """The leader of the current term, 0 when unknown."""
        return self._core.leader

    @property
    def leads_term(self) -> int:
        """The term in which this replica leads, else 0."""
        return self._core.term if self.is_leader else 0

    @property
    def elections(self) -> tuple[int, bool]:
        """A pair: the number of elections that this replica has started, and whether the previous
        term's leader asked it to take over."""
        return self._inbound.elections, self._inbound.timeout_now_term == self._core.term - 1

    @property
    def commit_index(self) -> int:
        """The last entry that is known to be committed and is synced on this replica."""
        return min(self._core.commit_index, self._log.durable_index)

    @property
    def kept_index(self) -> int:
        """The last entry that is committed or guarded."""
        return max(self.commit_index, self._journal.guarded)

    @property
    def history(self) -> list[TermStart]:
        return self._journal.history()

    @property
    def base_index(self) -> int:
        """The index of the last compacted entry; the log begins after it."""
        return self._log.base_index

    @property
    def last_index(self) -> int:
        return self._log.last_index

    @property
    def is_ready(self) -> bool:
        """True for a leader whose state is complete: it applied the entry that opened its term."""
        return self.is_leader and self.applied_index >= self._core.noop_index

    @property
    def accepts_proposals(self) -> bool:
        return self.is_leader and not self._transfer_to

    @property
    def reads_can_start(self) -> bool:
        """Whether reads are queued and the next `advance` can start a ReadIndex round for them.

        Before the term's first entry is committed, the commit index may be outdated.
        """
        return (
            self._reads.has_waiting
            and self.is_leader
            and self._core.commit_index >= self._core.noop_index
        )

    def counts(self, peer: NodeId) -> bool:
        """As leader: whether the replica on node `peer` is a voter, by its last reply."""
        return self._replication.counts(peer)

    def applied_index_of(self, peer: NodeId) -> int:
        """As leader: the last entry that `peer` has synced and applied, by its last reply."""
        return self._replication.applied_index_of(peer)

    @property
    def needing_snapshot(self) -> list[NodeId]:
        """As leader: connected followers that need entries which the log no longer has."""
        return self._replication.needing_snapshot if self.is_leader else []

    @property
    def is_named(self) -> bool:
        """Whether this replica is in the group's configuration, and has applied the entry that
        added it."""
        return self.applied_index >= self.members.named_from

    @property
    def may_reconfigure(self) -> bool:
        """True for a leader that has committed an entry of its term, and the last configuration."""
        committed = max(self._core.noop_index, self.members.current.entry)
        return self.accepts_proposals and self._core.commit_index >= committed

    @property
    def followers(self) -> "Replication":
        return self._replication

    # --- inside ---

    def _begin(self, applied_index: int) -> None:
        self.members.on_change = self._members_changed
        self.note_applied(applied_index)
        self._election.restart_deadline(self._clock.monotonic())
        if not self.members.peers:
            self._election.campaign_soon(self._clock.monotonic(), leader=0)

    def _history_for(self, peer: NodeId) -> bytes:
        self._led_history = self._led_history or encode_history(self.history)
        return self._led_history if self._compares_history(peer) else b""

    def _members_changed(self) -> None:
        self._replication.sync_with_members()
        self._reads.reset_acks(self.members.majority)
        if self.is_leader:
            self._probe(self._reads.unconfirmed)

    def _count(self) -> None:
        """Commits what a majority has synced; entries of earlier terms only with one of this
        term."""
        core, durable_index = self._core, self._log.durable_index
        if core.commit_index < durable_index:
            index = self._replication.majority_index(durable_index)
            if index >= core.noop_index:
                core.commit(index)

    def _lead(self, now: float) -> bool:
        if self._legacy_repair.election_wanted:
            self._force_election()
        if self._transfer_to and now >= self._transfer_until:
            self._transfer_to = 0
        may_quiesce = not (self._transfer_to or self._reads.unconfirmed or self._reads.has_waiting)
        quiet_s = now - self._replication.update_activity(
            now, self._node_heartbeats, may_quiesce=may_quiesce
        )
        is_in_doubt = quiet_s >= self.config.leader_fallback_s / 4
        if is_in_doubt and not self._has_quorum_contact(now, quiet_s):
            event = "stepped down: no majority acknowledged this leader in time"
            self._inbound.report(self.term, event, logging.WARNING)
            self._core.resign()
            return False
        if now >= self._next_probe:
            self._next_probe = now + self.config.heartbeat_s / 2
            if is_in_doubt or self._reads.unconfirmed:
                # Round 0 confirms no read.
                probe = (messages.PROBE, self.config.group_id, self.term, self._reads.unconfirmed)
                self._broadcast(self._replication.connected, probe)
        if may_quiesce and self._replication.all_quiescent:
            return True
        if now >= self._next_heartbeat:
            self._next_heartbeat, self._heartbeat_due = now + self.config.heartbeat_s, True
        return False

    def _has_quorum_contact(self, now: float, quiet_s: float) -> bool:
        """Whether the leader may stay in office although no quorum has acknowledged an append for
        `quiet_s`. Followers that reply to probes are only waiting for their disks, which would
        delay an election even more."""
        fallback_s = self.config.leader_fallback_s + 2 * self.timing.round_trip_s
        is_answered = now - self._replication.quorum_contact_at < fallback_s
        return is_answered and quiet_s < fallback_s + 2 * SYNC_MAX_S

    def _campaign(self, now: float) -> None:
        if not self.members.is_voter:
            self._unquiesce_leader(now)
            return
        round_number = self._election.start_round(now, self._core.term)
        if not self.members.peers:
            event = "started an election: this node is the only voter"
            self._inbound.report(self.term + 1, event, logging.DEBUG)
            self._core.campaign(())
            return
        if self._replication.connected:
            event = f"asked for pre-votes: {self._inbound.election_reason()}"
            self._inbound.report(self.term + 1, event, logging.DEBUG)
        end = self._log.last_index, self._log.last_term
        ask = (messages.PREVOTE, self.config.group_id, self._core.term + 1, *end, round_number)
        self._broadcast(self._replication.connected, ask)

    def _unquiesce_leader(self, now: float) -> None:
        """Sends a learner's term to the voters, in place of a pre-vote, so that a quiescent leader
        resumes its heartbeats."""
        self._election.restart_deadline(now)
        if self._core.term:
            message = (messages.TERM, self.config.group_id, self._core.term)
            for peer in self._replication.connected:
                self._outbox.send_synced((peer, message))

    def _probe(self, round_number: int, peers: tuple[NodeId, ...] | None = None) -> None:
        if round_number:
            message = (messages.PROBE, self.config.group_id, self._core.term, round_number)
            self._broadcast(self._replication.connected if peers is None else peers, message)

    def _broadcast(self, peers: tuple[NodeId, ...], message: tuple[object, ...]) -> None:
        for peer in peers:
            self._outbox.send_early((peer, message))

    def _finish_transfer(self) -> None:
        if self._replication.match_index(self._transfer_to) == self._log.last_index:
            message = (messages.TIMEOUT_NOW, self.config.group_id, self._core.term)
            self._outbox.send_early((self._transfer_to, message))

    def _force_election(self) -> None:
        """Transfers leadership to the most advanced follower. A replica of an old release that lost
        its disk can be repaired only by a newly elected leader; see `legacy_repair.py`."""
        self._legacy_repair.election_wanted = False
        best = max(self._replication.connected, key=self.applied_index_of, default=0)
        if not self._transfer_to and self.applied_index_of(best):
            self.transfer_leadership(best)
