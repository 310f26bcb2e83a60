"""Flo's frames in the binary messages of a WebSocket."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final, cast

from websockets.frames import CloseCode, Frame, Opcode
from websockets.protocol import Protocol, Side, State

from cluster.protocols.connection import ClientIdentity, text_of
from cluster.protocols.flo_handler import FloHandler
from cluster.protocols.handler import DirectReply, ReceivedRequest, ServerPushHandler
from cluster.protocols.websocket.subscriptions import Subscriptions
from flo.wire.subscriptions import WEBSOCKET_OPS, Subscribe, Unsubscribe

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

    from cluster.config.node import NodeConfig
    from cluster.primitives.operation import Answer
    from cluster.protocols.handler import HandlerConnection
    from flo.wire.dialects import Dialect
    from flo.wire.status import Refusal

PING_S = 30.0
PONG_S = 10.0
MESSAGE_REQUESTS_MAX: Final = 1_024
"""A message is parsed as a whole, and requests take several times the memory of their bytes."""
_PORTION_BYTES: Final = 32 << 10


def _message_of(socket: Protocol, frame: bytes) -> bytes:
    if not frame or socket.state is not State.OPEN:
        return b""
    # Not through the protocol object, whose own frames must keep their place in `receive`.
    return Frame(Opcode.BINARY, frame).serialize(mask=False)


class WebSocketHandler(ServerPushHandler):
    """Answers leave in any order, each in a message of its own: clients match them by their ids."""

    def __init__(
        self,
        config: NodeConfig,
        loop: asyncio.AbstractEventLoop,
        link: HandlerConnection,
        agent: bytes,
        dialect: Dialect | None = None,
    ) -> None:
        self._loop = loop
        self._link = link
        self._agent = text_of(agent)
        self._flo = FloHandler(
            config.limits,
            v1_append=config.v1_append,
            v1_assignment=config.v1_assignment,
            dialect=None if dialect is None else dialect.websocket,
            name="websocket",
            ops=WEBSOCKET_OPS,
        )
        self._socket = Protocol(Side.SERVER, max_size=self._flo.frame_bytes_max)
        self._message: Callable[[bytes], bytes] = partial(_message_of, self._socket)
        self._partial_bytes = 0
        """Received since the last complete WebSocket frame."""
        self._is_binary = False
        """Of the message that is being received."""
        self._open: dict[int, int] = {}
        """How many unanswered requests have an id."""
        self._subscriptions = Subscriptions(loop, link, self._message, self._open)
        self._is_heard = True
        self._timer = loop.call_later(PING_S, self._ping)

    @property
    def buffered_bytes(self) -> int:
        return self._partial_bytes + self._flo.buffered_bytes

    def receive(self, data: bytes) -> list[ReceivedRequest | DirectReply]:
        socket = self._socket
        if socket.state is not State.OPEN:
            return []
        self._is_heard = True
        socket.receive_data(data)
        frames = cast("list[Frame]", socket.events_received())
        self._partial_bytes = 0 if frames else self._partial_bytes + len(data)
        items: list[ReceivedRequest | DirectReply] = []
        for frame in frames:
            if frame.opcode is Opcode.BINARY or frame.opcode is Opcode.TEXT:
                self._is_binary = frame.opcode is Opcode.BINARY
            elif frame.opcode is not Opcode.CONT:
                continue
            if self._is_binary and not self._read(bytes(frame.data), items):
                break
        controls = self._sent()
        if self._is_closed:
            items.append(DirectReply(controls, close=""))
        elif controls:
            items.append(DirectReply(controls))
        return items

    def refuse(self, refusal: Refusal) -> bytes:
        return self._close(CloseCode.TRY_AGAIN_LATER, refusal.message)

    def introduce(self) -> ClientIdentity:
        return ClientIdentity("websocket", self._agent)

    def stop_pushing(self) -> None:
        self._timer.cancel()
        self._subscriptions.end()

    def lose(self) -> None:
        self._socket.receive_eof()  # It discards an incomplete frame.
        # Both refer back to the protocol object.
        self._socket.parser.close()
        self._socket.parser_exc = None

    def farewell(self) -> bytes:
        return self._close(CloseCode.GOING_AWAY, "the node is closing the connection")

    @property
    def _is_closed(self) -> bool:
        return self._socket.state is not State.OPEN

    def _read(self, data: bytes, items: list[ReceivedRequest | DirectReply]) -> bool:
        """Adds the requests of a message; false if the connection cannot continue."""
        found: list[ReceivedRequest | DirectReply] = []
        for at in range(0, len(data), _PORTION_BYTES):
            found += self._flo.receive(data[at : at + _PORTION_BYTES])
            if len(found) > MESSAGE_REQUESTS_MAX:
                reason = f"a WebSocket message can contain at most {MESSAGE_REQUESTS_MAX} requests"
                self._socket.fail(CloseCode.MESSAGE_TOO_BIG, reason)
                return False
        for item in found:
            if isinstance(item, ReceivedRequest):
                items.append(self._adopt(item))
                continue
            items.append(DirectReply(self._message(item.answer)))
            if item.close is not None:
                self._socket.fail(CloseCode.PROTOCOL_ERROR, item.close[:120])
                return False
        return True

    def _adopt(self, request: ReceivedRequest) -> ReceivedRequest | DirectReply:
        body: object = request.body
        if isinstance(body, Unsubscribe):
            return self._subscriptions.unsubscribe(request, body)
        if isinstance(body, Subscribe):
            refused = self._subscriptions.subscribe(request, body)
            if refused is not None:
                return refused
        self._open[request.request_id] = self._open.get(request.request_id, 0) + 1
        request.in_order = False
        request.encode = partial(self._answer, [request.request_id], request.encode)
        return request

    def _answer(self, ids: list[int], encode: Callable[[Answer], bytes], answer: Answer) -> bytes:
        """`ids` is emptied, as a refusal may replace the response in a second call."""
        if ids:
            request_id = ids.pop()
            self._open[request_id] -= 1
            if not self._open[request_id]:
                del self._open[request_id]
                self._subscriptions.answered(request_id)
        return self._message(encode(answer))

    def _sent(self) -> bytes:
        return b"".join(self._socket.data_to_send())

    def _close(self, code: int, reason: str) -> bytes:
        if not self._is_closed:
            self._socket.send_close(code, reason)
        return self._sent()

    def _ping(self) -> None:
        if not self._is_closed:
            self._is_heard = False
            self._socket.send_ping(b"")
            self._link.push(DirectReply(self._sent()))
            self._timer = self._loop.call_later(PONG_S, self._expect_pong)

    def _expect_pong(self) -> None:
        # A client that is behind with reading has not seen the ping; the stall time judges it.
        if self._is_heard or self._link.is_behind:
            self._timer = self._loop.call_later(PING_S - PONG_S, self._ping)
        else:
            self._link.cut_off(f"did not respond to a ping within {PONG_S:g} s")
