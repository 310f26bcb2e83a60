"""Decides when a replica campaigns: election deadline, pre-vote and fast failover.

A replica that cannot hear the leader must not depose it (Raft thesis section 9.6, row 26 of
DESIGN.md): before it raises its term it asks whether it could win. A peer agrees if the candidate's
log is up to date and the peer has no connected leader that it heard within the minimum timeout.
When the connection to the leader breaks, or its node falls silent, followers campaign in order of
rank, without waiting for a timeout.
"""

from dataclasses import dataclass
from math import inf
from random import Random

from cluster.raft.membership import Membership
from cluster.raft.pulses import Pulses
from cluster.raft.types import GroupConfig, NodeId


@dataclass(frozen=True, slots=True, order=True)
class LogEnd:
    """Ordered as Raft compares logs: the last term first, then the last index."""

    term: int
    index: int


class Election:
    """Timers and pre-vote of one replica, independent of messages and the core."""

    def __init__(
        self, config: GroupConfig, members: Membership, rng: Random, pulses: Pulses
    ) -> None:
        self._members = members
        self.is_vouched = False
        """At the last `watch`, pulses vouched for the leader: there is no deadline."""
        self._is_silent = False
        self._pulses = pulses
        self._group_id = config.group_id
        self._config = config
        self._rng = rng
        self._deadline = inf
        self._round = 0
        self._granted: set[NodeId] | None = None
        """Peers that granted the current pre-vote; None when there is none."""
        self._heard_leader_at = -inf
        self._has_given_way = False

    # --- the deadline ---

    @property
    def deadline(self) -> float:
        """When this replica next wants to campaign."""
        return self._deadline

    def restart_deadline(self, now: float) -> None:
        """Waits a whole random timeout, since a leader was heard, a vote given, or leadership
        lost."""
        low, high = self._config.election_min_s, self._config.election_max_s
        self._deadline = now + low + (high - low) * self._rng.random()
        self._granted = None
        self._has_given_way = False

    def heard_leader(self, now: float) -> None:
        self._has_given_way = False
        self._heard_leader_at = now
        if not self.is_vouched:
            self.restart_deadline(now)

    def watch(self, now: float, leader: NodeId, term: int) -> None:
        """Follows what the pulses say of the leader."""
        is_vouched = self._pulses.vouches(leader, self._group_id, term)
        is_silent = self._pulses.is_silent(leader)
        if is_vouched != self.is_vouched or is_silent != self._is_silent:
            if is_silent:
                self.hurry(now, leader=leader)
            else:
                self.restart_deadline(now)
            self.is_vouched, self._is_silent = is_vouched, is_silent

    def hurry(self, now: float, *, leader: NodeId) -> None:
        """Campaigns soon, as there is no leader: it is disconnected or silent, or none is known
        yet.

        `leader` is the lost one, 0 for none; the other followers are ranked without it.
        """
        followers = [node for node in self._members.voters if node != leader]
        rank = followers.index(self._config.node_id) if self._members.votes else len(followers)
        soon = now + rank * self._config.failover_step_s
        self._deadline = soon if self.is_vouched else min(self._deadline, soon)
        self.is_vouched = self._is_silent = False

    def leading(self) -> None:
        """A leader has no deadline."""
        self._deadline = inf
        self._granted = None
        self.is_vouched = self._is_silent = False

    def is_due(self, now: float) -> bool:
        return now >= self._deadline and not self.is_vouched

    # --- asking ---

    def start_round(self, now: float) -> int:
        """Begins a pre-vote round and returns its number. Without a majority it is repeated after a
        while."""
        self._round += 1
        self._granted = {self._config.node_id}
        low, high = self._config.prevote_retry_s
        self._deadline = now + low + (high - low) * self._rng.random()
        return self._round

    def count_grant(self, peer: NodeId, round_number: int) -> bool:
        """Counts a grant; true once the round is won, and only once."""
        if self._granted is None or round_number != self._round:
            return False
        self._granted.add(peer)
        if len(self._granted) < self._members.majority:
            return False
        self._granted = None
        return True

    # --- being asked ---

    def give_way(self, now: float, peer: NodeId) -> None:
        """Ends this replica's pre-vote, as it has granted that of a peer with a better rank. On
        busy nodes a round trip outlasts a step of rank, so both would stand and split the vote.

        It happens once for each election, as the peer may be unable to win.
        """
        voters, own = self._members.voters, self._config.node_id
        if self._granted is None or self._has_given_way or own not in voters:
            return
        if peer in voters[: voters.index(own)]:
            self._has_given_way, self._granted = True, None
            self._deadline = now + self._config.election_min_s / 2

    def has_live_leader(self, now: float, leader: NodeId, term: int) -> bool:
        """Whether a pre-vote must be refused because a connected leader is alive."""
        if self._pulses.is_late(leader):
            return False
        was_heard = now - self._heard_leader_at < self._config.election_min_s
        return was_heard or self._pulses.vouches(leader, self._group_id, term)
