"""What a node and its engine's process send each other: lines of JSON, and open sockets."""

import asyncio
import json
import socket
from array import array
from collections import deque
from typing import Any, TypeAlias

IpcMessage: TypeAlias = dict[str, Any]

_AGAIN_S = 0.005
_READ_BYTES = 256 << 10
_SOCKETS_MAX = 16
"""For one read, which ends behind the first message that carries any."""


class Outbox:
    """Keeps the order, and never blocks."""

    def __init__(self, line: socket.socket) -> None:
        self._line = line
        self._unsent: deque[tuple[memoryview, socket.socket | None]] = deque()
        self._timer: asyncio.TimerHandle | None = None

    @property
    def is_empty(self) -> bool:
        return not self._unsent

    def put(self, message: IpcMessage) -> None:
        self._unsent.append((memoryview(json.dumps(message).encode() + b"\n"), None))
        self._flush()

    def give(self, given: socket.socket) -> None:
        """The socket is closed here once it is sent."""
        self._unsent.append((memoryview(b"\n"), given))
        self._flush()

    def drop(self) -> None:
        """Forgets what is unsent, when the other side is gone."""
        if self._timer is not None:
            self._timer.cancel()
        while self._unsent:
            self._pop()

    def _flush(self) -> None:
        try:
            while self._unsent:
                data, given = self._unsent[0]
                numbers = array("i", [] if given is None else [given.fileno()])
                extra = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, numbers)] if numbers else []
                # Not `socket.send_fds`, which drops its flags.
                rest = data[self._line.sendmsg([data], extra, socket.MSG_DONTWAIT) :]
                if rest:
                    self._unsent[0] = rest, None
                else:
                    self._pop()
        except ConnectionError:
            self.drop()
        except OSError:
            # No `add_writer`: uvloop would make the socket non-blocking for its reading thread too.
            if self._timer is None:
                self._timer = asyncio.get_running_loop().call_later(_AGAIN_S, self._again)

    def _again(self) -> None:
        self._timer = None
        self._flush()

    def _pop(self) -> None:
        given = self._unsent.popleft()[1]
        if given is not None:
            given.close()


class IpcReceiver:
    """It blocks if its socket does."""

    def __init__(self, line: socket.socket) -> None:
        self._line = line
        self._unread = bytearray()

    def read(self) -> list[IpcMessage | socket.socket] | None:
        """What one read completes, in the order in which it was sent; None at the end."""
        try:
            data, numbers, _, _ = socket.recv_fds(self._line, _READ_BYTES, _SOCKETS_MAX)
        except BlockingIOError:
            return []
        except OSError:
            return None
        if not data:
            return None
        self._unread += data
        lines: list[bytearray] = []
        if b"\n" in data:
            *lines, self._unread = self._unread.split(b"\n")
        return [*map(json.loads, filter(None, lines)), *map(_socket_of, numbers)]


def _socket_of(number: int) -> socket.socket:
    given = socket.socket(fileno=number)
    given.set_inheritable(False)
    given.setblocking(False)
    return given
