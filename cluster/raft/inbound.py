"""The receive filter, which decides what a peer's message may do to this replica.

Messages reach the consensus core only in a form and at a time that it handles safely; this module
handles everything else.
"""

import logging
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple, cast

from cluster.findings.rows import listed
from cluster.raft import messages
from cluster.raft.configuration import (
    Configuration,
    RecoveryElection,
    ReplicaId,
    encode_configuration,
)
from cluster.raft.election import LogEnd
from cluster.raft.history import TermStart, lacks, reuses_term
from cluster.raft.messages import MalformedMessageError
from cluster.raft.types import InvariantBrokenError, LogDivergedError, NodeId, Role
from cluster.storage.records import CONFIGURATION_KIND

if TYPE_CHECKING:
    from cluster.raft.core import ConsensusCore
    from cluster.raft.election import Election
    from cluster.raft.election_log import ElectionEventLogger
    from cluster.raft.journal import JournalAdapter, Truncation
    from cluster.raft.legacy_repair import LegacyReplicaRepair
    from cluster.raft.membership import Membership
    from cluster.raft.outbox import Outbox, WriteAheadLog
    from cluster.raft.reads import ReadIndex
    from cluster.raft.replication import Replication
    from cluster.raft.types import GroupConfig
    from cluster.storage.group_log import GroupLog
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.raft")

_LOG_IS_BEHIND: Final = "its log is behind this node's"
_LEVEL_AGAIN_S: Final = 1.0
"""How long a follower refuses entries after it failed to record a new feature level on disk."""


class _DeferredVote(NamedTuple):
    """A vote cast on a candidate's advance notice (VOTE_NOTICE), whose reply is withheld until the
    real vote request arrives."""

    candidate: NodeId
    request: messages.VoteRequest
    lsn: int
    reply: tuple[object, ...]


