"""Mutual authentication of two nodes with a shared secret. No I/O; see DESIGN.md in this folder.

    dialer                                   acceptor
      hello_d = magic, version, role, flags, nonce  ->
                 <-  hello_a = magic, version, role, flags, nonce
      <-  TLS from here on, if both flags offer it; digest is that of its certificate  ->
      identity_d, HMAC("dialer", both hellos, digest, identity_d)  ->
                 <-  identity_a, HMAC("acceptor", both hellos, digest, both identities), verdict
      verdict  ->

All frames have a fixed size. Before a peer has given its proof, only its hello and TLS are
interpreted.
"""

import hmac
from collections.abc import Callable
from enum import IntEnum
from struct import Struct

from cluster.levels import TERM_IDS
from cluster.peers.certificate import Certificate, knows_tls, no_tls
from cluster.peers.identity import (
    CLUSTER_IDENTITY_BYTES,
    IDENTITY_BYTES,
    VERDICT_BYTES,
    IdentityError,
    PeerIdentity,
    PeerRefusal,
    RefusalCode,
    decode_identity,
    decode_verdict,
    encode_identity,
    encode_supplement,
    encode_verdict,
    with_supplement,
)
from cluster.peers.tls import TlsError, TlsSession
from flo._util.key_files import accepted_secrets, offered_secrets

HANDSHAKE_VERSION = 1
NONCE_BYTES = 32
_MAGIC = b"FLO PEER"
_HELLO = Struct(f"<8sHBB4x{NONCE_BYTES}s")
_OFFERS_TLS = 1
"""A flag. Releases before 0.8.0 have padding there, which they ignore but put under the proof."""
_IS_LOCAL = 2
"""A flag, on a Unix socket alone."""
_TELLS_CLUSTER = 4
"""A flag: the supplement ends with the identity of the cluster, if both sides set it."""
_HELLO_BYTES = _HELLO.size
_MAC_BYTES = 32
_PROOF_BYTES = IDENTITY_BYTES + _MAC_BYTES

Verify = Callable[[PeerIdentity], PeerRefusal | None]


class HandshakeError(Exception):
    """The peer is no node of this cluster, or uses another version; the connection must be
    closed."""


class WrongProofError(HandshakeError):
    """The peer has another secret, or its handshake is not the one that this side has seen."""


class HandshakeRole(IntEnum):
    """Part of every proof, so that a proof cannot be sent back to its author."""

    DIALER = 1
    ACCEPTOR = 2


_LABEL = {
    HandshakeRole.DIALER: b"flo peer dialer\x00",
    HandshakeRole.ACCEPTOR: b"flo peer acceptor\x00",
}


