"""What the application asks of the node that it runs in; a client cannot tell it."""

from typing import Protocol, TypeAlias, TypedDict

Denial: TypeAlias = tuple[int, str, str]
"""Status, code and detail of a problem."""


class ConnectionInfo(TypedDict):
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
    key: str | None
    """The name of its API key."""


class RequestRateSample(TypedDict):
    """The requests to all nodes during one interval, which ends at `at_ms`."""

    at_ms: int
    requests_per_s: float
    failures_per_s: float
    p50_ms: float | None
    p99_ms: float | None


class HttpCaller(Protocol):
    """Who sends a request. A node puts it into the ASGI scope as "flo.visitor"."""

    @property
    def is_key_required(self) -> bool: ...

    def refuse_key(self, header: bytes | None) -> Denial | None:
        """Takes the key of an Authorization header. The node ends the request when that key is
        withdrawn."""
        ...

    def refuse_right(self, right: int, namespace: bytes | None, what: str) -> Denial | None:
        """None stands for all namespaces; with the right 0 any key will do."""
        ...

    def rights(self) -> tuple[str | None, int, dict[bytes, int]]:
        """The name of the key, its permission in all namespaces, and higher ones in single ones."""
        ...

    def audit(self, action: str, name: bytes) -> None:
        """Records something that needs `admin` and is no request of the client."""
        ...


class MultiProcessHostNode(Protocol):
    """The methods of `HostNode` for all members of a `flo node --processes`."""

    async def issues(self) -> list[str]: ...

    async def metrics(self, accept: str, only: frozenset[bytes] | None) -> tuple[bytes, str]: ...

    async def hand_over(self) -> list[int]: ...


class HostNode(Protocol):
    def machine_at(self, port: int) -> MultiProcessHostNode | None:
        """The node's machine, if its members share this port."""
        ...

    def serving_issues(self) -> list[str]:
        """Why clients should use another node, a sentence each."""
        ...

    def issues(self) -> list[str]:
        """Why the node is not ready, a sentence each."""
        ...

    async def metrics(self, accept: str, only: frozenset[bytes] | None) -> tuple[bytes, str]:
        """The body and content type of a scrape with this Accept header. With `only`, it has no
        series of other namespaces."""
        ...

    def rates(self) -> list[RequestRateSample]:
        """The last hour, oldest first."""
        ...

    def clients(self) -> list[ConnectionInfo]:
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
