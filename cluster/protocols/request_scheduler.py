"""Shares time and memory fairly between the requests of all clients.

Each pass of the event loop runs requests for a few milliseconds, so that clients cannot starve
peers and timers. Connections with more requests queue, and run a small portion in each turn; those
that have just begun to send come first.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from typing import Final, Protocol

PASS_S: Final = 0.005
"""Time for the requests of all clients in one pass of the event loop."""
READ_BYTES: Final = 32 << 10
"""Maximum size of one read from a connection. Each connection may always hold this much."""


class RequestSource(Protocol):
    """A connection with pending requests."""

    def run_more(self) -> bool:
        """Runs a portion; true if there are more."""
        ...

    def read_on(self) -> None:
        """Reads the rest of an incomplete request."""
        ...

    def end_unfinished(self) -> None:
        """Disconnects: its incomplete request has held up others for too long."""
        ...


class RequestScheduler:
    """Schedules the requests of all client connections of a node.

    Pending requests take at most `bytes_max`, plus one request and two reads of each connection.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        *,
        bytes_max: int,
        stall_s: float,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._loop = loop
        self._clock = clock
        self._bytes_max = bytes_max
        self._stall_s = stall_s
        self._in_pass = False
        self._until = 0.0
        self._new: deque[RequestSource] = deque()
        self._waiting: deque[RequestSource] = deque()
        self._held: dict[RequestSource, int] = {}
        """Bytes held by each connection with more than READ_BYTES."""
        self._unread: dict[RequestSource, None] = {}
        """Connections that must not read, because the byte budget is used up."""
        self._favoured: RequestSource | None = None
        """The connection that may read even so: otherwise no request might ever be completed."""
        self._watched: dict[RequestSource, int] = {}
        """What each reading connection held when the timer started, without those that have
        completed a request since, or were stopped."""
        self._watch_timer: asyncio.TimerHandle | None = None
        self.held_bytes = 0

    # --- time ---

    def begin(self) -> bool:
        """Whether requests may run now; if not, queue with `wait`."""
        if self._new or self._waiting:
            return False
        if not self._in_pass:
            self._begin_pass()
        return self._clock() < self._until

    def is_over(self) -> bool:
        """Whether this pass has used up its time."""
        return self._clock() >= self._until

    def charge(self, seconds: float) -> None:
        """Counts the time of work that was begun in this pass, and runs later."""
        self._until -= seconds

    def wait(self, sender: RequestSource) -> None:
        """Queues a connection with pending requests."""
        self._new.append(sender)
        if not self._in_pass:
            self._begin_pass()

    def _begin_pass(self) -> None:
        self._in_pass = True
        self._until = self._clock() + PASS_S
        self._loop.call_soon(self._next_pass)

    def _next_pass(self) -> None:
        self._in_pass = False
        if not self._new and not self._waiting:
            return
        self._begin_pass()
        while self._new or self._waiting:
            sender = self._new.popleft() if self._new else self._waiting.popleft()
            if sender.run_more():
                self._waiting.append(sender)
            if self.is_over():
                break

    # --- memory ---

    def hold(self, sender: RequestSource, nbytes: int) -> bool:
        """Notes the size of pending requests. If it returns false, `sender` must not read until
        `read_on`."""
        if nbytes <= READ_BYTES:
            if self._held:
                self.forget(sender)
            return True
        self.held_bytes += nbytes - self._held.get(sender, 0)
        self._held[sender] = nbytes
        if self.held_bytes <= self._bytes_max or sender is self._favoured:
            return True
        if self._watch_timer is None:
            self._watch()
        if self._favoured is None:
            self._favoured = sender
            return True
        self._unread[sender] = None
        self._watched.pop(sender, None)
        return False

    def forget(self, sender: RequestSource) -> None:
        """Releases the bytes of a connection that completed a request or closed, so that others may
        read."""
        self.held_bytes -= self._held.pop(sender, 0)
        self._unread.pop(sender, None)
        self._watched.pop(sender, None)
        if sender is self._favoured:
            self._favoured = None
        room = (self._bytes_max - self.held_bytes) // READ_BYTES
        while self._unread and (room > 0 or self._favoured is None):
            room -= 1
            each = next(iter(self._unread))
            del self._unread[each]
            if room < 0:
                self._favoured = each
            each.read_on()

    def _watch(self) -> None:
        """Starts the stall time, in which the reading connections must make progress."""
        self._watched = {
            sender: nbytes for sender, nbytes in self._held.items() if sender not in self._unread
        }
        self._watch_timer = self._loop.call_later(self._stall_s, self._end_stalled)

    def _end_stalled(self) -> None:
        self._watch_timer = None
        if not self._unread:
            return  # No connection is held up.
        for sender, nbytes in list(self._watched.items()):
            if self._held.get(sender, 0) - nbytes < READ_BYTES:
                sender.end_unfinished()
        if self._unread:
            self._watch()