class Handshake:
    """One side of a handshake.

    `done` is true once both verdicts are known. Then `peer` is authenticated, the connection may be
    used if neither `refused_by_us` nor `refused_by_peer` is set, and `leftover` has the bytes after
    the handshake, decrypted. All later bytes must pass `tls`, if there is one.
    """

    def __init__(
        self,
        role: HandshakeRole,
        identity: PeerIdentity,
        *,
        secret: bytes,
        nonce: bytes,
        verify: Verify,
        certificate: Certificate | None = None,
        rejections: int = 0,
        is_local: bool = False,
    ) -> None:
        """`secret` is the whole content of the secret file. `nonce` must be fresh and random;
        `verify` checks the peer's proven identity. With a `certificate`, TLS is offered.
        `rejections` is how often this peer has not accepted a proof. `is_local` says that the
        connection is a Unix socket, which needs no certificate."""
        assert len(nonce) == NONCE_BYTES, len(nonce)
        self.done = False
        self.peer: PeerIdentity | None = None
        self.refused_by_us: PeerRefusal | None = None
        self.refused_by_peer: PeerRefusal | None = None
        self.tls: TlsSession | None = None
        self._role = role
        lines, offered = accepted_secrets(secret), offered_secrets(secret)
        # Releases before 0.8.0 take the whole file for one secret.
        self._accepted = lines if secret in lines else [secret, *lines]
        self._secret = offered[rejections % len(offered)]
        self._rejections = rejections
        self._verify = verify
        self._certificate = None if is_local else certificate
        self.is_local = is_local
        self.own_level = identity.level
        self._identity = encode_identity(identity)
        self._supplement = encode_supplement(identity)
        flags = _IS_LOCAL if is_local else 0 if certificate is None else _OFFERS_TLS
        self._of_cluster = b""
        if identity.level >= TERM_IDS:
            told = bytes.fromhex(identity.cluster_identity)
            self._of_cluster, flags = told or bytes(CLUSTER_IDENTITY_BYTES), flags | _TELLS_CLUSTER
        self._hello = _HELLO.pack(_MAGIC, HANDSHAKE_VERSION, role, flags, nonce)
        self._transcript = b""
        self._has_proved = False
        self._buffer = bytearray()
        self._wanted = _PROOF_BYTES
        self._step: Callable[[bytes], bytes] = self._receive_proof

    @property
    def awaits_trust(self) -> bool:
        """Whether our proof was sent and not answered: a peer that disconnects now did not accept
        it."""
        return self._has_proved and self.peer is None

    @property
    def leftover(self) -> bytes:
        """Bytes that the peer sent after the handshake; empty until it is done."""
        return bytes(self._buffer) if self.done else b""

    def start(self) -> bytes:
        """The first bytes to send: the dialer begins, the acceptor waits."""
        return self._hello if self._role is HandshakeRole.DIALER else b""

    def receive(self, data: bytes) -> bytes:
        """Returns the bytes to send in answer to `data`. After a HandshakeError nothing may be
        sent."""
        answer = b""
        if not self._transcript:
            self._buffer += data
            if len(self._buffer) < _HELLO_BYTES:
                return b""
            received = bytes(self._buffer)
            self._buffer.clear()
            answer, data = self._receive_hello(received[:_HELLO_BYTES]), received[_HELLO_BYTES:]
        tls = self.tls
        if tls is None:
            return answer + self._converse(data)
        # Tested twice, the attribute would be narrowed, and mypyc would drop what follows.
        was_ready = tls.is_ready
        try:
            if not was_ready:
                answer += tls.shake_hands(data)
                if not tls.is_ready:
                    return answer
                self._transcript += tls.digest
                data = b""
            return answer + tls.encrypt(self._converse(tls.decrypt(data)))
        except TlsError as error:
            raise HandshakeError(str(error)) from error

    def _receive_hello(self, frame: bytes) -> bytes:
        magic, version, role, flags, _ = _HELLO.unpack(frame)
        if magic != _MAGIC:
            raise HandshakeError("the remote end does not use the peer protocol")
        if version != HANDSHAKE_VERSION:
            raise HandshakeError(
                f"the peer uses version {version} of the handshake, but this node uses "
                f"{HANDSHAKE_VERSION}"
            )
        if role == self._role:
            raise HandshakeError(
                "the peer's handshake claims the same role (client or server) as this node's"
            )
        if bool(flags & _IS_LOCAL) != self.is_local:
            raise HandshakeError(
                "the handshake's transports differ: one side is on a Unix socket, the other on TCP"
            )
        accepts = self._role is HandshakeRole.ACCEPTOR
        if self._certificate is not None and flags & _OFFERS_TLS:
            try:
                self.tls = TlsSession(self._certificate.contexts, accepts=accepts)
            except OSError as error:
                raise HandshakeError(no_tls(error)) from error
        if self.tls is not None or self.is_local:
            supplement = self._supplement + (self._of_cluster if flags & _TELLS_CLUSTER else b"")
            self._identity += supplement
            self._wanted += len(supplement)
        else:
            # An earlier release knows one secret: most likely this whole file, else one line.
            self._secret = self._accepted[self._rejections % len(self._accepted)]
        self._transcript = frame + self._hello if accepts else self._hello + frame
        return self._hello if accepts else b""

    def _converse(self, data: bytes) -> bytes:
        """The part after the hellos, from and to bytes that are not encrypted."""
        self._buffer += data
        answer = (
            self._prove() if self._role is HandshakeRole.DIALER and not self._has_proved else b""
        )
        while not self.done and len(self._buffer) >= self._wanted:
            frame = bytes(self._buffer[: self._wanted])
            del self._buffer[: self._wanted]
            answer += self._step(frame)
        return answer

    def _receive_proof(self, frame: bytes) -> bytes:
        identity, proof = frame[:-_MAC_BYTES], frame[-_MAC_BYTES:]
        self._transcript += identity
        self._secret = self._secret_of(proof)  # The acceptor answers with the dialer's.
        try:
            peer = decode_identity(identity[:IDENTITY_BYTES])
        except IdentityError as error:
            raise HandshakeError(f"the peer sent a bad identity: {error}") from error
        if self.tls is not None or self.is_local:
            peer = with_supplement(peer, identity[IDENTITY_BYTES:])
        self.peer = peer
        self.refused_by_us = self._refuse_clear(peer) or self._verify(peer)
        self._wanted = VERDICT_BYTES
        self._step = self._receive_verdict
        verdict = encode_verdict(self.refused_by_us)
        return verdict if self._role is HandshakeRole.DIALER else self._prove() + verdict

    def _secret_of(self, proof: bytes) -> bytes:
        peer_role = (
            HandshakeRole.ACCEPTOR if self._role is HandshakeRole.DIALER else HandshakeRole.DIALER
        )
        for secret in self._accepted:
            if hmac.compare_digest(proof, self._mac(secret, peer_role)):
                return secret
        raise WrongProofError(
            "the peer does not know the cluster secret of this node, or its handshake was "
            "replayed, relayed or modified"
        )

    def _refuse_clear(self, peer: PeerIdentity) -> PeerRefusal | None:
        if self.tls is not None or self._certificate is None or not knows_tls(peer.level):
            return None
        return PeerRefusal(
            RefusalCode.PROTOCOL_VERSION,
            f"node {peer.node_id} supports level {peer.level} but offers no TLS: start it with a "
            "released version of Flo",
        )

    def _receive_verdict(self, frame: bytes) -> bytes:
        self.refused_by_peer = decode_verdict(frame)
        self.done = True
        return b""

    def _prove(self) -> bytes:
        self._has_proved = True
        self._transcript += self._identity
        return self._identity + self._mac(self._secret, self._role)

    def _mac(self, secret: bytes, role: HandshakeRole) -> bytes:
        return hmac.digest(secret, _LABEL[role] + self._transcript, "sha256")
