"""The leader's replication progress for one follower."""

from collections import deque
from typing import Final

from cluster.raft.types import NodeId

UNKNOWN: Final = -1
"""The replica number of a follower that has not reported its own yet."""


class FollowerProgress:
    """A follower's state in the view of the leader. It is reset when a term begins, and when
    another replica replies from the follower's node."""

    __slots__ = (
        "acked",
        "answered",
        "applied",
        "has_replied",
        "has_told",
        "heard_at",
        "in_flight",
        "in_flight_bytes",
        "is_content",
        "needs_snapshot",
        "next",
        "node",
        "number",
        "probed_at",
        "resets_after",
        "rests",
        "votes",
        "was_probed",
    )

    def __init__(self, node: NodeId, number: int) -> None:
        self.node = node
        self.number = number
        """The number of the replica that all other fields describe. While it is UNKNOWN, the
        follower gets heartbeats but no entries."""
        self.votes = False
        """Whether the newest configuration names this node and replica number as a voter. Only
        voters count towards a quorum."""
        self.begin(1, 0.0, 0)

    def begin(self, next_index: int, now: float, sequence: int) -> None:
        self.next = next_index
        """The index of the next entry to send. It advances on sending, and moves back after a
        rejection or a reconnect. Invariant: match_index < next_index <= the leader's last index +
        1."""
        self.heard_at = now
        """The time of the last tick that found a new append reply, or found the follower
        quiescent."""
        self.probed_at = now
        """The time of the last tick that found a new probe reply. Probe replies do not wait for the
        follower's disk."""
        self.was_probed = False
        """Whether a probe reply has arrived since the last tick, which clears the flag."""
        self.has_replied = False
        """Whether an append reply has arrived since the last tick, which clears the flag."""
        self.is_content = False
        """Whether the last append reply on this connection was a success, and no election or term
        message has followed it."""
        self.rests = False
        """Whether node heartbeats replace this follower's per-group heartbeats. Implies that at the
        last tick its node was alive, `last_append_succeeded` held, and match_index == applied_index
        == the leader's last index."""
        self.answered = False
        """Whether the follower has replied to an append in this leader's term."""
        self.has_told = False
        """Whether the follower has replied to an append on the current connection, which confirms
        `replica_number`. Implies `replied_in_term`."""
        self.acked = 0
        """The highest index that the follower has acknowledged as durable in this term. It never
        decreases, except that a legacy repair resets it to 0."""
        self.applied = 0
        """The applied index in the follower's last reply of this term. It may exceed
        `match_index`."""
        self.resets_after = sequence
        """The leader's send sequence number at the last rewind or reconnect. Rejections of appends
        up to this number are stale, and ignored."""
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
