"""Why a link has ended before its handshake was accepted: for the log, and for the metric."""

from typing import Final, NamedTuple

from cluster.peers.handshake import WrongProofError
from cluster.peers.link import FramedPeerConnection

REASONS: Final = ("proof", "malformed", "unfinished", "refused")
"""The labels of `flo_peer_handshake_failures_total`."""


class HandshakeFailure(NamedTuple):
    source: str
    trouble: str
    reason: str
    """One of `REASONS`."""


def failure_of(link: FramedPeerConnection) -> HandshakeFailure:
    handshake = link.handshake
    if handshake.peer is not None:
        source = f"node {handshake.peer.node_id}"
    elif link.expected_id:
        source = f"node {link.expected_id}"
    else:
        source = f"connection from {link.host}"
    # If both sides refuse, ours comes first: the newer release has the better advice.
    ours, theirs = handshake.refused_by_us, handshake.refused_by_peer
    if ours is not None:
        return HandshakeFailure(source, f"refused by this node: {ours.message}", "refused")
    if theirs is not None:
        return HandshakeFailure(source, f"the peer refuses this node: {theirs.message}", "refused")
    if link.error is not None:
        is_proof = isinstance(link.error, WrongProofError)
        return HandshakeFailure(source, link.reason, "proof" if is_proof else "malformed")
    trouble = link.reason
    if handshake.awaits_trust:
        trouble += " (does it have the same cluster secret?)"
    elif not link.was_dropped:
        trouble += " during the handshake"
    return HandshakeFailure(source, trouble, "unfinished")
