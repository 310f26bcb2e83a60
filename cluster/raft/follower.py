"""The leader's replication progress for one follower."""

from collections import deque
from typing import Final

from cluster.raft.types import NodeId

UNKNOWN: Final = -1
"""A placeholder until a follower reports its replica number, which tells a recreated replica from
its predecessor on the same node."""


class FollowerProgress:
    """A follower's state in the view of the leader. It is reset when a term begins, and when
    another replica replies from the follower's node."""

    __slots__ = (
        "applied_index",
        "has_new_probe_reply",
        "has_new_reply",
        "in_flight",
        "in_flight_bytes",
        "is_quiescent",
        "is_voter",
        "last_append_succeeded",
        "last_contact_at",
        "match_index",
        "needs_snapshot",
        "next_index",
        "node",
        "probe_replied_at",
        "replica_number",
        "replied_in_term",
        "replied_on_connection",
        "resets_after",
    )

    def __init__(self, node: NodeId, replica_number: int) -> None:
        self.node = node
        self.replica_number = replica_number
        """Identifies which incarnation of the follower this record describes: a replica that is
        recreated on the same node gets a new number. While it is UNKNOWN, the follower gets
        heartbeats but no entries."""
        self.is_voter = False
        """Whether the newest configuration names this follower as a voter, and not just an earlier
        replica on its node. Only voters count towards a quorum."""
        self.begin(1, 0.0, 0)

    def begin(self, next_index: int, now: float, sequence: int) -> None:
        self.next_index = next_index
        """The index of the next entry to send. It advances on sending, and moves back after a
        rejection or a reconnect. Invariant: match_index < next_index <= the leader's last index +
        1."""
        self.last_contact_at = now
        """The time of the last tick that found a new append reply, or found the follower
        quiescent."""
        self.probe_replied_at = now
        """The time of the last tick that found a new probe reply. Probe replies do not wait for the
        follower's disk."""
        self.has_new_probe_reply = False
        """Whether a probe reply has arrived since the last tick, which clears the flag."""
        self.has_new_reply = False
        """Whether an append reply has arrived since the last tick, which clears the flag."""
        self.last_append_succeeded = False
        """Whether the follower's last append reply on this connection was a success. Cleared when
        the follower seems to have lost its leader, as when it requests a pre-vote."""
        self.is_quiescent = False
        """Whether node heartbeats replace this follower's per-group heartbeats. Implies that at the
        last tick its node was alive, `last_append_succeeded` held, and match_index == applied_index
        == the leader's last index."""
        self.replied_in_term = False
        """Whether the follower has replied to an append in this leader's term."""
        self.replied_on_connection = False
        """Whether the follower has replied to an append on the current connection, so that the
        leader knows whether the replica was recreated while disconnected. Implies
        `replied_in_term`."""
        self.match_index = 0
        """The highest index that the follower has acknowledged as durable in this term. It never
        decreases, except that a legacy repair resets it to 0."""
        self.applied_index = 0
        """The applied index in the follower's last reply of this term. It may exceed
        `match_index`."""
        self.resets_after = sequence
        """The sequence number of the last append sent before `next_index` was moved back or the
        follower reconnected. Rejections of appends up to this number are stale, and ignored."""
        self.needs_snapshot = False
        """Whether the follower needs entries that were compacted away. While true, it gets
        heartbeats but no entries."""
        self.forget_in_flight()

    def forget_in_flight(self) -> None:
        self.in_flight: deque[tuple[int, int]] = deque()
        """The last index and the size of each unacknowledged append. The indexes ascend, and are
        below `next_index`."""
        self.in_flight_bytes = 0
        """The sum of the sizes in `in_flight`. It exceeds the window by less than one message."""
