"""Tracks a Raft group's membership: the newest configuration in its log, committed or not.

Any replica answers vote and append requests, but only replies from the voters of the requester's
newest configuration count. A replica recreated on an empty disk has a new id, so it cannot vote or
acknowledge in its predecessor's place.
"""

from typing import TYPE_CHECKING, Final

from cluster.raft.configuration import (
    Configuration,
    ReplicaId,
    decode_configuration,
    founding_configuration,
)
from cluster.raft.types import GroupConfig, NodeId

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.storage.records import RaftLogEntry

_NEVER: Final = 1 << 61


def _ignore_change() -> None:
    """The default `on_change` callback, which ignores a change of configuration."""


class Membership:
    """Tracks a group's current configuration. `applied` is the configuration in the replica's
    state, if any; `entries` are the configuration entries in its log."""

    def __init__(
        self, config: GroupConfig, applied: Configuration | None, entries: "Sequence[RaftLogEntry]"
    ) -> None:
        self.own = ReplicaId(config.node_id, config.replica_number)
        self.on_change: Callable[[], None] = _ignore_change
        self.linked: set[NodeId] = set()
        """All connected nodes, whether they have a replica or not."""
        self.current = applied or founding_configuration(config.replicas)
        """The newest configuration, committed or not; always the last item of `_known`."""
        self._known = [self.current]
        self._numbers: dict[NodeId, int] = {}
        self.voters: tuple[NodeId, ...] = ()
        """The nodes of the voters, in order of preference."""
        self.peers: tuple[NodeId, ...] = ()
        """The nodes of the voters, except this node."""
        self.majority = 0
        """The quorum size: len(voters) // 2 + 1."""
        self.is_voter = False
        """Whether the newest configuration names this replica as a voter, and not just an earlier
        replica on the same node."""
        self.named_from = _NEVER
        """The log index from which all configurations include this replica; `_NEVER` if the current
        configuration does not."""
        self._derive()
        for entry in entries:
            if entry.index > self.current.entry:
                self.added(entry.data)

    @property
    def is_outdated(self) -> bool:
        """Whether the configuration names this replica only by an id that it has given up."""
        return not self.current.names(self.own) and self.current.names_ancestor(self.own)

    def counts(self, node: NodeId, number: int) -> bool:
        """Whether the responses of this replica count towards a majority."""
        return self._numbers.get(node, -1) == number

    def at(self, index: int) -> Configuration:
        """The configuration in force at `index`, which must not precede the applied index."""
        for each in reversed(self._known):
            if each.entry <= index:
                return each
        return self._known[0]

    def added(self, data: bytes) -> None:
        """Activates a configuration entry that was appended to the log."""
        self._known.append(decode_configuration(data[1:]))
        self._derive()

    def truncated(self, index: int) -> None:
        """Notes that the entries from `index` on have left the log."""
        if self.current.entry >= index:
            self._known = [each for each in self._known if each.entry < index]
            self._derive()

    def is_one_step(self, voters: tuple[ReplicaId, ...]) -> bool:
        """Whether at most one voter comes or goes, so that old and new majorities overlap, and no
        node gets two votes."""
        has_one_each = len({each.node for each in voters}) == len(voters)
        return has_one_each and len(set(voters) ^ set(self.current.voters)) <= 1

    def _derive(self) -> None:
        current = self.current = self._known[-1]
        self._numbers = {each.node: each.number for each in current.voters}
        self.voters = tuple(self._numbers)
        self.peers = tuple([node for node in self.voters if node != self.own.node])
        self.majority = len(self.voters) // 2 + 1
        self.is_voter = self.counts(self.own.node, self.own.number)
        is_named = current.names(self.own)
        self.named_from = min(self.named_from, current.entry) if is_named else _NEVER
        self.on_change()
