"""The TLS handshakes of clients, limited in number, size and time."""

import asyncio
import logging
import ssl
from typing import TYPE_CHECKING, Final, cast

from cluster.protocols.connection import address_of
from cluster.protocols.tls_transport import TlsSession, TlsTransport
from cluster.protocols.wrong_port import needs_tls

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.protocols.request_scheduler import RequestScheduler

logger = logging.getLogger("flo.gateway")

HANDSHAKES_MAX: Final = 512
HANDSHAKE_S: Final = 10.0
HANDSHAKE_BYTES_MAX: Final = 64 << 10
"""Of what a client sends, with its certificates."""
_FIRST_BYTE: Final = 22
"""The type of a record with a handshake message."""
_START_BYTES: Final = 1 << 10
"""So much of a plain client's first read is looked at."""
_LINGER_S: Final = 2.0
_QUIET_S: Final = 60.0
"""Between two lines of the log about the same kind of trouble."""


class TlsHandshakePool:
    """Those of one node. A finished one becomes a connection of `new_protocol`.

    Beyond `most`, the oldest is dropped: idle sockets must not keep clients out.
    """

    def __init__(
        self,
        context: ssl.SSLContext,
        loop: asyncio.AbstractEventLoop,
        scheduler: "RequestScheduler",
        buffer: memoryview,
        *,
        new_protocol: "Callable[[], asyncio.BufferedProtocol]",
        most: int,
    ) -> None:
        self.context = context
        self.loop = loop
        self.scheduler = scheduler
        self.buffer = buffer
        self.new_protocol = new_protocol
        self.most = most
        self.wait_s = HANDSHAKE_S
        self.dropped = 0
        """For lack of room."""
        self.pending: dict[TlsHandshake, None] = {}
        """The oldest first."""
        self._is_closed = False
        self._quiet_until: dict[str, float] = {}

    def accept(self) -> "TlsHandshake":
        return TlsHandshake(self, self.new_protocol)

    def add(self, handshake: "TlsHandshake") -> None:
        if len(self.pending) >= self.most:
            oldest = next(iter(self.pending))
            self.dropped += 1
            oldest.tell(
                "crowded",
                f"the limit of {self.most} pending TLS handshakes was reached, and this one was "
                "the oldest",
            )
            oldest.abort()
        self.pending[handshake] = None
        if self._is_closed:
            handshake.abort()

    def may_tell(self, kind: str) -> bool:
        now = self.loop.time()
        if now < self._quiet_until.get(kind, now):
            return False
        self._quiet_until[kind] = now + _QUIET_S
        return True

    def close(self) -> None:
        self._is_closed = True
        for each in list(self.pending):
            each.abort()


class TlsHandshake(asyncio.BufferedProtocol):
    """One socket until its handshake is complete. Implements `RequestSource`: signing takes a
    millisecond, so handshakes take turns with requests."""

    def __init__(
        self, owner: TlsHandshakePool, new_protocol: "Callable[[], asyncio.BufferedProtocol]"
    ) -> None:
        self._owner = owner
        self._new_protocol = new_protocol
        self._raw: asyncio.Transport
        self._timer: asyncio.TimerHandle | None = None
        self._cipher: TlsSession | None = None
        """Made with the first byte: a silent socket costs little."""
        self._received_bytes = 0
        self._waits = False
        self._is_over = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._raw = cast("asyncio.Transport", transport)
        self._timer = self._owner.loop.call_later(self._owner.wait_s, self._time_out)
        self._owner.add(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._leave()

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._owner.buffer

    def buffer_updated(self, nbytes: int) -> None:
        if self._is_over:
            return
        owner, cipher = self._owner, self._cipher
        if cipher is None:
            if owner.buffer[0] != _FIRST_BYTE:
                self.tell("plain", "it connected without TLS, but this address requires TLS")
                self._refuse(needs_tls(bytes(owner.buffer[: min(nbytes, _START_BYTES)])))
                return
            cipher = self._cipher = TlsSession(owner.context)
        self._received_bytes += nbytes
        cipher.incoming.write(owner.buffer[:nbytes])
        if self._waits:
            return
        if owner.scheduler.begin():
            self._step()
        else:
            self._waits = True
            self._raw.pause_reading()
            owner.scheduler.wait(self)

    def run_more(self) -> bool:
        self._waits = False
        if not self._is_over and not self._raw.is_closing():
            self._raw.resume_reading()
            self._step()
        return False

    def read_on(self) -> None:
        """Never called: a handshake holds nothing of the budget for requests."""

    def end_unfinished(self) -> None:
        self.abort()

    def _step(self) -> None:
        cipher, owner = self._cipher, self._owner
        assert cipher is not None, "the TLS handshake was advanced before any data arrived"
        try:
            cipher.tls.do_handshake()
        except ssl.SSLWantReadError:
            cipher.flush(self._raw)
            if self._received_bytes > HANDSHAKE_BYTES_MAX:
                self.tell("large", f"its TLS handshake has over {HANDSHAKE_BYTES_MAX} bytes")
                self.abort()
            return
        except ssl.SSLError as error:
            self.tell("failed", f"its TLS handshake failed: {_reason(error)}")
            self._refuse(cipher.outgoing.read())
            return
        cipher.flush(self._raw)
        self._leave()
        TlsTransport(self._raw, cipher, owner.buffer, self._new_protocol()).start()

    def _refuse(self, why: bytes) -> None:
        """Drops input for a moment: closing at once would reset the connection, and lose `why`."""
        self._end()
        self._timer = self._owner.loop.call_later(_LINGER_S, self.abort)
        self._raw.write(why)
        try:
            self._raw.write_eof()
        except OSError:
            self.abort()

    def _time_out(self) -> None:
        if self._cipher is not None:
            self.tell("slow", f"its TLS handshake took over {self._owner.wait_s:g} s")
        self.abort()

    def tell(self, kind: str, why: str) -> None:
        if self._owner.may_tell(kind):
            text = "client %s disconnected: %s. Similar messages are suppressed for a minute"
            logger.warning(text, address_of(self._raw), why)

    def abort(self) -> None:
        self._leave()
        self._raw.abort()

    def _leave(self) -> None:
        self._end()
        self._owner.pending.pop(self, None)

    def _end(self) -> None:
        self._is_over, self._cipher = True, None
        if self._timer is not None:
            self._timer.cancel()


def _reason(error: ssl.SSLError) -> str:
    """As "certificate verify failed (certificate has expired)"."""
    reason = str(getattr(error, "reason", None) or "unknown").lower().replace("_", " ")
    detail = getattr(error, "verify_message", None)
    return f"{reason} ({detail})" if detail else reason
