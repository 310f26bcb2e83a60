"""Configurations: which replicas of a group vote, and which only keep a copy."""

from collections.abc import Callable
from struct import Struct
from typing import Final, NamedTuple

from cluster.raft.types import NodeId

FOUNDING: Final = 0
"""The replica number of the replicas created at cluster bootstrap. A replica created later gets a
random number, which tells it from its predecessor on the same node."""
NUMBER_BITS: Final = 61
RENEWED_BITS: Final = 31
"""A replica that has forgotten entries draws these low bits of its number again, and so loses its
vote. The other bits tell it from a replica that began on an empty disk."""

_HEAD: Final = Struct("<QQQHH")  # term, index, plan, voters, learners
_REPLICA: Final = Struct("<HQ")


class ReplicaId(NamedTuple):
    """Identifies a replica by its node and replica number. A replica whose data was lost or deleted
    is recreated with a new, random number, which tells it from its predecessor on the node."""

    node: NodeId
    number: int

    def descends_from(self, other: "ReplicaId") -> bool:
        """Whether this is the same replica, possibly under a renewed id."""
        return self.node == other.node and (self.number ^ other.number) >> RENEWED_BITS == 0


class Configuration(NamedTuple):
    """A group's voters and learners, as a configuration entry records them. The bootstrap
    configuration has no log entry, and index 0."""

    voters: tuple[ReplicaId, ...]
    """The voting replicas, in order of preference for leadership; at most one per node."""
    learners: tuple[ReplicaId, ...] = ()
    plan: int = 0
    """The version of the placement plan from which the leader derived this configuration."""
    term: int = 0
    entry: int = 0
    """The log index of the configuration entry."""

    @property
    def nodes(self) -> tuple[NodeId, ...]:
        """The nodes with a replica, voters first."""
        return tuple(dict.fromkeys([each.node for each in self.voters + self.learners]))

    def names(self, replica: ReplicaId) -> bool:
        return replica in self.voters or replica in self.learners

    def names_ancestor(self, replica: ReplicaId) -> bool:
        """Like `names`, but also true if the replica has renewed its id since."""
        return any(replica.descends_from(each) for each in self.voters + self.learners)

    def is_after(self, other: "Configuration") -> bool:
        return (self.term, self.entry) > (other.term, other.entry)


class RecoveryElection(NamedTuple):
    """An election that needs the votes of all `voters`, whatever the configuration says."""

    term: int
    voters: tuple[ReplicaId, ...]
    plan: int
    entries: tuple[bytes, ...]
    """What the winner appends, before the configuration that names `voters` and `plan`."""
    on_won: Callable[[], None]


def founding_configuration(nodes: tuple[NodeId, ...]) -> Configuration:
    return Configuration(tuple([ReplicaId(node, FOUNDING) for node in nodes]))


def encode_configuration(configuration: Configuration) -> bytes:
    voters, learners, plan, term, entry = configuration
    head = _HEAD.pack(term, entry, plan, len(voters), len(learners))
    return head + b"".join([_REPLICA.pack(each.node, each.number) for each in voters + learners])


def decode_configuration(data: bytes) -> Configuration:
    """Decodes the payload of a configuration entry. Raises ValueError if it is malformed."""
    if len(data) < _HEAD.size:
        raise ValueError("a Raft configuration with a truncated header")
    term, entry, plan, voters, learners = _HEAD.unpack_from(data)
    if len(data) != _HEAD.size + (voters + learners) * _REPLICA.size:
        raise ValueError("a Raft configuration whose length does not match its header")
    replicas = tuple([ReplicaId(*each) for each in _REPLICA.iter_unpack(data[_HEAD.size :])])
    if not voters or len({each.node for each in replicas[:voters]}) != voters:
        raise ValueError("a Raft configuration without voters, or with two replicas on one node")
    return Configuration(replicas[:voters], replicas[voters:], plan, term, entry)
