"""A TCP connection to one node, shared by all tasks of a client."""

import asyncio
from functools import partial
from typing import TYPE_CHECKING, cast

from flo._rpc.endpoints import Endpoint
from flo._rpc.tls import USE_TLS, handshake_error, silent_end_advice
from flo._rpc.transport import CallMoved, Channel, ChannelLost, DeadlineExpired, LostCallback, Reply
from flo._util.forks import forget, keep_from_children
from flo._util.happy_eyeballs import (
    connect_address,
    create_connection,
    own_addresses,
    stays_on_machine,
)
from flo._util.keepalive import keep_alive
from flo.exceptions import (
    FloError,
    IncompleteResponseError,
    InvalidChecksumError,
    InvalidMagicError,
    PayloadTooLargeError,
    ProtocolError,
    UnexpectedEofError,
    ValidationError,
)
from flo.wire.client import ClientConnection
from flo.wire.connection import REQUEST_BYTES_MAX_DEFAULT
from flo.wire.errors import Fault, LocalProtocolError
from flo.wire.errors import ProtocolError as WireError
from flo.wire.messages.core import Body, CallContext, CancelWait, Ping
from flo.wire.messages.deliveries import TAKES, report
from flo.wire.messages.outcomes import DeliveryOutcome
from flo.wire.messages.releases import WITHOUT_SESSION, lacks_session, release_context
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    import socket
    from collections.abc import Awaitable, Callable
    from ssl import SSLContext

# Higher than a client's in-flight limit: requests of cancelled calls stay here until they are
# answered, and this limits them.
UNANSWERED_MAX = 20_000
UNSENT_BYTES_MAX = 4 << 20
# What arrives within a second, also over slow networks, and is not too much for a node to read.
_UPLOAD_BYTES_PER_S = 2 << 20
_SENT_SOON_BYTES = 256 << 10
# After so many requests that each were alone on the connection, the next one is not expected to
# have others to share a write with.
ALONE_BEFORE_DIRECT = 8
_ANSWER_BYTES_MAX = 64 << 20
_READ_BYTES = 64 << 10
_CANCEL_MS = 1000
# A node ends a connection that is silent for 10 s while a request waits that announced pings.
PING_INTERVAL_S = 5.0
# After a longer silence, the node wants a sign that a response with messages has arrived. It asks
# for one after 2 s, so it gets it in any case.
_SIGN_AFTER_S = 1.0
_TLS_ALERT = b"\x15\x03"
_NOT_OWN = (
    "the address is not on this machine, and the cluster's secret is not sent there without TLS: "
    "run this on a node's machine, use TLS, or use an API key"
)

_ERROR_OF_FAULT: dict[Fault, type[ProtocolError]] = {
    "magic": InvalidMagicError,
    "length": PayloadTooLargeError,
    "checksum": InvalidChecksumError,
    "content": IncompleteResponseError,
    "other": ProtocolError,
    "refused": ProtocolError,
}


class TcpConnector:
    """Implements `Connector` over TCP.

    Replies longer than `answer_bytes_max` end the connection. With `is_local`, it connects only
    within this machine.
    """

    def __init__(
        self,
        *,
        answer_bytes_max: int = _ANSWER_BYTES_MAX,
        tls: "SSLContext | None" = None,
        is_local: bool = False,
    ) -> None:
        self._answer_bytes_max = answer_bytes_max
        self._tls = tls
        self._is_local = is_local

    async def connect(self, endpoint: Endpoint, on_lost: LostCallback) -> Channel:
        codec = ClientConnection(
            max_frame_bytes=self._answer_bytes_max, max_outstanding=UNANSWERED_MAX + 1
        )
        if self._is_local and not await asyncio.to_thread(own_addresses, endpoint.host):
            raise OSError(_NOT_OWN)
        connection = Connection(endpoint, codec, on_lost)
        try:
            transport, _ = await create_connection(lambda: connection, *endpoint, self._tls)
        except asyncio.CancelledError:
            # asyncio would end TLS in order, which takes a round trip that the loop may not have.
            if connection._transport is not None:
                connection._transport.abort()
            raise
        except OSError as error:
            problem = None if self._tls is None else handshake_error(error)
            if problem is None:
                raise
            raise problem from error
        # A name may have other addresses too, and some systems let programs bind any address.
        if self._is_local and not stays_on_machine(transport):
            connection.close("the remote address is not on this machine")
            raise OSError(_NOT_OWN)
        if not self._is_local:
            connection.dial = partial(self._dial, connection.peer, endpoint.host)
        return connection

    async def _dial(self, peer: Endpoint, name: str) -> "socket.socket":
        connected = await connect_address(*peer)
        if self._tls is None:
            return connected
        return self._tls.wrap_socket(connected, server_hostname=name, do_handshake_on_connect=False)