class InboundFilter:
    """Validates and dispatches the incoming Raft messages of one group."""

    def __init__(
        self,
        *,
        config: "GroupConfig",
        clock: "Clock",
        wal: "WriteAheadLog",
        log: "GroupLog",
        journal: "JournalAdapter",
        election: "Election",
        replication: "Replication",
        reads: "ReadIndex",
        outbox: "Outbox",
        members: "Membership",
        legacy_repair: "LegacyReplicaRepair",
        note_level: "Callable[[int], bool]",
        election_log: "ElectionEventLogger",
    ) -> None:
        self._election_log = election_log
        self._config = config
        self._group_id = config.group_id
        self._members = members
        self._signature: tuple[object, ...] = (config.replica_number,) * bool(config.replica_number)
        """The suffix of this replica's replies: its replica number, by which peers tell a recreated
        replica from its predecessor on the node. Empty if the number is 0."""
        self._candidate = 0
        """The replica number of the candidate whose vote request is being handled; the vote echoes
        it, so that a replica recreated on the candidate's node cannot count that vote."""
        self._notice: messages.VoteRequest | None = None
        """The advance copy of a vote request (VOTE_NOTICE) that is being handled, if any. A vote
        granted meanwhile is withheld until the real request arrives."""
        self._held_vote: _DeferredVote | None = None
        self._clock = clock
        self._wal = wal
        self._log = log
        self._journal = journal
        self._election = election
        self._replication = replication
        self._reads = reads
        self._outbox = outbox
        self.applied_index = 0
        """A copy of the group's applied index, for append replies."""
        self._note_level = note_level
        self._take_from = 0.0
        """No entries are accepted before this time, since a new feature level could not be recorded
        on disk."""
        self._core: ConsensusCore
        self._voters: set[tuple[int, NodeId]] = set()
        self._recovery: RecoveryElection | None = None
        self._missing_votes: set[ReplicaId] = set()
        self._handling: messages.Append | None = None
        self._verified = (0, 0)
        """(term, index): up to this index the log agrees with that of the term's leader."""
        self._legacy_repair = legacy_repair
        self.timeout_now_term = 0
        """The last term whose leader asked this replica to take over."""
        self.elections = 0
        """How often this replica has stood for election against others."""
        self._handlers: dict[object, Callable[[NodeId, list[object]], None]] = {
            messages.VOTE: self._on_vote,
            messages.VOTE_NOTICE: self._on_vote_notice,
            messages.VOTE_REPLY: self._on_vote_reply,
            messages.PREVOTE: self._on_prevote,
            messages.PREVOTE_REPLY: self._on_prevote_reply,
            messages.TIMEOUT_NOW: self._on_timeout_now,
            messages.TERM: self._on_term,
            messages.APPEND_PROGRESS: self._on_append_progress,
            messages.LEARN: legacy_repair.on_learn,
        }

    def attach(self, core: "ConsensusCore") -> None:
        """Connects the consensus core. It is no constructor argument, since the core is built after
        this filter."""
        self._core = core
        self._legacy_repair.attach(core)

    def step(self, sender: NodeId, message: list[object]) -> bool:
        """Validates and dispatches a peer's Raft message. Returns false if no further work is
        needed before the next tick. Raises as `RaftGroup.step` does."""
        head = message[0] if message else None
        if type(head) is not int:
            raise MalformedMessageError(f"unknown message kind {head!r}")
        kind: int = head
        fields, core = message[2:], self._core
        if kind == messages.APPEND:
            self._on_append(sender, fields)
        elif kind == messages.APPEND_REPLY:
            self._on_append_reply(sender, fields)
            is_news = self._replication.match_index(sender) > core.commit_index
            return is_news or self._replication.has_more(sender) or not core.is_leader
        elif kind == messages.PROBE:
            self._on_probe(sender, fields)
        elif kind == messages.PROBE_REPLY:
            self._on_probe_reply(sender, fields)
            return self._reads.has_ready or not core.is_leader
        elif kind in self._handlers:
            self._replication.unquiesce(sender)
            self._handlers[kind](sender, fields)
        else:
            raise MalformedMessageError(f"unknown message kind {kind!r}")
        return True

    def report(self, term: int, event: str, level: int = logging.INFO) -> None:
        """Logs an event of an election."""
        self._election_log.add(self._group_id, term, event, level)

    # --- append_entries, follower's side ---

    def _on_append(self, sender: NodeId, fields: list[object]) -> None:
        history = messages.take_history(fields) if len(fields) == 7 else None
        append = messages.decode_append(fields)
        core, log = self._core, self._log
        if append.term < core.term:
            self._send_term(sender)
            return
        if history is not None:
            self._check_history(append.term, history)
        if append.term == core.term and core.leader not in (0, sender):
            raise InvariantBrokenError(
                f"nodes {core.leader} and {sender} both lead term {core.term}"
            )
        now, nbytes = self._clock.monotonic(), 0
        for entry in append.entries:
            nbytes += len(entry[0])
        if nbytes and not self._has_capacity(nbytes, now):
            # The disk is full: accept the heartbeat, but no entries.
            append.entries = []
        elif append.level and not self._note_level(append.level):
            self._take_from = now + _LEVEL_AGAIN_S
            append.entries = []
        self._election.note_leader_contact(now)
        is_at_end = append.prev_index == log.last_index and append.prev_term == log.last_term
        if is_at_end and append.term == core.term and sender == core.leader:
            self._follow(sender, append)
        else:
            self._compare(sender, append)

    def _follow(self, leader: NodeId, append: messages.Append) -> None:
        """Fast path of append_entries: the known leader's entries follow the end of the log."""
        for data, _, term in append.entries:
            self._core.append(data, term)
        last_index = self._log.last_index
        self._core.commit(min(append.commit, last_index))
        self._reply(leader, append, last_index + 1, reset=False, success=True)

    def _compare(self, sender: NodeId, append: messages.Append) -> None:
        if self._core.is_leader:
            self.report(append.term, f"stepped down: node {sender} is the new leader")
        self._check_committed(append.term, append.prev_index, append.prev_term)
        for _, index, term in append.entries:
            self._check_committed(append.term, index, term)
        self._handling = append
        self._core.receive(
            sender,
            {
                "type": "append_entries",
                "term": append.term,
                "commit_index": append.commit,
                "entries": append.entries,
                "prevLogIdx": append.prev_index,
                "prevLogTerm": append.prev_term,
            },
        )
        self._handling = None
        truncation, self._journal.truncation = self._journal.truncation, None
        if truncation is not None:
            self._report_truncation(sender, truncation)

    def _check_history(self, leader_term: int, history: list[TermStart]) -> None:
        """Raises LogDivergedError unless the leader may have all that this replica must keep."""
        index = max(self._core.commit_index, self._journal.guarded)
        if lacks(history, index, self._log.term_at(index) or 0):
            raise LogDivergedError(f"the leader of term {leader_term} lacks entry {index}")
        if reuses_term(history, self._journal.history()):
            raise LogDivergedError(f"the leader of term {leader_term} has another history")

    def _check_committed(self, leader_term: int, index: int, term: int) -> None:
        """Raises LogDivergedError if the leader's entry at `index` is not the committed one."""
        if index <= max(self._journal.committed, self._journal.guarded):
            own = self._log.term_at(index)
            if (term > self._log.base_term) if own is None else (term != own):
                raise LogDivergedError(
                    f"the leader of term {leader_term} contradicts committed entry {index}"
                )

    def _report_truncation(self, leader: NodeId, truncation: "Truncation") -> None:
        first, last, terms, new_term = truncation
        logger.info(
            "partition %d, term %d: truncated uncommitted %s of %s: the leader, node %d, has entry"
            " %d of term %d",
            self._group_id,
            self._core.term,
            f"entry {first}" if first == last else f"entries {first}-{last}",
            listed("term", terms),
            leader,
            first,
            new_term,
        )

    def core_sends(self, peer: NodeId, message: Mapping[str, object]) -> None:
        """Translates an outgoing pysyncobj message (append reply, vote request or vote) to the wire
        format, and queues it for `peer`."""
        kind, group, term = message["type"], self._group_id, message.get("term")
        own = self._members.own.number
        if kind == "next_node_idx":
            self._reply_to_append(peer, message)
        elif kind == "request_vote":
            end = cast(int, message["last_log_index"]), cast(int, message["last_log_term"])
            self._outbox.send_synced((peer, (messages.VOTE, group, term, *end, own)))
            if self._election.timing.has_report_from(peer):
                self._outbox.send_early((peer, (messages.VOTE_NOTICE, group, term, *end, own)))
        elif kind == "response_vote":
            vote: tuple[object, ...] = (messages.VOTE_REPLY, group, term)
            if own or self._candidate:
                vote += (self._candidate, own)
            if self._notice is None:
                self._outbox.send_synced((peer, vote))
            else:
                self._held_vote = _DeferredVote(peer, self._notice, self._outbox.needed_lsn(), vote)
            self._election.voted(self._clock.monotonic(), peer)
            self.report(cast(int, term), f"voted for node {peer}: its log is up to date")
        else:
            raise InvariantBrokenError(
                f"the Raft library sent an unexpected message of kind {kind!r}"
            )

    def _reply_to_append(self, peer: NodeId, message: Mapping[str, object]) -> None:
        # The core's reply has no term and no reference to the message it answers.
        append = self._handling
        if append is None:
            raise InvariantBrokenError(
                "the Raft library replied to an append_entries that was never received"
            )
        next_index = cast(int, message["next_node_idx"])
        reset, success = bool(message["reset"]), bool(message["success"])
        if reset and not self._has_capacity(self._config.message_bytes, self._clock.monotonic()):
            # Do not ask for entries while the disk is full: they would be refused, and asked for
            # again at once.
            reset = False
        elif reset and self._log.term_at(append.prev_index) is not None:
            next_index = self._first_to_resend(append.prev_index, append.term)
        self._reply(peer, append, next_index, reset=reset, success=success)

    def _reply(
        self, peer: NodeId, append: messages.Append, next_index: int, *, reset: bool, success: bool
    ) -> None:
        if success:
            self._note_verified(next_index - 1, append.term)
        reply: tuple[object, ...] = (
            messages.APPEND_REPLY,
            self._group_id,
            append.term,
            append.sequence,
            next_index,
            reset,
            success,
            self.applied_index,
        )
        self._outbox.send_synced((peer, reply + self._signature))

    def _has_capacity(self, nbytes: int, now: float) -> bool:
        return now >= self._take_from and not self._log.is_full and self._wal.has_capacity(nbytes)

    def _first_to_resend(self, prev_index: int, term: int) -> int:
        """The next entry to request after entry `prev_index` turned out to have another term.

        The core would go back entry by entry. Here the whole run of entries with the wrong term is
        sent again, except those that are committed or were acknowledged to this leader, as they
        agree.
        """
        first = max(self._log.first_index_of_term_run(prev_index), self._journal.committed + 1)
        verified_term, index = self._verified
        return max(first, index + 1) if verified_term == term else first

    def _note_verified(self, index: int, term: int) -> None:
        verified_term, known = self._verified
        if verified_term != term or index > known:
            self._verified = (term, index)

    # --- append_entries, leader's side ---

    def _on_append_reply(self, sender: NodeId, fields: list[object]) -> None:
        number = messages.take_replica_number(fields, 6)
        reply = messages.decode_append_reply(fields)
        if self._is_about_my_leadership(reply.term):
            self._replication.on_reply(sender, reply, number)

    def _on_append_progress(self, sender: NodeId, fields: list[object]) -> None:
        reply = messages.decode_append_reply(fields)
        if self._is_about_my_leadership(reply.term):
            self._replication.on_progress(sender, reply)

    # --- elections ---

    def _on_vote(self, sender: NodeId, fields: list[object]) -> None:
        vote, held = messages.decode_vote(fields), self._held_vote
        if vote.term < self._core.term:
            self._send_term(sender)
        elif held is not None and held.candidate == sender and held.request == vote:
            self._held_vote = None
            self._outbox.send_after(held.lsn, (sender, held.reply))
        else:
            self._consider(sender, vote)
        refusal = self._vote_refusal(sender, vote)
        if refusal:
            self.report(vote.term, f"refused to vote for node {sender}: {refusal}")

    def _vote_refusal(self, sender: NodeId, vote: messages.VoteRequest) -> str:
        """Why a request that was just handled got no vote; "" if it got one."""
        voted_for = self._log.hard_state.voted_for
        if vote.term < self._core.term:
            return "this node is in a later term"
        if not voted_for:
            return _LOG_IS_BEHIND
        if voted_for == self._config.node_id:
            return "this node has voted for itself"
        return "" if voted_for == sender else f"this node has voted for node {voted_for}"

    def _on_vote_notice(self, sender: NodeId, fields: list[object]) -> None:
        """Casts a vote on a candidate's advance notice, so that both nodes sync in parallel. The
        reply waits for the real request: until then, a crash could cost the candidate its term, or
        entries that the notice claims."""
        self._notice = vote = messages.decode_vote(fields)
        try:
            self._consider(sender, vote)
        finally:
            self._notice = None

    def _consider(self, sender: NodeId, vote: messages.VoteRequest) -> None:
        if self._core.is_leader and vote.term > self._core.term:
            self.report(vote.term, f"stepped down: node {sender} has started an election")
        self._candidate = vote.round
        self._core.receive(
            sender,
            {
                "type": "request_vote",
                "term": vote.term,
                "last_log_index": vote.last_index,
                "last_log_term": vote.last_term,
            },
        )

    def _on_vote_reply(self, sender: NodeId, fields: list[object]) -> None:
        term, candidate, voter = messages.decode_vote_reply(fields)
        if candidate != self._members.own.number:
            return
        if self._recovery is not None and term == self._recovery.term:
            self._count_recovery_vote(self._recovery, ReplicaId(sender, voter))
            return
        if not self._members.counts(sender, voter):
            return
        if term != self._core.term or (term, sender) in self._voters:
            return  # The core counts messages, not voters.
        self._voters = {each for each in self._voters if each[0] == term}
        self._voters.add((term, sender))
        was_leader = self._core.is_leader
        self._core.receive(sender, {"type": "response_vote", "term": term})
        if self._core.is_leader and not was_leader:
            voters = sorted([self._config.node_id, *[node for _, node in self._voters]])
            self.report(term, f"won the election with the votes of {listed('node', voters)}")

    def start_recovery(self, election: RecoveryElection) -> None:
        own = self._members.own
        self.report(election.term, "started an election that needs all voters: too few are intact")
        self._recovery, self._missing_votes = election, set(election.voters)
        if election.term - 1 > self._core.term:
            self._core.step_down(election.term - 1)
        self._core.campaign(tuple([each.node for each in election.voters if each != own]))
        self._count_recovery_vote(election, own)

    def _count_recovery_vote(self, election: RecoveryElection, voter: ReplicaId) -> None:
        """The core, to which a majority is enough, gets no vote until all have arrived."""
        core, term = self._core, election.term
        if voter not in self._missing_votes or term != core.term:
            return
        self._missing_votes.remove(voter)
        if self._missing_votes:
            return
        for each in election.voters:
            if each != self._members.own:
                core.receive(each.node, {"type": "response_vote", "term": term})
        if core.is_leader:
            for data in election.entries:
                core.append(data, term)
            new = Configuration(election.voters, (), election.plan, term, self._log.last_index + 1)
            core.append(bytes([CONFIGURATION_KIND]) + encode_configuration(new), term)
            self._replication.begin_term(self._clock.monotonic())  # With the new ids.
            election.on_won()

    def _on_prevote(self, sender: NodeId, fields: list[object]) -> None:
        vote = messages.decode_vote(fields)
        core, now = self._core, self._clock.monotonic()
        refusal = self._prevote_refusal(sender, vote, now)
        granted = not refusal
        if granted:
            self.report(vote.term, f"granted node {sender} a pre-vote", logging.DEBUG)
        else:
            self.report(vote.term, f"refused node {sender} a pre-vote: {refusal}", logging.DEBUG)
        if granted and sender != core.leader:  # A leader that has resigned may hear nobody.
            self._election.withdraw_prevote(now, sender)
        reply: tuple[object, ...] = (
            messages.PREVOTE_REPLY,
            self._group_id,
            core.term,
            vote.round,
            granted,
        )
        self._outbox.send_early((sender, reply + self._signature))

    def _prevote_refusal(self, sender: NodeId, vote: messages.VoteRequest, now: float) -> str:
        """Why a pre-vote is refused; "" if it is granted."""
        core, log, election = self._core, self._log, self._election
        if vote.term <= core.term:
            return f"this node is in term {core.term} already"
        if LogEnd(vote.last_term, vote.last_index) < LogEnd(log.last_term, log.last_index):
            return _LOG_IS_BEHIND
        if core.is_leader:
            return "this node is the leader"
        is_linked = core.leader in self._members.linked
        if is_linked and election.has_live_leader(now, core.leader, core.term):
            return f"the leader, node {core.leader}, is alive"
        return "an election is in progress" if election.awaits_result(now, sender) else ""

    def _on_prevote_reply(self, sender: NodeId, fields: list[object]) -> None:
        counts = self._members.counts(sender, messages.take_replica_number(fields, 3))
        reply = messages.decode_prevote_reply(fields)
        if reply.term > self._core.term:
            self._adopt_term(reply.term, f"node {sender}")
        elif counts and self._election.count_reply(sender, reply, self._core.term):
            self._start_election(self.election_reason())

    def election_reason(self) -> str:
        """Why this replica's election deadline has passed."""
        leader = self._core.leader
        if self._core.role is Role.CANDIDATE:
            return "the last election had no result"
        if not leader:
            return "no leader is known"
        state = "silent" if leader in self._members.linked else "disconnected"
        return f"the leader, node {leader}, is {state}"

    def _on_timeout_now(self, sender: NodeId, fields: list[object]) -> None:
        term = messages.decode_term(fields)
        if term != self._core.term or sender != self._core.leader:
            return
        if sender not in self._members.linked:
            return  # Outdated. Without any connected peer the core would wait for ever.
        self.timeout_now_term = term
        self._start_election(f"node {sender} hands leadership over")

    def _start_election(self, reason: str) -> None:
        if self._members.is_voter:
            self.report(self._core.term + 1, f"started an election: {reason}")
            self.elections += 1
            self._core.campaign(self._members.peers)
            if not self._core.is_leader:
                self._election.voted(self._clock.monotonic(), self._config.node_id)

    # --- reads ---

    def _on_probe(self, sender: NodeId, fields: list[object]) -> None:
        probe = messages.decode_probe(fields)
        if probe.term < self._core.term:
            self._send_term(sender)
        elif probe.term == self._core.term and sender == self._core.leader:
            reply: tuple[object, ...] = (
                messages.PROBE_REPLY,
                self._group_id,
                probe.term,
                probe.round,
            )
            self._outbox.send_early((sender, reply + self._signature))

    def _on_probe_reply(self, sender: NodeId, fields: list[object]) -> None:
        counts = self._members.counts(sender, messages.take_replica_number(fields, 2))
        probe = messages.decode_probe(fields)
        if self._is_about_my_leadership(probe.term) and counts:
            self._reads.confirm(sender, probe.round)
            self._replication.on_probe_reply(sender)

    # --- terms ---

    def _on_term(self, sender: NodeId, fields: list[object]) -> None:
        term = messages.decode_term(fields)
        if term > self._core.term:
            self._adopt_term(term, f"node {sender}")

    def _is_about_my_leadership(self, term: int) -> bool:
        if term > self._core.term:
            self._adopt_term(term, "a follower")
        return term == self._core.term and self._core.is_leader

    def _adopt_term(self, term: int, source: str) -> None:
        if self._core.is_leader:
            self.report(term, f"stepped down: {source} is in a later term")
        self._core.step_down(term)

    def _send_term(self, peer: NodeId) -> None:
        # Tells a deposed leader or a late candidate the current term.
        message = (messages.TERM, self._group_id, self._core.term)
        self._outbox.send_synced((peer, message))
