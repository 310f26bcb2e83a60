"""A connection that one thread at a time writes and reads itself."""

import asyncio
import select
import socket
from time import monotonic

from flo._rpc.pool_node import PING
from flo._rpc.transport import ChannelLost, Reply
from flo._util.forks import forget, keep_from_children
from flo.exceptions import UnexpectedEofError
from flo.wire.client import ClientConnection
from flo.wire.errors import LocalProtocolError, ProtocolError
from flo.wire.messages.core import Body, CallContext, Ping

_READ_BYTES = 64 << 10
"""More than a TLS record, so that nothing stays in OpenSSL's buffer, where `poll` cannot see it."""
_FRAME_BYTES_MAX = 64 << 10

try:
    from ssl import SSLWantReadError
except ImportError:  # Python can be built without it.
    _NO_DATA: tuple[type[OSError], ...] = (BlockingIOError,)
else:
    _NO_DATA = (BlockingIOError, SSLWantReadError)


class DirectSocket:
    """Takes over a connected, non-blocking socket. It carries one request at a time, and pings."""

    def __init__(self, connected: socket.socket, name: str) -> None:
        self._socket = connected
        self._name = name
        self.descriptor = connected.fileno()
        keep_from_children(self.descriptor)
        self._poll = select.poll()
        self._poll.register(self.descriptor, select.POLLIN)
        self._codec = ClientConnection()
        buffer_bytes = connected.getsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF)
        self._frame_bytes_max = min(_FRAME_BYTES_MAX, buffer_bytes // 4)
        self._request_id = 0
        self._lost: ChannelLost | None = None
        self.used_at = monotonic()
        self.reads = 0

    @property
    def is_reusable(self) -> bool:
        return not self._codec.outstanding and self._lost is None

    def send(self, body: Body, context: CallContext) -> bool:
        """False, with nothing sent, if the request is invalid or too long to be written at once."""
        try:
            self._request_id, frame = self._codec.request(body, context=context)
        except LocalProtocolError:
            return False
        if len(frame) > self._frame_bytes_max:
            self._codec = ClientConnection()
            return False
        self._write(frame)
        return True

    def ping(self) -> None:
        self._write(self._codec.request(Ping(), context=PING)[1])

    def wait(self, until: float) -> Reply | None:
        """Blocks for the response; None if it is incomplete at that time of `monotonic`."""
        while (left_s := until - monotonic()) > 0 and self._poll.poll(left_s * 1000):
            if (reply := self.read()) is not None:
                return reply
        return None

    def read(self) -> Reply | None:
        """The response, if it is complete with what has arrived."""
        try:
            data = self._socket.recv(_READ_BYTES)
            if not data:
                return self.fail("the node closed it")
            self.reads += 1
            for request_id, result in self._codec.receive(data):
                if request_id == self._request_id:
                    return result
        except _NO_DATA:
            return self._lost
        except ProtocolError as error:
            self.fail(str(error))
        except OSError as error:
            self._note_error(error)
        return self._lost

    async def ask(self, body: Body) -> Reply:
        """Sends a short request from the event loop."""
        self.send(body, PING)
        while (reply := self.read()) is None:
            await self._readable()
        return reply

    async def shake_hands(self) -> None:
        """Raises OSError. Without TLS it does nothing."""
        while handshake := getattr(self._socket, "do_handshake", None):
            try:
                handshake()
            except _NO_DATA:
                await self._readable()
            else:
                return

    def fail(self, why: str) -> ChannelLost:
        self._lost = ChannelLost(UnexpectedEofError, f"a connection to {self._name} ended: {why}")
        return self._lost

    def close(self) -> None:
        if self._socket.fileno() >= 0:
            forget(self.descriptor)
            self._socket.close()

    # Ctrl-C can come at a moment when no `finally` knows the socket.
    __del__ = close

    def _write(self, frame: bytes) -> None:
        try:
            self._socket.sendall(frame)
        except OSError as error:
            self._note_error(error)

    def _note_error(self, error: OSError) -> None:
        self.fail(str(error))
        if error.errno is None:  # From a signal handler, such as the TimeoutError of an alarm.
            raise error

    async def _readable(self) -> None:
        loop, readable = asyncio.get_running_loop(), asyncio.Event()
        loop.add_reader(self.descriptor, readable.set)
        try:
            await readable.wait()
        finally:
            loop.remove_reader(self.descriptor)
