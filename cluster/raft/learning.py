"""Learning: how a replica whose disk was lost catches up before it votes or acknowledges.

It has forgotten its votes and acknowledgements, so a majority that includes it may not be a real
one. It follows the leader, but does not vote or confirm reads, and its replies report progress
without being counted. Learning ends when a leader that was elected after the replica's arrival, and
without its vote, has sent it everything up to the last index that this leader had at the time. Such
a leader's log has every committed entry, and so everything that this replica can have acknowledged.
A leader from before transfers its leadership; if too few others are left for an election, the group
stays without a leader.

Lost votes need another rule: a candidate of a later term than that leader's may still hold an old
vote of this replica. So all other replicas must have answered the leader first: from then on they
campaign only in terms after that vote. DESIGN.md, "A lost disk", has the proof.
"""

from typing import TYPE_CHECKING, NamedTuple

from cluster.raft import messages
from cluster.raft.types import NodeId

if TYPE_CHECKING:
    from cluster.raft.core import Core
    from cluster.raft.outbox import Outbox
    from cluster.raft.replication import Replication
    from cluster.storage.group_log import GroupLog

ASK_EVERY_S = 0.5


class Target(NamedTuple):
    """Learning ends when the leader of `term` has sent this replica the entries up to
    `last_index`."""

    term: int
    last_index: int


class Learner:
    """The state of a learning replica, which survives when the replica's objects are replaced.

    `arrival` identifies this start of the node, so that others can tell it from earlier ones.
    """

    def __init__(self, arrival: int) -> None:
        self.arrival = arrival
        self.target: Target | None = None
        self.ask_at = 0.0

    def is_done(self, verified: tuple[int, int], durable_index: int) -> bool:
        """`verified` is the term and index up to which the log agrees with that term's leader."""
        if self.target is None:
            return False
        term, index = verified
        return term == self.target.term and min(index, durable_index) >= self.target.last_index


class Learning:
    """Both sides of learning in one group. `learner` is None unless this replica lost its disk."""

    def __init__(
        self,
        group_id: int,
        learner: Learner | None,
        *,
        log: "GroupLog",
        outbox: "Outbox",
        replication: "Replication",
    ) -> None:
        self.learner = learner
        self.election_wanted = False
        """As leader: true if a learner needs a leader that was elected after its arrival."""
        self._group_id = group_id
        self._log = log
        self._outbox = outbox
        self._replication = replication
        self._core: Core
        self._arrivals: dict[NodeId, tuple[int, int]] = {}
        """By node, the last known arrival and the term in which it was first seen; not kept across
        restarts."""

    def attach(self, core: "Core") -> None:
        self._core = core

    # --- the learner's side ---

    def ask(self, now: float) -> None:
        """Asks all connected peers for a target from time to time."""
        learner = self.learner
        if learner is None:
            return
        if learner.target is not None and learner.target.term != self._core.term:
            learner.target = None
        if learner.target is None and now >= learner.ask_at:
            learner.ask_at = now + ASK_EVERY_S
            message = (messages.LEARN, self._group_id, learner.arrival)
            for peer in self._replication.connected:
                self._outbox.send_early((peer, message))

    def on_target(self, sender: NodeId, fields: list[object]) -> None:
        """Handles a leader's answer, which tells where learning ends."""
        target = messages.decode_learn_target(fields)
        core, learner = self._core, self.learner
        if learner is None or target.arrival != learner.arrival:
            return
        if target.term == core.term and sender == core.leader and learner.target is None:
            learner.target = Target(target.term, target.last_index)

    # --- the others' side ---

    def on_learn(self, sender: NodeId, fields: list[object]) -> None:
        """Handles the request of a peer that lost its disk."""
        arrival = messages.decode_learn(fields)
        core = self._core
        known = self._arrivals.get(sender)
        if known is None or known[0] != arrival:
            known = self._arrivals[sender] = (arrival, core.term)
        if not core.is_leader:
            return
        if core.term == known[1]:
            self.election_wanted = True
        elif self._replication.all_have_answered:
            target = (messages.LEARN_TARGET, self._group_id, core.term, arrival)
            self._outbox.send_early((sender, (*target, self._log.last_index)))
