"""TLS of one connection, from bytes to bytes. No I/O."""

import ssl
from hashlib import sha256
from typing import Final

from cluster.peers.certificate import TlsContexts

_RECORD_BYTES: Final = 1 << 14
"""The most that one record of TLS holds."""
_PIECE_BYTES: Final = 1 << 18
"""The most that is encrypted at once, as OpenSSL's buffer never shrinks."""


class TlsError(Exception):
    """The peer's bytes are no valid TLS, so the connection must be closed."""


class TlsSession:
    """Call `shake_hands` until `is_ready`, then `encrypt` and `decrypt`."""

    def __init__(self, contexts: TlsContexts, *, accepts: bool) -> None:
        self.is_ready = False
        self.digest = contexts.digest if accepts else b""
        """Of the acceptor's certificate, as this side sees it once it is ready."""
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        context = contexts.accepting if accepts else contexts.dialing
        self._session = context.wrap_bio(self._incoming, self._outgoing, server_side=accepts)

    def shake_hands(self, data: bytes) -> bytes:
        """Returns what to send. What follows the handshake in `data` is kept for `decrypt`.

        Raises TlsError.
        """
        self._incoming.write(data)
        try:
            self._session.do_handshake()
        except ssl.SSLWantReadError:
            return self._outgoing.read()
        except ssl.SSLError as error:
            raise TlsError(f"the TLS handshake failed ({_reason(error)})") from error
        if not self.digest:
            presented = self._session.getpeercert(binary_form=True)
            if not presented:
                raise TlsError("the peer presented no certificate")
            self.digest = sha256(presented).digest()
        self.is_ready = True
        return self._outgoing.read()

    def encrypt(self, data: bytes) -> bytes:
        """One record for each 16 KiB."""
        size = len(data)
        done = self._session.write(data) if 0 < size <= _PIECE_BYTES else 0
        if done == size:
            return self._outgoing.read()
        view = memoryview(data)
        pieces: list[bytes] = []
        while done < size:
            done += self._session.write(view[done : done + _PIECE_BYTES])
            pieces.append(self._outgoing.read())
        return b"".join(pieces)

    def decrypt(self, data: bytes) -> bytes:
        """The content of the records that `data` completes. Raises TlsError."""
        incoming = self._incoming
        incoming.write(data)
        pieces: list[bytes] = []
        try:
            # Reading until it raises would cost an exception for each frame.
            while incoming.pending:
                piece = self._session.read(_RECORD_BYTES)
                if not piece:
                    raise TlsError("the peer closed the TLS session")
                pieces.append(piece)
        except ssl.SSLWantReadError:
            pass  # The last record is incomplete.
        except ssl.SSLError as error:
            raise TlsError(
                f"a TLS record was corrupted or modified in transit ({_reason(error)})"
            ) from error
        return b"".join(pieces)


def _reason(error: ssl.SSLError) -> str:
    return str(getattr(error, "reason", None) or type(error).__name__).lower().replace("_", " ")
