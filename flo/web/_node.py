"""What the application asks of the node that it runs in; a client cannot tell it."""

from typing import Protocol, TypedDict


class Connected(TypedDict):
    """One client connection."""

    id: int
    protocol: str
    """flo, resp, http or websocket; "unknown" before its first bytes."""
    address: str
    library: str | None
    name: str | None
    connected_ms: int
    """When it was accepted, in unix milliseconds."""
    unanswered: int
    waiting: int
    """Blocked requests among the unanswered ones."""
    unsent_bytes: int


class Sample(TypedDict):
    """The requests to all nodes during one interval, which ends at `at_ms`."""

    at_ms: int
    requests_per_s: float
    failures_per_s: float
    p50_ms: float | None
    p99_ms: float | None


class HostNode(Protocol):
    def issues(self) -> list[str]:
        """Why the node is not ready, a sentence each."""
        ...

    async def metrics(self, accept: str) -> tuple[bytes, str]:
        """The body and content type of a scrape with this Accept header."""
        ...

    def rates(self) -> list[Sample]:
        """The last hour, oldest first."""
        ...

    def clients(self) -> list[Connected]:
        """This node's connections, oldest first."""
        ...

    def end_client(self, number: int) -> bool:
        """Disconnects a client; false if there is none with this id."""
        ...

    async def hand_over(self) -> list[int]:
        """Gives this node's leaderships to other nodes; returns the partitions that it still leads.

        They come back about a minute later, unless the node stops.
        """
        ...
