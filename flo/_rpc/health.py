"""The state of a client's connections at one moment."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class NodeHealth:
    """The state of the client's connection to one node.

    Attributes:
        connected_for_s: The connection's age in seconds, or None while disconnected.
        unanswered: Requests without a response, including those of cancelled calls.
        round_trip_ms: The duration of the latest ping, or of opening the connection.
        failures: Consecutive failed connection attempts.
        last_error: Why the node is disconnected.
        retry_in_s: Seconds until the next connection attempt. A waiting call shortens it.
    """

    endpoint: str
    connected_for_s: float | None
    unanswered: int
    round_trip_ms: float | None
    failures: int
    last_error: str | None
    retry_in_s: float

    @property
    def connected(self) -> bool:
        """Whether the node is connected now."""
        return self.connected_for_s is not None


@dataclass(frozen=True, slots=True)
class ClientHealth:
    """A snapshot of a client's connections and calls, from `client.health`.

    Attributes:
        nodes: All nodes that the client knows.
        leaders_known: The number of partitions whose leader's address is known. Requests for the
            others go to any node.
        calls_in_flight: The number of calls in progress.
        calls_waiting: The number of calls queued because of `in_flight_max`.
        cluster_identity: The identity of the cluster that the client is pinned to, or None if the
            nodes report none.
    """

    nodes: tuple[NodeHealth, ...]
    partitions: int
    leaders_known: int
    calls_in_flight: int
    calls_waiting: int
    cluster_identity: str | None = None

    @property
    def connected(self) -> bool:
        """Whether any node is connected."""
        return any(node.connected for node in self.nodes)
