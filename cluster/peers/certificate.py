"""The self-signed certificate of one start of a node, and its TLS contexts.

Nobody checks its name or dates: the handshake's proof covers its digest (`handshake.py`).
"""

import os
import ssl
from contextlib import ExitStack
from datetime import UTC, datetime
from functools import cached_property
from hashlib import sha256
from typing import NamedTuple

from cluster.levels import ACCESS

_TLS_LEVEL = ACCESS
"""`bench/scenarios/access.py` replaces it in its own nodes, to measure them without TLS."""


def knows_tls(level: int) -> bool:
    """Whether programs that know this level encrypt their links."""
    return level >= _TLS_LEVEL


def no_tls(error: OSError) -> str:
    """The message for an error of `Certificate.contexts`."""
    return f"cannot set up TLS between nodes: {error}. It needs /dev/fd, and TLS 1.3"


class TlsContexts(NamedTuple):
    dialing: ssl.SSLContext
    accepting: ssl.SSLContext
    digest: bytes
    """SHA-256 of the certificate that `accepting` presents."""


class Certificate:
    """It is made at the first use, so a node without peers does not spend the time."""

    @cached_property
    def contexts(self) -> TlsContexts:
        """Raises OSError."""
        dialing = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        dialing.check_hostname = False
        # The acceptor must still prove that it has the key of the certificate that it presents.
        dialing.verify_mode = ssl.CERT_NONE
        accepting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        accepting.num_tickets = 0  # A resumed session would present no certificate.
        dialing.minimum_version = accepting.minimum_version = ssl.TLSVersion.TLSv1_3
        certificate, key = _self_signed()
        with ExitStack() as stack:
            accepting.load_cert_chain(_piped(certificate, stack), _piped(key, stack))
        digest = sha256(ssl.PEM_cert_to_DER_cert(certificate.decode())).digest()
        return TlsContexts(dialing, accepting, digest)


def _self_signed() -> tuple[bytes, bytes]:
    """A new certificate and its private key, as PEM."""
    # Importing them takes longer than all the rest.
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.hazmat.primitives.hashes import SHA256
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "flo node")])
    certificate = x509.CertificateBuilder(
        issuer_name=name,
        subject_name=name,
        public_key=key.public_key(),
        serial_number=x509.random_serial_number(),
        not_valid_before=datetime(2000, 1, 1, tzinfo=UTC),
        not_valid_after=datetime(9999, 12, 31, tzinfo=UTC),
    ).sign(key, SHA256())
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return certificate.public_bytes(Encoding.PEM), private


def _piped(content: bytes, stack: ExitStack) -> str:
    """The path of a pipe with `content`: `ssl` reads keys only from paths, and none may be on a
    disk."""
    reading, writing = os.pipe()
    stack.callback(os.close, reading)
    with os.fdopen(writing, "wb") as pipe:
        pipe.write(content)  # Under 1 KiB, so it does not block.
    return f"/dev/fd/{reading}"
