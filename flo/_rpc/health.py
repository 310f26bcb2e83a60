"""The state of a client's connections at one moment."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class NodeHealth:
    """The connection to one node.

    `connected_for_s` is None while it is not connected. Then `last_error` is the reason, `failures`
    the number of failed attempts in a row, and `retry_in_s` the backoff before the next, which a
    waiting program cuts short. `unanswered` counts requests without an answer, including those of
    cancelled calls. `round_trip_ms` is the time of the latest ping, or of opening the connection.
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
        """Whether requests can be sent to it now."""
        return self.connected_for_s is not None


@dataclass(frozen=True, slots=True)
class ClientHealth:
    """All nodes that the client knows, and its calls.

    For `leaders_known` of `partitions`, the client knows the leader's address; it sends other
    requests to any node. `calls_in_flight` are running; `calls_waiting`, beyond `in_flight_max`,
    are queued. `cluster_identity` is that of the cluster that the client keeps to, None while the
    nodes tell none.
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
