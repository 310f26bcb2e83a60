"""Lets a node of a release before 0.12.0 repair its lost disk, during an upgrade.

Such a replica has no id of its own. It does not vote, and its replies are not counted, until it has
a target: the last index of a leader that was elected after its arrival, and that all other replicas
have answered. DESIGN.md, "A lost disk", has the proof.
"""

from typing import TYPE_CHECKING

from cluster.raft import messages
from cluster.raft.types import NodeId

if TYPE_CHECKING:
    from cluster.raft.core import ConsensusCore
    from cluster.raft.outbox import Outbox
    from cluster.raft.replication import Replication
    from cluster.storage.group_log import GroupLog


class LegacyReplicaRepair:
    def __init__(
        self, group_id: int, *, log: "GroupLog", outbox: "Outbox", replication: "Replication"
    ) -> None:
        self.election_wanted = False
        """Whether this leader should hand over leadership so that a follower that lost its disk can
        be repaired. Only a leader elected after the repair began is sure to have every committed
        entry that the follower had acknowledged."""
        self._group_id = group_id
        self._log = log
        self._outbox = outbox
        self._replication = replication
        self._core: ConsensusCore
        self._arrivals: dict[NodeId, tuple[int, int]] = {}
        """Maps each node that is recovering from a lost disk (`--repair`) to the id of its latest
        attempt, and the term in which this replica first saw that id."""

    def attach(self, core: "ConsensusCore") -> None:
        self._core = core

    def on_learn(self, sender: NodeId, fields: list[object]) -> None:
        """Handles a LEARN message, in which a replica under repair asks for the log index that it
        must reach before it votes again."""
        arrival = messages.decode_learn(fields)
        core = self._core
        known = self._arrivals.get(sender)
        if known is None or known[0] != arrival:
            known = self._arrivals[sender] = (arrival, core.term)
        if not core.is_leader:
            return
        if core.term == known[1]:
            self.election_wanted = True
        elif self._replication.all_replied_in_term:
            target = (messages.LEARN_TARGET, self._group_id, core.term, arrival)
            self._outbox.send_early((sender, (*target, self._log.last_index)))
