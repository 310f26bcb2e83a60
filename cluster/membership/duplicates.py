"""Keeps out a node that runs on a copy of a member's data directory, beside that member."""

from __future__ import annotations

from enum import Enum, auto
from math import inf
from typing import TYPE_CHECKING, Final

from cluster.peers.identity import PeerRefusal, RefusalCode
from cluster.storage.log_marks import MOVES_MAX

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from cluster.peers.identity import PeerIdentity
    from cluster.raft.heartbeats import NodeHeartbeats
    from cluster.raft.types import NodeId
    from cluster.storage.log_marks import WalSyncPosition
    from cluster.util.clock import Clock

_PROOF_S: Final = 2.0
"""The link of a node that has just restarted may still deliver messages, but not for so long."""
_FORGET_S: Final = 10.0
_ORIGINAL_S: Final = 3.0
"""Running peers connect within this time after a start."""
CLONE_ADVICE: Final = (
    "If the cluster works without this node, start the node on an empty directory. If all nodes"
    " have returned from copies, give all their former addresses, or all new ones. For a separate"
    " cluster, name only its own addresses in --cluster and --join"
)


class Arrival(Enum):
    """What the log marks of a peer say about its directory."""

    USUAL = auto()
    """It is new to this node, or has the address that this node knows."""
    MOVED = auto()
    """It has moved with all its batches, or tells of a move that this node has not seen."""
    CLONE = auto()


def judge_arrival(
    own: WalSyncPosition,
    moves: Sequence[WalSyncPosition],
    told: Sequence[WalSyncPosition],
    *,
    known: Mapping[bytes, WalSyncPosition],
    running: Collection[bytes],
) -> Arrival:
    """Judges a peer by its `own` mark, those at its former addresses, and those that it has `told`
    of other nodes. `running` has the incarnations of this node and of its admitted peers."""
    before = known.get(own.incarnation)
    if before is not None and not own.is_elsewhere(before):
        return Arrival.USUAL
    left_at = {each.address: each.last for each in moves}
    # A directory that remembers all its moves has never been at any other address.
    unrecorded = 0 if 0 < len(moves) < MOVES_MAX else own.moved_at
    renewed = [known[each.incarnation] for each in moves if each.incarnation in known]
    for former in renewed if before is None else [before]:
        if own.is_elsewhere(former) and left_at.get(former.address, unrecorded) < former.last:
            return Arrival.CLONE
    pairs = [(each, known[each.incarnation]) for each in told if each.incarnation in known]
    doubles = [it for it, here in pairs if it.is_elsewhere(here) and it.last > here.moved_at]
    if any(each.incarnation in running for each in doubles):
        return Arrival.CLONE
    return Arrival.MOVED if doubles or before is not None else Arrival.USUAL


class DuplicateNodeDetector:
    def __init__(self, clock: Clock, node_heartbeats: NodeHeartbeats) -> None:
        self._clock = clock
        self._node_heartbeats = node_heartbeats
        self._refused: dict[NodeId, tuple[float, float]] = {}
        """The first and the last refusal during the present link of a node."""
        self._doubles: dict[NodeId, int] = {}
        """By node, the last start that has provably run beside the connected one."""
        self._barred: dict[int, tuple[float, str]] = {}
        """Until when and why a start is refused, by its id."""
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
        """Whether a link may be used. If not, `refuse` keeps the peer out for a while."""
        if arrival is Arrival.USUAL:
            return True
        now, who = self._clock.monotonic(), f"node {identity.node_id} at {identity.client_address}"
        if arrival is Arrival.CLONE or self._doubles.get(identity.node_id) == identity.start_id:
            bar = now + _FORGET_S, f"{who} runs on a copy of a data directory. {CLONE_ADVICE}"
        elif now < self._moves_from:
            bar = self._moves_from, f"{who} has to wait until nodes that have not moved can connect"
        else:
            return True
        self._barred = {at: each for at, each in self._barred.items() if now < each[0]}
        self._barred[identity.start_id] = bar
        return False

    def _refuse_barred(self, identity: PeerIdentity, now: float) -> PeerRefusal | None:
        until, why = self._barred.get(identity.start_id, (now, ""))
        return PeerRefusal(RefusalCode.NOT_READY, why) if now < until else None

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
