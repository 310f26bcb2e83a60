"""Settings of the peer network with their validation, and the interface of its user."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from cluster.peers.frames import DEFAULT_FRAME_BYTES_MAX
from cluster.peers.identity import PeerIdentity, PeerRefusal
from cluster.peers.packing import Message
from cluster.util.addresses import Address


@dataclass(frozen=True, slots=True)
class PeerConfig:
    """Raises ValueError, naming both settings, when two of them are incompatible."""

    identity: PeerIdentity
    listen: Address | None
    """None for a node that accepts no peers."""
    peers: Mapping[int, Address]
    """Peer addresses of the other nodes at the start."""
    secret: bytes | None = None
    """The content of the secret file. Without it, only peers on the loopback interface are
    accepted."""
    frame_bytes_max: int = DEFAULT_FRAME_BYTES_MAX
    """Maximum size of the messages in one frame, and so of one message; must be the same on every
    node."""
    unsent_bytes_max: int = 32 << 20
    """Maximum bytes waiting for a peer that does not read; beyond it, the connection is closed."""
    ping_interval_s: float = 0.5
    dead_after_s: float = 2.0
    """A connection is closed when nothing was received for this long; it may take a ping interval
    longer."""
    connect_timeout_s: float = 2.0
    handshake_timeout_s: float = 5.0
    redial_first_s: float = 0.1
    redial_max_s: float = 1.0
    first_node: int = 0
    """The node that has bootstrapped the cluster alone, if one has. After the loss of its disk it
    learns only from a dial that the cluster exists."""
    first_node_redial_s: float = 0.2
    """The longest pause while that node takes no connection."""
    await_dial_s: float = 1.5
    """How long a node with a higher id has to dial before this one does. It may look for this node
    at a former address."""
    unauthenticated_max: int = 64
    """Maximum accepted connections with an unfinished handshake; further ones are closed at
    once."""
    socket_folder: Path | None = None
    """Where the members of this machine have their Unix sockets."""

    def __post_init__(self) -> None:
        if self.identity.node_id in self.peers:
            raise ValueError(f"node {self.identity.node_id} is listed among its own peers")
        if self.unsent_bytes_max < self.frame_bytes_max:
            raise ValueError(
                f"unsent_bytes_max ({self.unsent_bytes_max}) must be at least "
                f"frame_bytes_max ({self.frame_bytes_max})"
            )
        # A peer that sends nothing else pings at least every second interval.
        if self.dead_after_s < 3 * self.ping_interval_s:
            raise ValueError(
                f"dead_after_s ({self.dead_after_s}) must be at least three times "
                f"ping_interval_s ({self.ping_interval_s})"
            )
        if not 0 < self.redial_first_s <= self.redial_max_s:
            raise ValueError(
                f"redial_first_s ({self.redial_first_s}) must be above 0 and at most "
                f"redial_max_s ({self.redial_max_s})"
            )

    @property
    def silent_ticks_max(self) -> int:
        """`dead_after_s` as a number of ping intervals."""
        return math.ceil(self.dead_after_s / self.ping_interval_s)


class PeerHandler(Protocol):
    """The user of the network. All methods are called from the event loop; never from inside `send`
    or `flush`, nor after `close` was called."""

    def verify(self, identity: PeerIdentity) -> PeerRefusal | None:
        """Checks a peer that has proved to know the secret; None accepts it. Must not raise."""
        ...

    def on_connected(self, node_id: int, client_address: str) -> None:
        """Both sides have accepted each other; messages can be sent from now on."""
        ...

    def on_disconnected(self, node_id: int) -> None:
        """The connection is lost. Messages sent on it may or may not have arrived."""
        ...

    def on_messages(self, node_id: int, messages: list[Message]) -> None:
        """The messages of one frame, in order; at least one. They are from one turn of the peer."""
        ...

    def on_refused(self, node_id: int, refused: PeerRefusal) -> None:
        """That node refused this one. Called once, and again when the reason changes."""
        ...
