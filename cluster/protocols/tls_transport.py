"""TLS between a client's socket and its protocol.

The TLS transports of asyncio and uvloop do not do for the limits of a node. They leave what the
socket has not taken out of `get_write_buffer_size`, on which the budgets for responses and the
give-back rest. They cannot close one direction. And each connection has a buffer of 256 KiB, and
reads as much again after `pause_reading`. This one queues only the rest of a very long write, so
flow control is the socket's.
"""

import asyncio
import ssl
from collections import deque
from contextlib import suppress
from typing import Any, Final, cast

_RECORD_BYTES: Final = 16 << 10
"""The most that a record holds. A memory BIO never shrinks, so it gets one at a time."""
_PASS_BYTES: Final = 8 << 20
"""What one pass of the event loop encrypts for a client."""


class TlsSession:
    """The state of TLS of one connection, without I/O."""

    __slots__ = ("incoming", "outgoing", "tls")

    def __init__(self, context: ssl.SSLContext) -> None:
        self.incoming = ssl.MemoryBIO()
        self.outgoing = ssl.MemoryBIO()
        self.tls = context.wrap_bio(self.incoming, self.outgoing, server_side=True)

    def flush(self, raw: asyncio.Transport) -> None:
        """Sends what TLS itself has to say."""
        if self.outgoing.pending and not raw.is_closing():
            raw.write(self.outgoing.read())


class TlsTransport(asyncio.BufferedProtocol):
    """The protocol of a socket after its handshake, and the transport of `protocol`.

    `buffer` takes what is read. It may be the protocol's own, as it is copied at once.
    """

    def __init__(
        self,
        raw: asyncio.Transport,
        cipher: TlsSession,
        buffer: memoryview,
        protocol: asyncio.BufferedProtocol,
    ) -> None:
        self._raw = raw
        self._cipher = cipher
        self._buffer = buffer
        self._protocol = protocol
        self._has_ended = False
        """The client sends nothing more."""
        self._has_said_goodbye = False
        self._plain: deque[memoryview] | None = None
        """What waits for later passes. Meanwhile the protocol is paused."""
        self._plain_bytes = 0
        self._awaits_socket = False
        self._is_paused = False
        """As the socket has told."""

    def start(self) -> None:
        """Takes the socket over, with what has arrived behind the handshake."""
        self._raw.set_protocol(self)
        self._protocol.connection_made(cast(Any, self))
        self._decrypt()

    # --- as the protocol of the socket ---

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        if not self._has_ended and not self._has_said_goodbye:
            self._cipher.incoming.write(self._buffer[:nbytes])
            self._decrypt()

    def eof_received(self) -> bool:
        # Many clients end without a close_notify. All protocols notice a request that is cut off.
        self._end_input()
        return True

    def pause_writing(self) -> None:
        self._is_paused = True
        if self._plain is None:
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._is_paused = False
        if self._plain is None:
            self._protocol.resume_writing()
        elif self._awaits_socket:
            self._awaits_socket = False
            asyncio.get_running_loop().call_soon(self._next_pass)

    def connection_lost(self, exc: Exception | None) -> None:
        # Without this cycle, the memory of TLS is free at once.
        protocol, self._protocol = self._protocol, asyncio.BufferedProtocol()
        protocol.connection_lost(exc)
        self._plain, self._plain_bytes = None, 0

    def _decrypt(self) -> None:
        """Hands on all complete records: at most one read of the socket, and one record."""
        cipher = self._cipher
        while self._has_input() and not self._has_said_goodbye and not self._raw.is_closing():
            into = cast(memoryview, self._protocol.get_buffer(-1))
            filled, is_last = 0, False
            try:
                while filled < len(into) and not is_last and self._has_input():
                    count: int = cast(Any, cipher.tls).read(len(into) - filled, into[filled:])
                    filled += count
                    is_last = count == 0
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLZeroReturnError:
                is_last = True
            except ssl.SSLError:
                self._raw.abort()
                return
            cipher.flush(self._raw)
            if filled:
                self._protocol.buffer_updated(filled)
            if is_last:
                self._end_input()
                return

    def _has_input(self) -> bool:
        return self._cipher.incoming.pending > 0 or self._cipher.tls.pending() > 0

    def _end_input(self) -> None:
        if not self._has_ended and not self._raw.is_closing():
            self._has_ended = True
            if not self._protocol.eof_received():
                self.close()

    # --- as the transport of the protocol ---

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._has_said_goodbye or self._raw.is_closing():
            return
        if self._plain is None and len(data) <= _PASS_BYTES:
            self._encrypt(memoryview(data))
            return
        whole, plain = memoryview(data), self._plain
        if not whole.readonly:
            whole = memoryview(bytes(data))
        if plain is None:
            plain = self._plain = deque()
            asyncio.get_running_loop().call_soon(self._next_pass)
            if not self._is_paused:
                self._protocol.pause_writing()
        plain.extend([whole[at : at + _PASS_BYTES] for at in range(0, len(whole), _PASS_BYTES)])
        self._plain_bytes += len(whole)

    def _next_pass(self) -> None:
        self._encrypt_waiting(_PASS_BYTES)
        if self._raw.is_closing():
            self._plain, self._plain_bytes = None, 0
        elif self._plain and self._is_paused:
            self._awaits_socket = True
        elif self._plain:
            asyncio.get_running_loop().call_soon(self._next_pass)
        else:
            self._plain = None
            if not self._is_paused:
                self._protocol.resume_writing()

    def _encrypt_waiting(self, room: int) -> None:
        while self._plain and room > 0 and not self._raw.is_closing():
            piece = self._plain.popleft()
            self._plain_bytes -= len(piece)
            room -= len(piece)
            self._encrypt(piece)

    def _encrypt(self, whole: memoryview) -> None:
        tls, outgoing = self._cipher.tls, self._cipher.outgoing
        records: list[bytes] = []
        try:
            for start in range(0, len(whole), _RECORD_BYTES):
                tls.write(whole[start : start + _RECORD_BYTES])
                records.append(outgoing.read())
        except ssl.SSLError:
            self._raw.abort()
            return
        self._raw.write(b"".join(records))

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        """Later input is dropped, until the client closes as well. The socket stays open: at its
        end a client on uvloop would discard what it has not decrypted yet."""
        self._say_goodbye()

    def close(self) -> None:
        self._say_goodbye()
        self._raw.close()

    def _say_goodbye(self) -> None:
        self._encrypt_waiting(self._plain_bytes)
        if self._has_said_goodbye or self._raw.is_closing():
            return
        self._has_said_goodbye = True
        self._cipher.incoming.read()
        with suppress(ssl.SSLError):  # It wants the client's close_notify, which nobody needs.
            self._cipher.tls.unwrap()
        self._cipher.flush(self._raw)

    def abort(self) -> None:
        self._raw.abort()

    def is_closing(self) -> bool:
        return self._raw.is_closing()

    def pause_reading(self) -> None:
        self._raw.pause_reading()

    def resume_reading(self) -> None:
        self._raw.resume_reading()

    def get_write_buffer_size(self) -> int:
        """Of the encrypted bytes, which are a few more than were written."""
        return self._raw.get_write_buffer_size() + self._plain_bytes

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._raw.set_write_buffer_limits(high, low)

    def set_protocol(self, protocol: asyncio.BufferedProtocol) -> None:
        self._protocol = protocol

    def get_extra_info(self, name: str, default: object = None) -> object:
        if name == "ssl_object":
            return self._cipher.tls
        return self._raw.get_extra_info(name, default)
