"""The identity of a peer, and the reasons for refusing it."""

from enum import IntEnum
from struct import Struct
from typing import NamedTuple

_ADDRESS_BYTES_MAX = 274
# Neither the size nor the position of the level may ever change, so that any two releases can tell
# each other that they are incompatible.
_IDENTITY = Struct(f"<16s16sHHH{_ADDRESS_BYTES_MAX}sQ")
IDENTITY_BYTES = _IDENTITY.size

_SUPPLEMENT = Struct("<16s???Q5x")
"""Follows the identity under TLS; earlier releases do not know it."""
SUPPLEMENT_BYTES = _SUPPLEMENT.size
CLUSTER_IDENTITY_BYTES = 16
"""They follow the supplement if both releases know them; zeros for none."""

_MESSAGE_BYTES_MAX = 508
_VERDICT = Struct(f"<HH{_MESSAGE_BYTES_MAX}s")
VERDICT_BYTES = _VERDICT.size


class IdentityError(ValueError):
    """An identity that cannot be encoded, or bytes that are not an identity."""


class PeerIdentity(NamedTuple):
    """The identity of a node, which it presents together with a proof that it knows the cluster
    secret."""

    cluster_id: str
    """32 hex digits."""
    incarnation: str
    """32 hex digits."""
    node_id: int
    level: int
    """The highest level that this node's program knows (`cluster/levels.py`). The first release, 3,
    has the version of its peer protocol here, and refuses every other number."""
    client_address: str
    """The `host:port` that the node advertises to clients."""
    generation: int = 0
    """Above 0 if the data directory was created to replace a lost one; the highest generation is
    valid."""
    founding_digest: str = ""
    """32 hex digits for the bootstrap configuration without the secret. Told only under TLS."""
    is_new: bool = False
    """Nobody has confirmed its cluster id yet, so it takes over that of others. Told only under
    TLS."""
    is_founder: bool = True
    """False if its directory has joined, or replaces a lost one. Told only under TLS."""
    is_untried: bool = False
    """A founder that too few others have accepted for it to have voted. Told only under TLS."""
    start_id: int = 0
    """Random for each start of the node; 0 before release 0.18.0. Told only under TLS."""
    cluster_identity: str = ""
    """32 random hex digits; empty if unknown, and before release 0.20.0. Told only under TLS."""


class RefusalCode(IntEnum):
    """Sent to peers, so numbers are never reused."""

    OTHER_CLUSTER = 1
    UNKNOWN_NODE = 2
    INCARNATION = 3
    """The refused node has another data directory than the one that has founded the cluster."""
    PROTOCOL_VERSION = 4
    """The refused node's program does not know the level of the cluster."""
    WRONG_NODE = 5
    """A node of this cluster, but not the one expected on this connection."""
    NOT_READY = 6
    """The refusing node cannot accept a peer now."""
    REMOVED = 7
    """The cluster has removed the refused node."""
    NOT_SOUGHT = 8
    """The dialer is trying addresses for another node; this is no error."""


class PeerRefusal(NamedTuple):
    """Why a peer is refused. `code` may be unknown to this version."""

    code: int
    message: str


def encode_identity(identity: PeerIdentity) -> bytes:
    """Encodes to a fixed size. Raises IdentityError when a field does not fit."""
    cluster_id = _from_hex(identity.cluster_id)
    incarnation = _from_hex(identity.incarnation)
    text = identity.client_address
    if len(text) > _ADDRESS_BYTES_MAX or not text.isascii() or not text.isprintable():
        raise IdentityError(
            f"client address {text[:80]!r} must be at most {_ADDRESS_BYTES_MAX} printable ASCII "
            "characters"
        )
    return _IDENTITY.pack(
        cluster_id,
        incarnation,
        identity.node_id,
        identity.level,
        len(text),
        text.encode("ascii"),
        identity.generation,
    )


def decode_identity(data: bytes) -> PeerIdentity:
    """Raises IdentityError."""
    cluster_id, incarnation, node_id, version, length, address, generation = _IDENTITY.unpack(data)
    text = address[:length].decode("ascii", errors="replace")
    if length > _ADDRESS_BYTES_MAX or not text.isascii() or not text.isprintable():
        raise IdentityError("the client address is not printable text")
    return PeerIdentity(cluster_id.hex(), incarnation.hex(), node_id, version, text, generation)


def encode_supplement(identity: PeerIdentity) -> bytes:
    """Encodes the fields that are told only under TLS, to a fixed size."""
    digest = bytes.fromhex(identity.founding_digest)
    return _SUPPLEMENT.pack(
        digest, identity.is_new, not identity.is_founder, identity.is_untried, identity.start_id
    )


def with_supplement(identity: PeerIdentity, data: bytes) -> PeerIdentity:
    """Any bytes of the right size are valid, with or without the cluster's identity."""
    digest, is_new, is_later, is_untried, start_id = _SUPPLEMENT.unpack_from(data)
    of_cluster = data[SUPPLEMENT_BYTES:]
    text = digest.hex() if any(digest) else ""
    return identity._replace(
        founding_digest=text,
        is_new=is_new,
        is_founder=not is_later,
        is_untried=is_untried,
        start_id=start_id,
        cluster_identity=of_cluster.hex() if any(of_cluster) else "",
    )


def encode_verdict(refused: PeerRefusal | None) -> bytes:
    """Encodes to a fixed size; a long message is truncated."""
    if refused is None:
        return _VERDICT.pack(0, 0, b"")
    message = refused.message.encode()[:_MESSAGE_BYTES_MAX]
    return _VERDICT.pack(refused.code, len(message), message)


def decode_verdict(data: bytes) -> PeerRefusal | None:
    """Returns None when the peer accepts. Any bytes of the right size are valid."""
    code, length, message = _VERDICT.unpack(data)
    if code == 0:
        return None
    text = message[:length].decode(errors="replace")
    # The text goes into our log, so it must stay on one line, whatever the peer sends.
    return PeerRefusal(code, "".join(c if c.isprintable() else "?" for c in text))


def _from_hex(text: str) -> bytes:
    try:
        data = bytes.fromhex(text)
    except ValueError as error:
        raise IdentityError(f"{text!r} is not hexadecimal") from error
    if len(data) != 16:
        raise IdentityError(f"{text!r} has {len(data)} bytes instead of 16")
    return data
