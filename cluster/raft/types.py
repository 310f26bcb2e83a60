"""Types shared by the Raft layer and its callers."""

from dataclasses import dataclass, replace
from enum import IntEnum
from typing import Final, TypeAlias

NodeId = int
"""1..65535, unique in the cluster; 0 means none."""

ELECTION_TIMEOUT_S: Final = 0.5
"""The default minimum election timeout."""


class Role(IntEnum):
    """A replica's Raft role. The values equal pysyncobj's."""

    FOLLOWER = 0
    CANDIDATE = 1
    LEADER = 2


@dataclass(slots=True, init=False)
class LogPosition:
    """Position of a proposal in the log. It is committed if the entry applied there has *this*
    term."""

    term: int
    index: int

    def __init__(self, term: int, index: int) -> None:
        self.term = term
        self.index = index


Outgoing: TypeAlias = tuple[NodeId, tuple[object, ...]]
"""A peer, and a message for it. Several peers may get the same message object."""


class NotLeaderError(Exception):
    """This replica does not lead or is handing over; nothing was appended.

    `leader` is the node to try instead, 0 when unknown.
    """

    def __init__(self, leader: NodeId) -> None:
        super().__init__("not the leader" + (f"; node {leader} is the leader" if leader else ""))
        self.leader = leader


class NotNowError(Exception):
    """A membership change was refused as unsafe at present, for example because the previous one is
    not committed. Nothing was appended; see `RaftGroup.reconfigure`."""


class LogFullError(Exception):
    """The write-ahead log has no space; nothing was appended. A later attempt may succeed."""


class InvariantBrokenError(Exception):
    """An invariant of Raft or of our log is broken: this replica must stop."""


class LogDivergedError(InvariantBrokenError):
    """The leader lacks an entry that this replica knows to be committed: disks have lost it."""


@dataclass(frozen=True)
class GroupConfig:
    """The Raft settings of one replica of one partition. Times are in seconds.

    Election timeouts are drawn from [election_min_s, election_max_s); measured times are added to
    them (`timing.py`). `heartbeat_s` must stay below a third of `election_min_s`, or a single lost
    heartbeat starts elections.
    """

    group_id: int
    node_id: NodeId
    replicas: tuple[NodeId, ...]
    """The nodes of the bootstrap configuration, in order of preference."""
    election_min_s: float = ELECTION_TIMEOUT_S
    election_max_s: float = 1.0
    heartbeat_s: float = 0.1
    leader_fallback_s: float = 1.0
    """A leader that heard no majority for this long steps down."""
    failover_step_s: float = 0.05
    """The delay between the followers' campaigns after they lose the leader, which avoids split
    votes. They campaign in the order of the voter list."""
    prevote_retry_s: tuple[float, float] = (0.05, 0.1)
    window_bytes: int = 8 << 20
    """Unacknowledged bytes per follower."""
    message_bytes: int = 1 << 20
    """Maximum size of the entries in one append_entries message; a larger entry is sent alone."""
    replica_number: int = 0
    """Identifies this replica, together with `node_id`; see `configuration.ReplicaId`."""

    def with_timeout(self, least_s: float) -> "GroupConfig":
        """A copy with another minimum election timeout, and the timeouts derived from it."""
        return replace(
            self, election_min_s=least_s, election_max_s=2 * least_s, leader_fallback_s=2 * least_s
        )

    def __post_init__(self) -> None:
        if self.election_min_s <= 3 * self.heartbeat_s:
            raise ValueError(
                f"election_min_s ({self.election_min_s}) must be more than three times"
                f" heartbeat_s ({self.heartbeat_s})"
            )
        if self.election_max_s <= self.election_min_s:
            raise ValueError(
                f"election_max_s ({self.election_max_s}) must be above"
                f" election_min_s ({self.election_min_s})"
            )
