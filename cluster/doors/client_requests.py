"""What one client has sent and the node has not run yet, and the door that parses it."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

from cluster.doors.intake import READ_BYTES

if TYPE_CHECKING:
    from cluster.doors.door import Door, Received, Replied, SerialDoor

_PORTION_BYTES: Final = 4 << 10
"""Received bytes are parsed in portions, as requests take several times as much memory."""
_REQUEST_BYTES: Final = 512
"""Estimated overhead of a parsed request."""
_SERIAL_BYTES: Final = READ_BYTES
"""The portion of a serial door, whose throughput is what it can put into one request."""


class ClientRequests:
    __slots__ = ("_unread", "_unread_at", "door", "parsed", "serial")

    def __init__(self, door: Door) -> None:
        self.door = door
        self.serial: SerialDoor | None = None
        """The door, if it is a serial one."""
        self.parsed: deque[Received | Replied] = deque()
        self._unread = b""
        self._unread_at = 0
        """Received bytes, and how many of them are parsed."""

    @property
    def are_pending(self) -> bool:
        if len(self._unread) > 0 or len(self.parsed) > 0:
            return True
        return self.serial is not None and self.serial.has_backlog

    @property
    def must_wait(self) -> bool:
        """Whether the next ones need the answer to an earlier one."""
        return self.serial is not None and self.serial.awaited > 0 and len(self.parsed) == 0

    @property
    def are_enough(self) -> bool:
        """Whether to read no more for now."""
        return self._waiting_bytes >= (1 if self.serial is None else _SERIAL_BYTES)

    @property
    def nbytes(self) -> int:
        return self._waiting_bytes + self.door.buffered_bytes

    @property
    def _waiting_bytes(self) -> int:
        return len(self._unread) - self._unread_at + _REQUEST_BYTES * len(self.parsed)

    def add(self, data: bytes) -> None:
        self._unread = self._unread[self._unread_at :] + data if self._unread else data
        self._unread_at = 0

    def parse(self) -> bool:
        """Parses a portion, unless requests are left; true if that completed any."""
        if len(self.parsed) > 0 or not self.are_pending or self.must_wait:
            return False
        data, at, end = self._unread, self._unread_at, len(self._unread)
        if self.serial is not None:
            end = at if self.serial.has_backlog else min(end, at + _SERIAL_BYTES)
        elif not self.door.buffered_bytes:
            end = min(end, at + _PORTION_BYTES)
        if end == len(data):
            self._unread, self._unread_at = b"", 0
        else:
            self._unread_at = end
        items = self.door.receive(data[at:end])
        self.parsed.extend(items)
        return len(items) > 0

    def drop(self) -> None:
        self.parsed.clear()
        self._unread, self._unread_at = b"", 0
        if self.serial is not None:
            self.serial.drop()
