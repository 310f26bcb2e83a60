"""What the rest of the server may ask a replica of a Raft group; `group.py` changes it."""

from typing import TYPE_CHECKING

from cluster.raft.types import NodeId, Role

if TYPE_CHECKING:
    from cluster.raft.core import Core
    from cluster.raft.inbound import Inbound
    from cluster.raft.membership import Membership
    from cluster.raft.reads import ReadIndex
    from cluster.raft.replication import Replication
    from cluster.storage.group_log import GroupLog


class Standing:
    """The base of `RaftGroup`, which sets all attributes."""

    is_leader: bool
    """A plain attribute, because a put reads it a dozen times."""
    applied_index: int
    members: "Membership"
    _core: "Core"
    _log: "GroupLog"
    _inbound: "Inbound"
    _reads: "ReadIndex"
    _replication: "Replication"
    _transfer_to: NodeId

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
        """How often this replica has stood, and whether the last leader had asked it to."""
        return self._inbound.elections, self._inbound.asked_to_lead_after == self._core.term - 1

    @property
    def commit_index(self) -> int:
        """The last entry that is known to be committed and is synced on this replica."""
        return min(self._core.commit_index, self._log.durable_index)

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
        """Whether reads wait for which the next `advance` can probe the followers.

        Before the term's first entry is committed, the commit index may be outdated.
        """
        return (
            self._reads.has_waiting
            and self.is_leader
            and self._core.commit_index >= self._core.noop_index
        )

    def counts(self, peer: NodeId) -> bool:
        """As leader: whether the replica that answers on `peer` is a voter."""
        return self._replication.counts(peer)

    def level_of(self, peer: NodeId) -> int:
        """As leader: the last entry that `peer` has synced and applied, by its last reply."""
        return self._replication.level(peer)

    @property
    def needing_snapshot(self) -> list[NodeId]:
        """As leader: connected followers that need entries which the log no longer has."""
        return self._replication.needing_snapshot if self.is_leader else []

    @property
    def is_named(self) -> bool:
        """Whether this replica belongs to the group, and has applied the entry that says so."""
        return self.applied_index >= self.members.named_from

    @property
    def may_reconfigure(self) -> bool:
        """True for a leader that has committed an entry of its term, and the last configuration."""
        committed = max(self._core.noop_index, self.members.current.entry)
        return self.accepts_proposals and self._core.commit_index >= committed

    @property
    def followers(self) -> "Replication":
        return self._replication
