"""Decides when a replica campaigns: election deadline, pre-vote and fast failover.

A replica that cannot hear the leader must not depose it (Raft thesis section 9.6):
before it raises its term it asks whether it could win. A peer agrees if the candidate's
log is up to date and the peer has no connected leader that it heard within the minimum timeout.
When the connection to the leader breaks, or its node falls silent, followers campaign in order of
rank, without waiting for a timeout. Timeouts grow with the measured round trips and syncs, and
with each election that fails.
"""

from dataclasses import dataclass
from math import inf
from random import Random
from typing import Final

from cluster.raft.heartbeats import NodeHeartbeats
from cluster.raft.membership import Membership
from cluster.raft.messages import PrevoteReply
from cluster.raft.types import GroupConfig, NodeId

_ROUNDS_KEPT: Final = 16
"""A pre-vote grant stays valid for this many rounds, about four seconds."""
_ROUND_DOUBLINGS_MAX: Final = 2
_ELECTION_DOUBLINGS_MAX: Final = 3


@dataclass(frozen=True, slots=True, order=True)
class LogEnd:
    """The position of a log's last entry, ordered as Raft compares logs: by term, then by index."""

    term: int
    index: int


class Election:
    """Timers and pre-vote of one replica, independent of messages and the core."""

    def __init__(
        self, config: GroupConfig, members: Membership, rng: Random, node_heartbeats: NodeHeartbeats
    ) -> None:
        self._members = members
        self.is_leader_confirmed = False
        """Whether, at the last check, the leader's node was alive and its heartbeats claimed this
        group's leadership. While true, the election deadline is ignored."""
        self._is_silent = False
        """Whether the leader's node had stopped sending messages at the last check; never true
        together with `is_leader_confirmed`."""
        self._node_heartbeats = node_heartbeats
        self.timing = node_heartbeats.timing
        self._group_id = config.group_id
        self._config = config
        self._rng = rng
        self._deadline = inf
        """The monotonic time of the next pre-vote round; `leading` makes it infinite."""
        self._round = 0
        """The number of the latest pre-vote round. It never decreases."""
        self._first_round = 0
        """The round number with which the current pre-vote began. Each retry of the requests is a
        new round, and grants from rounds before this one are ignored."""
        self._prevote_term = 0
        """This replica's term when the current pre-vote began. Grants count only in that term."""
        self._granted: dict[NodeId, int] | None = None
        """Peers whose last reply was a grant, with its round; None when there is no pre-vote."""
        self._retries = 0
        self._votes = 0
        """The number of votes cast since a leader was last known, for the election backoff."""
        self._voted_for: NodeId = 0
        """The candidate of the election in progress; 0 if there is none."""
        self._result_soonest = self._result_latest = 0.0
        """The two deadlines of the election in progress, before adding disk and network latency.
        Until `_result_soonest` this replica refuses pre-votes; until `_result_latest` it starts
        none."""
        self._leader_contact_at = -inf
        self._has_withdrawn_prevote = False

    # --- the deadline ---

    @property
    def deadline(self) -> float:
        """The monotonic time at which this replica starts its next pre-vote round."""
        return self._deadline

    def restart_deadline(self, now: float) -> None:
        """Resets the election timer to a random timeout and cancels any pre-vote. Called after
        leader contact, a vote, or a loss of leadership."""
        self._deadline = now + self._random_timeout_s() + 2 * self.timing.round_trip_s
        self._granted = None
        self._has_withdrawn_prevote = False

    def voted(self, now: float, candidate: NodeId) -> None:
        """Records a vote for `candidate`, and delays further campaigns until that election times
        out. The delay doubles with each failed election, up to a limit."""
        backoff = 1 << min(self._votes, _ELECTION_DOUBLINGS_MAX)
        self._votes += 1
        self._voted_for = candidate
        self._result_soonest = now + backoff * self._config.election_min_s
        self._result_latest = now + backoff * self._random_timeout_s()

    def _random_timeout_s(self) -> float:
        low, high = self._config.election_min_s, self._config.election_max_s
        return low + (high - low) * self._rng.random()

    def peer_lost(self, peer: NodeId) -> None:
        """Handles a peer's disconnect: stops waiting for an election in which the peer is the
        candidate. This replica's own candidacy continues while it reaches a majority, since a dead
        leader's connection may close late."""
        is_own = self._voted_for == self._config.node_id
        if self._voted_for == peer or (is_own and not self._reaches_majority()):
            self._voted_for = 0

    def _reaches_majority(self) -> bool:
        members = self._members
        linked = [node for node in members.peers if node in members.linked]
        heard = [node for node in linked if not self._node_heartbeats.is_silent(node)]
        return len(heard) + 1 >= members.majority

    def note_leader_contact(self, now: float) -> None:
        self._votes = self._voted_for = 0
        self._has_withdrawn_prevote = False
        self._leader_contact_at = now
        if not self.is_leader_confirmed:
            self.restart_deadline(now)

    def watch(self, now: float, leader: NodeId, term: int) -> None:
        """Updates the election deadline when the liveness of the leader's node changes. If its
        heartbeats have stopped, this replica campaigns soon; any other change restarts the
        timer."""
        is_leader_confirmed = self._node_heartbeats.confirms_leader(leader, self._group_id, term)
        is_silent = self._node_heartbeats.is_silent(leader)
        if is_leader_confirmed != self.is_leader_confirmed or is_silent != self._is_silent:
            if is_silent:
                self.campaign_soon(now, leader=leader)
            else:
                self.restart_deadline(now)
            self.is_leader_confirmed, self._is_silent = is_leader_confirmed, is_silent

    def campaign_soon(self, now: float, *, leader: NodeId) -> None:
        """Shortens the election deadline, staggered by rank, because the leader is
        disconnected, silent or unknown.

        `leader` is the lost one, 0 for none; the other followers are ranked without it.
        """
        followers = [node for node in self._members.voters if node != leader]
        rank = followers.index(self._config.node_id) if self._members.is_voter else len(followers)
        soon = now + rank * self._config.failover_step_s
        self._deadline = soon if self.is_leader_confirmed else min(self._deadline, soon)
        self.is_leader_confirmed = self._is_silent = False
        self._retries = 0

    def leading(self) -> None:
        """Cancels the election deadline and any pre-vote when this replica becomes leader."""
        self._votes = self._voted_for = 0
        self._deadline = inf
        self._granted = None
        self.is_leader_confirmed = self._is_silent = False

    def is_due(self, now: float) -> bool:
        if now < self._deadline or self.is_leader_confirmed:
            return False
        return not self._is_electing(now, self._result_latest)

    def _is_electing(self, now: float, until: float) -> bool:
        """Whether the election in which this replica last voted may still succeed. It takes at most
        two consecutive log syncs: the candidate's vote, then the votes of a majority."""
        if not self._voted_for or self._node_heartbeats.is_silent(self._voted_for):
            return False
        return now < until + 2 * self.timing.commit_s(now, self._members.peers)

    # --- requesting pre-votes ---

    def start_round(self, now: float, term: int) -> int:
        """Begins a pre-vote round and returns its number. Without a majority it is repeated, after
        a pause that grows."""
        self._round += 1
        if self._granted is None or term != self._prevote_term:
            self._granted, self._first_round, self._prevote_term = {}, self._round, term
            self._retries = 0
        backoff = 1 << min(self._retries // 2, _ROUND_DOUBLINGS_MAX)
        self._retries += 1
        low, high = self._config.prevote_retry_s
        self._deadline = now + backoff * (low + (high - low) * self._rng.random())
        return self._round

    def count_reply(self, peer: NodeId, reply: PrevoteReply, term: int) -> bool:
        """Counts a pre-vote reply; returns true, once, when a majority has granted the pre-vote.
        Replies to earlier rounds count too, as a round trip may take longer than a round."""
        granted, first = self._granted, max(self._first_round, self._round - _ROUNDS_KEPT)
        if granted is None or term != self._prevote_term or not first <= reply.round <= self._round:
            return False
        if not reply.granted:
            granted.pop(peer, None)
            return False
        granted[peer] = reply.round
        if len([each for each in granted.values() if each >= first]) + 1 < self._members.majority:
            return False
        self._granted = None
        return True

    # --- granting pre-votes ---

    def withdraw_prevote(self, now: float, peer: NodeId) -> None:
        """Cancels this replica's pre-vote after granting a pre-vote to a better-ranked peer. On
        busy nodes a round trip outlasts the delay between ranks, so both would campaign and split
        the vote.

        It happens once for each election, as the peer may be unable to win.
        """
        voters, own = self._members.voters, self._config.node_id
        if self._granted is None or self._has_withdrawn_prevote or own not in voters:
            return
        if peer in voters[: voters.index(own)]:
            self._has_withdrawn_prevote, self._granted = True, None
            self._deadline = now + self._config.election_min_s / 2 + 2 * self.timing.round_trip_s

    def awaits_result(self, now: float, requester: NodeId) -> bool:
        """Whether to refuse a pre-vote because the candidate that this replica voted for may still
        win. That candidate's own pre-vote is exempt, since it shows that the election has
        failed."""
        return requester != self._voted_for and self._is_electing(now, self._result_soonest)

    def has_live_leader(self, now: float, leader: NodeId, term: int) -> bool:
        """Whether a pre-vote must be refused because a connected leader is alive."""
        if self._node_heartbeats.is_late(leader):
            return False
        was_heard = now - self._leader_contact_at < self._config.election_min_s
        return was_heard or self._node_heartbeats.confirms_leader(leader, self._group_id, term)
