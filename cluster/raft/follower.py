"""What a leader knows of the replica on one other node."""

from collections import deque
from typing import Final

from cluster.raft.types import NodeId

UNKNOWN: Final = -1
"""In place of a replica's number."""


class FollowerProgress:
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
        """Of the replica that all other fields are about. It gets no entries while UNKNOWN."""
        self.votes = False
        self.begin(1, 0.0, 0)

    def begin(self, next_index: int, now: float, sequence: int) -> None:
        self.next = next_index
        self.heard_at = now
        self.probed_at = now
        """When it last answered a probe, for which it needs no disk."""
        self.was_probed = False
        """It has answered one since `probed_at`."""
        self.has_replied = False
        """It has replied since `heard_at`."""
        self.is_content = False
        """Its last word, on this connection, was an acknowledgement."""
        self.rests = False
        """It has applied the whole log, and node heartbeats stand for its heartbeats and
        replies."""
        self.answered = False
        """It has replied since this replica became leader."""
        self.has_told = False
        """It has done so on this connection."""
        self.acked = 0
        """Highest index that it has acknowledged as durable, since this replica became leader."""
        self.applied = 0
        """Applied index in its last reply, since this replica became leader."""
        self.resets_after = sequence
        """Resets that answer a sequence number up to this one are outdated."""
        self.needs_snapshot = False
        """True if the log no longer has its next entry; it still gets heartbeats."""
        self.forget_in_flight()

    def forget_in_flight(self) -> None:
        self.in_flight: deque[tuple[int, int]] = deque()
        self.in_flight_bytes = 0
