"""An event loop on the simulated clock, and TCP connections in it."""

import asyncio
import selectors
from collections import deque

_END, _RESET = "end", "reset"


class _Selector(selectors.SelectSelector):
    def __init__(self, clock):
        super().__init__()
        self._clock = clock

    def select(self, timeout=None):
        self._clock.now += timeout
        return []


class SimLoop(asyncio.SelectorEventLoop):
    """Instead of waiting, it moves the clock."""

    def __init__(self, clock):
        super().__init__(_Selector(clock))
        self._sim_clock = clock

    def time(self):
        return self._sim_clock.now


class SimSocket(asyncio.Transport):
    """One end of a connection. As in TCP, a closed end that has or gets unread bytes resets the
    connection, and the other end then loses what it has not read."""

    def __init__(self, protocol, delay_s):
        super().__init__()
        self.other = None
        self._protocol, self._delay_s = protocol, delay_s
        self._loop = asyncio.get_running_loop()
        self._unread = deque()
        self._is_closed = self._is_paused = False

    def write(self, data):
        if not self._is_closed:
            self.other._receive(bytes(data))

    def write_eof(self):
        self.other._receive(_END)

    def close(self):
        if not self._is_closed:
            self.vanish()
            self._loop.call_soon(self._protocol.connection_lost, None)

    abort = close

    def vanish(self):
        """Closes without a word to the protocol, whose process has ended."""
        self._is_closed = True
        self.other._receive(_RESET if set(self._unread) - {_END} else _END)

    def pause_reading(self):
        self._is_paused = True

    def resume_reading(self):
        self._is_paused = False
        self._loop.call_soon(self._read)

    def is_closing(self):
        return self._is_closed

    def can_write_eof(self):
        return True

    def get_write_buffer_size(self):
        return 0

    def _receive(self, item):
        if not self._is_closed:
            if item is _RESET:
                self._unread.clear()
            self._unread.append(item)
            if len(self._unread) == 1:
                self._loop.call_later(self._delay_s(), self._read)
        elif isinstance(item, bytes):
            self.other._receive(_RESET)

    def _read(self):
        while self._unread and not (self._is_closed or self._is_paused):
            item = self._unread.popleft()
            if isinstance(item, bytes):
                self._protocol.get_buffer(-1)[: len(item)] = item
                self._protocol.buffer_updated(len(item))
            elif item is _RESET or not self._protocol.eof_received():
                self.close()


def connect(client, server, delay_s):
    """Connects two protocols. The client reads after `delay_s()`. Returns the server's end."""
    near, far = SimSocket(client, delay_s), SimSocket(server, lambda: 0)
    near.other, far.other = far, near
    client.connection_made(near)
    server.connection_made(far)
    return far
