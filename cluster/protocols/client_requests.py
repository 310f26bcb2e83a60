"""What one client has sent and the node has not run yet, and the protocol handler that parses
it."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from cluster.protocols.request_scheduler import READ_BYTES

if TYPE_CHECKING:
    from cluster.protocols.handler import (
        DirectReply,
        ProtocolHandler,
        ReceivedRequest,
        SerialHandler,
    )

_PORTION_BYTES: Final = 4 << 10
"""Received bytes are parsed in portions, as requests take several times as much memory."""
_REQUEST_BYTES: Final = 512
"""Estimated overhead of a parsed request."""
SERIAL_BYTES: Final = READ_BYTES
"""The portion of a serial handler, whose throughput is what it can put into one request."""


class ClientRequestBuffer:
    __slots__ = ("_unread", "_unread_at", "handler", "parsed", "serial")

    def __init__(self, handler: ProtocolHandler) -> None:
        self.handler = handler
        self.serial: SerialHandler | None = None
        """The protocol handler, if it is a serial one."""
        self.parsed: deque[ReceivedRequest | DirectReply] = deque()
        self._unread = b""
        self._unread_at = 0
        """Received bytes, and how many of them are parsed."""

    @property
    def are_pending(self) -> bool:
        if self._unread or self.parsed:
            return True
        return self.serial is not None and self.serial.has_backlog

    @property
    def are_ready(self) -> bool:
        """Whether some are pending, and the next ones need no response to an earlier one."""
        serial = self.serial
        if self.parsed:
            return True
        if serial is None:
            return len(self._unread) > 0
        return not serial.awaited and (len(self._unread) > 0 or serial.has_backlog)

    @property
    def waiting_bytes(self) -> int:
        """Without those that the protocol handler holds."""
        return len(self._unread) - self._unread_at + _REQUEST_BYTES * len(self.parsed)

    def add(self, data: bytes) -> None:
        self._unread = self._unread[self._unread_at :] + data if self._unread else data
        self._unread_at = 0

    def parse(self) -> bool:
        """Parses a portion; true if that completed a request. Call it if they `are_ready`, and
        none is parsed."""
        data, at, end = self._unread, self._unread_at, len(self._unread)
        if self.serial is not None:
            end = at if self.serial.has_backlog else min(end, at + SERIAL_BYTES)
        elif end > at + _PORTION_BYTES and not self.handler.buffered_bytes:
            end = at + _PORTION_BYTES
        if end == len(data):
            self._unread, self._unread_at = b"", 0
        else:
            self._unread_at = end
        items = self.handler.receive(data[at:end])
        self.parsed.extend(items)
        return len(items) > 0

    def drop(self) -> None:
        self.parsed.clear()
        self._unread, self._unread_at = b"", 0
        if self.serial is not None:
            self.serial.drop()