async def connect_socket(
    connected: "socket.socket", endpoint: Endpoint, on_lost: LostCallback
) -> "Connection":
    """The channel of a connected Unix socket, which it takes over. Raises OSError."""
    codec = ClientConnection(max_frame_bytes=_ANSWER_BYTES_MAX, max_outstanding=UNANSWERED_MAX + 1)
    try:
        _, connection = await asyncio.get_running_loop().create_unix_connection(
            lambda: Connection(endpoint, codec, on_lost), sock=connected
        )
    except BaseException:
        connected.close()
        raise
    return connection


class Connection(asyncio.Protocol, asyncio.BufferedProtocol):
    """Implements `Channel`. All requests of one pass of the event loop share a write. Those of a
    program that makes one call after the other are written directly, which saves a pass.

    uvloop calls `data_received`. asyncio reads into the buffer; without one it allocates 256 KiB
    for each read, which can take three system calls.
    """

    def __init__(self, endpoint: Endpoint, codec: ClientConnection, on_lost: LostCallback) -> None:
        self._endpoint = endpoint
        self._peer = endpoint
        self.dial: Callable[[], Awaitable[socket.socket]] | None = None
        """Opens another socket to the same address, up to its TLS handshake. Raises OSError."""
        self.auth: Body | None = None
        """The request with the API key that the node has accepted."""
        self._codec = codec
        self._on_lost = on_lost
        self._loop = asyncio.get_running_loop()
        self._transport: asyncio.Transport | None = None
        self._descriptor = -1
        self._replies: dict[int, asyncio.Future[Reply]] = {}
        self._long: dict[int, int] = {}
        """Lengths of requests that may exceed the server's frame limit, which it refuses without
        their id."""
        self._waiting: dict[int, CallContext] = {}
        """Requests that may wait at the node."""
        self._busy_sessions: dict[int, list[Callable[[], None]]] = {}
        """The sessions of those requests, with the callbacks of `after_take`."""
        self._taking: dict[int, Body] = {}
        """Requests that lease messages or records."""
        self._returning: set[asyncio.Future[Reply]] = set()
        """Reports that give back what was taken for callers that have gone."""
        self.on_release: Callable[[Body, CallContext, Reply], None] | None = None
        """Called with each of those reports when it is answered or lost."""
        self._progress = asyncio.Event()
        """Set whenever one of these is answered. Clear it before waiting."""
        self._ping_timer: asyncio.TimerHandle | None = None
        self._last_sent_s = 0.0
        self._unsent: list[bytes] = []
        self._unsent_bytes = 0
        self._alone_in_a_row = 0
        self._buffer: memoryview | None = None
        self._paused = False
        self._writable = asyncio.Event()
        self._writable.set()
        self._closed = asyncio.Event()
        self._lost = ChannelLost(UnexpectedEofError, f"the connection to {endpoint} ended")
        self._is_encrypted = False
        self._is_closed_here = False
        self._last_received_s = 0.0
        self._sent_since_bytes = 0
        self._busy_since_s = 0.0
        self._owing_since_s = 0.0

    @property
    def endpoint(self) -> Endpoint:
        return self._endpoint

    @property
    def peer(self) -> Endpoint:
        return self._peer

    @property
    def congested(self) -> bool:
        return (
            self._paused
            or self._unsent_bytes > UNSENT_BYTES_MAX
            or len(self._replies) >= UNANSWERED_MAX
        )

    @property
    def unanswered(self) -> int:
        return len(self._replies)

    @property
    def end_reason(self) -> str:
        return self._lost.message

    def send(self, body: Body, context: CallContext) -> asyncio.Future[Reply]:
        reply: asyncio.Future[Reply] = self._loop.create_future()
        transport, replies = self._transport, self._replies
        if transport is None:
            reply.set_result(self._lost)
            return reply
        wait_ms: int = getattr(body, "wait_ms", 0)
        if wait_ms:
            context = context._replace(pings=True)
        try:
            request_id, frame = self._codec.request(body, context=context)
        except LocalProtocolError as error:
            raise ValidationError(str(error)) from error
        if not replies or (not wait_ms and len(replies) == len(self._waiting)):
            now = self._loop.time()
            if not replies:
                self._busy_since_s = now
            if not wait_ms:
                self._owing_since_s = now
            self._alone_in_a_row += 1
        else:
            now, self._alone_in_a_row = 0.0, 0
        replies[request_id] = reply
        if len(frame) > REQUEST_BYTES_MAX_DEFAULT:
            self._long[request_id] = len(frame)
        if wait_ms:
            self._waiting[request_id] = context
            if context.session:
                self._busy_sessions.setdefault(context.session, [])
            reply.add_done_callback(partial(self._end_wait, request_id))
            self._ping_later()
        if type(body) in TAKES:
            self._taking[request_id] = body
        if not self._unsent:
            if self._alone_in_a_row > ALONE_BEFORE_DIRECT and not transport.is_closing():
                self._last_sent_s = now
                self._sent_since_bytes += len(frame)
                transport.write(frame)
                return reply
            self._loop.call_soon(self._flush)
        self._unsent.append(frame)
        self._unsent_bytes += len(frame)
        return reply

    def after_take(self, session_id: int, callback: "Callable[[], None]") -> None:
        """Calls back once the session's blocking take is answered or lost. Until then the node may
        need its stored result, which the session's next take would delete."""
        if session_id in self._busy_sessions:
            self._busy_sessions[session_id].append(callback)
        else:
            callback()

    async def writable(self) -> None:
        while self.congested and not self._closed.is_set():
            self._writable.clear()
            await self._writable.wait()

    def silence_s(self, now: float) -> float:
        if not self._replies:
            return 0.0
        return now - max(self._last_received_s, self._busy_since_s) - self._upload_s()

    def overdue_s(self, now: float) -> float:
        if len(self._replies) == len(self._waiting):
            return 0.0
        return now - max(self._last_received_s, self._owing_since_s) - self._upload_s()

    def _upload_s(self) -> float:
        """How long pings may wait behind unanswered imports of large Redis values."""
        if not self._long:
            return 0.0
        sizes = [self._long[each] for each in self._long.keys() & self._replies.keys()]
        return sum([each for each in sizes if each > _UPLOAD_BYTES_PER_S]) / _UPLOAD_BYTES_PER_S

    @property
    def answers_soon(self) -> bool:
        return self._sent_since_bytes < _SENT_SOON_BYTES

    async def finish(self, reason: str) -> None:
        ended = ChannelLost(
            UnexpectedEofError, f"the connection to {self._endpoint} is closing: {reason}"
        )
        taking = [self._replies[request_id] for request_id in self._taking]
        for reply in taking:
            if not reply.done():
                reply.set_result(ended)
        while (self._taking or self._returning) and not self._closed.is_set():
            self._progress.clear()
            await self._progress.wait()

    def close(self, reason: str) -> None:
        self._end(UnexpectedEofError, f"the connection to {self._endpoint} was closed: {reason}")

    async def wait_closed(self) -> None:
        await self._closed.wait()

    # asyncio.Protocol

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        connected = cast("socket.socket | None", transport.get_extra_info("socket"))
        if connected is not None:
            keep_alive(connected)
            self._descriptor = connected.fileno()
            keep_from_children(self._descriptor)
        self._is_encrypted = transport.get_extra_info("sslcontext") is not None
        address = transport.get_extra_info("peername")
        if isinstance(address, tuple):  # Not for a Unix socket.
            self._peer = Endpoint(address[0], address[1])

    def get_buffer(self, sizehint: int) -> memoryview:
        if self._buffer is None:
            self._buffer = memoryview(bytearray(_READ_BYTES))
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        assert self._buffer is not None, "get_buffer must be called before buffer_updated"
        self.data_received(self._buffer[:nbytes].tobytes())

    def data_received(self, data: bytes) -> None:
        if not self._last_received_s and data.startswith(_TLS_ALERT):
            self._end(InvalidMagicError, f"{self._endpoint} speaks TLS: {USE_TLS}")
            return
        self._last_received_s = self._loop.time()
        self._sent_since_bytes = 0
        codec = self._codec
        try:
            answers = codec.receive(data)
        except WireError as error:
            self._garbage(error)
            return
        replies = self._replies
        for request_id, result in answers:
            reply = replies.pop(request_id)
            if request_id in self._waiting or request_id in self._taking:
                self._end_taking(request_id, result, is_wanted=self._is_wanted(request_id, reply))
            # The future is already done if its caller was cancelled or timed out.
            if not reply.done():
                reply.set_result(result)
        if codec.failure is not None:
            self._garbage(codec.failure)
        elif not self._writable.is_set() and not self.congested:
            self._writable.set()

    def eof_received(self) -> bool:
        return False

    def pause_writing(self) -> None:
        self._paused = True

    def resume_writing(self) -> None:
        self._paused = False
        self._writable.set()

    def connection_lost(self, exc: Exception | None) -> None:
        if exc is not None:
            self._lost = self._lost._replace(message=f"{self._lost.message}: {exc}")
        was_turned_away = self._is_encrypted or bool(self._replies)
        if was_turned_away and not self._last_received_s and not self._is_closed_here:
            advice = silent_end_advice(is_encrypted=self._is_encrypted)
            self._lost = self._lost._replace(message=f"{self._lost.message}; {advice}")
        self._transport = None
        forget(self._descriptor)
        self._closed.set()
        self._writable.set()
        self._progress.set()
        if self._ping_timer is not None:
            self._ping_timer.cancel()
        # First, as the callback reports the number of unanswered requests.
        self._on_lost(self)
        replies, self._replies = self._replies, {}
        for reply in replies.values():
            if not reply.done():
                reply.set_result(self._lost)
        for session_id in list(self._busy_sessions):
            self._free_session(session_id)

    def _free_session(self, session_id: int) -> None:
        for callback in self._busy_sessions.pop(session_id, ()):
            callback()

    def _end_wait(self, request_id: int, reply: "asyncio.Future[Reply]") -> None:
        """Tells the node to stop blocking for a caller that has given up, so that it takes
        nothing."""
        if request_id in self._replies and (
            reply.cancelled() or isinstance(reply.result(), DeadlineExpired | ChannelLost)
        ):
            self.send(CancelWait(request_id), CallContext(deadline_ms=_CANCEL_MS))

    def _is_wanted(self, request_id: int, reply: "asyncio.Future[Reply]") -> bool:
        """Whether a caller gets what the request took: here, or by its session at another node. The
        caller of a request that waits may have asked its session before this took anything."""
        if not reply.done():
            return True
        is_moved = not reply.cancelled() and isinstance(reply.result(), CallMoved)
        return is_moved and request_id not in self._waiting

    def _end_taking(self, request_id: int, result: Reply, *, is_wanted: bool) -> None:
        """Gives back what was taken for a caller that has gone."""
        context = self._waiting.pop(request_id, None)
        if context is not None and context.session:
            self._free_session(context.session)
        body = self._taking.pop(request_id, None)
        unseen = None if body is None else report(body, result, DeliveryOutcome.UNSEEN)
        if unseen is not None and not is_wanted:
            self._release(unseen, release_context(context, unseen))
        elif unseen is not None and self._loop.time() - self._last_sent_s > _SIGN_AFTER_S:
            # Sent before the caller runs, which may keep the event loop busy.
            self.send(Ping(), CallContext(deadline_ms=_CANCEL_MS))
        self._progress.set()

    def _release(self, unseen: Body, context: CallContext) -> None:
        returning = self.send(unseen, context)
        self._returning.add(returning)
        returning.add_done_callback(partial(self._end_returning, unseen, context))

    def _end_returning(
        self, unseen: Body, context: CallContext, reply: "asyncio.Future[Reply]"
    ) -> None:
        self._returning.discard(reply)
        if context.session and lacks_session(reply.result()):
            self._release(unseen, WITHOUT_SESSION)
        elif self.on_release is not None:
            self.on_release(unseen, context, reply.result())
        self._progress.set()

    def _ping_later(self) -> None:
        if self._ping_timer is None:
            self._ping_timer = self._loop.call_later(PING_INTERVAL_S / 2, self._ping)

    def _ping(self) -> None:
        """Shows the node that this client is there, while requests wait and nothing else is
        sent."""
        self._ping_timer = None
        if self._waiting:
            if self._loop.time() - self._last_sent_s >= PING_INTERVAL_S / 2:
                self.send(Ping(), CallContext(deadline_ms=_CANCEL_MS))
            self._ping_later()

    def _flush(self) -> None:
        self._last_sent_s = self._loop.time()
        self._sent_since_bytes += self._unsent_bytes
        frames, self._unsent, self._unsent_bytes = self._unsent, [], 0
        if self._transport is not None:
            self._transport.write(frames[0] if len(frames) == 1 else b"".join(frames))
        if not self._writable.is_set() and not self.congested:
            self._writable.set()

    def _garbage(self, error: WireError) -> None:
        what = "broke the protocol"
        if error.fault == "refused":
            self._blame_longest(error.refusal.message)
            what = "ended the connection"
        self._end(_ERROR_OF_FAULT[error.fault], f"{self._endpoint} {what}: {error}")

    def _blame_longest(self, message: str) -> None:
        """Assigns a refusal of an unread frame, which has no id, to the longest request, if any."""
        unanswered = self._long.keys() & self._replies.keys()
        if unanswered:
            reply = self._replies.pop(max(unanswered, key=self._long.__getitem__))
            if not reply.done():
                reply.set_result(Refusal(Reason.FIELD_TOO_LONG, Ran.NO, message))

    def _end(self, error: type[FloError], message: str) -> None:
        if self._transport is not None and not self._transport.is_closing():
            self._lost = ChannelLost(error, message)
            self._is_closed_here = True
            self._transport.abort()
