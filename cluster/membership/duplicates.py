"""Keeps out a node that runs on a copy of a member's data directory, beside that member."""

from __future__ import annotations

from enum import Enum, auto
from math import inf
from typing import TYPE_CHECKING, Final

from cluster.peers.identity import PeerRefusal, RefusalCode

if TYPE_CHECKING:
    from cluster.peers.identity import PeerIdentity
    from cluster.raft.heartbeats import NodeHeartbeats
    from cluster.raft.types import NodeId
    from cluster.util.clock import Clock

_PROOF_S: Final = 2.0
"""The link of a node that has just restarted may still deliver messages, but not for so long."""
_FORGET_S: Final = 10.0
_ORIGINAL_S: Final = 3.0
"""Running peers connect within this time after a start."""
_BARRED_MAX: Final = 1024
CLONE_ADVICE: Final = (
    "To replace the member, start the node on an empty directory. To run a separate cluster on"
    " copies, name only their addresses in --cluster and --join"
)


class Arrival(Enum):
    """What the log marks of a peer say about its directory."""

    USUAL = auto()
    """It is new to this node, or has the address that this node knows."""
    MOVED = auto()
    """It has a new address, and all that it is known to have written at the former one."""
    CLONE = auto()


class DuplicateNodeDetector:
    def __init__(self, clock: Clock, node_heartbeats: NodeHeartbeats) -> None:
        self._clock = clock
        self._node_heartbeats = node_heartbeats
        self._refused: dict[NodeId, tuple[float, float]] = {}
        """The first and the last refusal during the present link of a node."""
        self._doubles: dict[NodeId, int] = {}
        """By node, the last start that has provably run beside the connected one."""
        self._barred: dict[int, float] = {}
        """Until when a start is refused, by its id."""
        self._moves_from = inf

    def refuse(self, identity: PeerIdentity, linked: PeerIdentity | None) -> PeerRefusal | None:
        """`linked` is the connected node with the same id."""
        node_id, now = identity.node_id, self._clock.monotonic()
        self._moves_from = min(self._moves_from, now + _ORIGINAL_S)
        if linked is None or linked.incarnation != identity.incarnation:
            return self._refuse_barred(identity, now)
        if linked.start_id == identity.start_id or self._node_heartbeats.is_silent(node_id):
            return self._refuse_barred(identity, now)
        first, last = self._refused.get(node_id, (now, now))
        self._refused[node_id] = (first if now < last + _FORGET_S else now), now
        if first + _PROOF_S <= now < last + _FORGET_S:
            self._doubles[node_id] = identity.start_id
        return PeerRefusal(
            RefusalCode.NOT_READY,
            f"node {node_id} is already connected, from {linked.client_address}, with the same"
            f" directory identity as {identity.client_address}: unless it has just restarted, stop"
            " the one that runs on a copy of the data directory",
        )

    def admits(self, identity: PeerIdentity, arrival: Arrival) -> bool:
        """Whether a link may be used. If not, `refuse` keeps the peer from connecting again."""
        if arrival is Arrival.USUAL:
            return True
        is_double = self._doubles.get(identity.node_id) == identity.start_id
        until = inf if is_double or arrival is Arrival.CLONE else self._moves_from
        if len(self._barred) >= _BARRED_MAX:
            self._barred.clear()
        self._barred[identity.start_id] = until
        return self._clock.monotonic() >= until

    def _refuse_barred(self, identity: PeerIdentity, now: float) -> PeerRefusal | None:
        until = self._barred.get(identity.start_id, -inf)
        if now >= until:
            return None
        who = f"node {identity.node_id} at {identity.client_address}"
        message = f"{who} has moved: it is accepted unless it connects from its former address too"
        if until == inf:
            message = f"{who} belongs to a copy of this cluster. {CLONE_ADVICE}"
        return PeerRefusal(RefusalCode.NOT_READY, message)

    def disconnected(self, node_id: NodeId) -> None:
        self._refused.pop(node_id, None)

    def found(self) -> tuple[NodeId, ...]:
        """The nodes that run twice."""
        now = self._clock.monotonic()
        return tuple(
            node_id
            for node_id, (first, last) in sorted(self._refused.items())
            if last >= first + _PROOF_S and now < last + _FORGET_S
        )
