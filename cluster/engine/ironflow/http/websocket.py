"""A WebSocket connection as an ASGI call, on the part of `websockets` that has no I/O.

uvicorn's own class depends too much on its version: earlier ones neither wait for a slow client nor
notice a dead one, and send the length of a refusal twice.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Any, cast

from uvicorn.config import Config
from uvicorn.server import ServerState
from websockets.datastructures import Headers
from websockets.frames import DATA_OPCODES, CloseCode, Frame, Opcode
from websockets.http11 import Request, Response
from websockets.protocol import State
from websockets.server import ServerProtocol
from websockets.typing import Subprotocol

from cluster.engine.ironflow.http.connections import logger

PING_S = 20
"""A client that is silent for so long gets a ping, and has as long again to answer."""
CLOSE_S = 10
"""How long a client may take to confirm a close."""
_SUBPROTOCOL = Subprotocol("ironflow.v1")


class WebSocketConnection(asyncio.Protocol):
    """uvicorn makes one for a request to upgrade, and passes the request on as its first data.
    Call `look` once a second."""

    def __init__(self, config: Config, server_state: ServerState, app_state: object) -> None:
        self._app = config.loaded_app
        self._state = server_state
        self._protocol = ServerProtocol(
            select_subprotocol=_subprotocol_of, max_size=config.ws_max_size, logger=logger
        )
        self._response: Response | None = None
        """To the handshake, which the application has yet to accept or refuse."""
        self._received: asyncio.Queue[dict[str, Any]] = asyncio.Queue()
        self._parts = bytearray()
        self._is_text = False
        self._writable = asyncio.Event()
        self._writable.set()
        self._looks = 0
        self.transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self._state.connections.add(cast(Any, self))

    def connection_lost(self, exc: Exception | None) -> None:
        self._state.connections.discard(cast(Any, self))
        self._received.put_nowait({"type": "websocket.disconnect"})
        self._writable.set()

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()

    def data_received(self, data: bytes) -> None:
        protocol = self._protocol
        if protocol.state is State.CONNECTING and self._response is not None:
            self._close()  # A client must wait for the response.
            return
        if protocol.state is State.OPEN:
            self._looks = 0
        protocol.receive_data(data)
        for event in protocol.events_received():
            if isinstance(event, Request):
                self._begin(event)
            elif isinstance(event, Frame) and event.opcode in DATA_OPCODES:
                self._collect(event)
        if self._response is None:
            reason = "invalid WebSocket handshake: send fewer or shorter headers, and no body\n"
            refusal = protocol.reject(HTTPStatus.BAD_REQUEST, reason).serialize()
            self._close(b"".join(protocol.data_to_send()) or refusal)
        else:
            self._flush()

    def look(self) -> None:
        protocol = self._protocol
        if protocol.state is State.CONNECTING:
            return
        self._looks += 1
        if protocol.state is not State.OPEN:
            if self._looks > CLOSE_S:
                self._close()
        elif self._looks == PING_S:
            protocol.send_ping(b"")
        elif self._looks > 2 * PING_S:
            protocol.fail(CloseCode.INTERNAL_ERROR, "keepalive ping timeout")
        self._flush()

    def shutdown(self) -> None:
        if self._protocol.state is State.OPEN:
            self._protocol.send_close(CloseCode.SERVICE_RESTART)
            self._flush()
        self._end()

    async def receive(self) -> dict[str, Any]:
        message = await self._received.get()
        if self._received.empty() and not self.transport.is_closing():
            self.transport.resume_reading()
        return message

    async def send(self, message: dict[str, Any]) -> None:
        """Takes the messages that `exchange` sends: text, and a refusal in one part."""
        await self._writable.wait()
        protocol, response, kind = self._protocol, self._response, message["type"]
        if self.transport.is_closing() or protocol.state is State.CLOSING:
            raise ConnectionResetError("the WebSocket is closed")
        assert response is not None
        if kind == "websocket.send":
            protocol.send_text(message["text"].encode())
        elif kind == "websocket.accept":
            protocol.send_response(response)
        elif kind == "websocket.close":
            protocol.send_close(message["code"])
            self._received.put_nowait({"type": "websocket.disconnect"})
            self._looks = 0
            self.transport.resume_reading()
        elif kind == "websocket.http.response.start":
            status = HTTPStatus(message["status"])
            headers = Headers(Date=response.headers["Date"], Connection="close")
            for name, value in message["headers"]:
                headers[name.decode("latin-1")] = value.decode("latin-1")
            self._response = Response(status.value, status.phrase, headers)
        else:
            self._close(response.serialize() + message["body"])
        self._flush()

    def _begin(self, request: Request) -> None:
        self._response = self._protocol.accept(request)
        if self._response.status_code != HTTPStatus.SWITCHING_PROTOCOLS:
            self._close(self._response.serialize())
            return
        path, _, query = _raw(request.path).partition(b"?")
        scope = {
            "type": "websocket",
            "scheme": "wss" if self.transport.get_extra_info("sslcontext") else "ws",
            "client": _address(self.transport.get_extra_info("peername")),
            "server": _address(self.transport.get_extra_info("sockname")),
            "raw_path": path,
            "query_string": query,
            "headers": [(_raw(name), _raw(value)) for name, value in request.headers.raw_items()],
        }
        self._received.put_nowait({"type": "websocket.connect"})
        task = asyncio.get_running_loop().create_task(self._run(scope))
        self._state.tasks.add(task)
        task.add_done_callback(self._state.tasks.discard)

    async def _run(self, scope: dict[str, Any]) -> None:
        try:
            with suppress(ConnectionResetError):
                await self._app(scope, self.receive, self.send)
        except Exception:
            logger.exception("a WebSocket call failed")
        finally:
            if self._protocol.state is not State.CLOSING:
                self._end()

    def _collect(self, frame: Frame) -> None:
        if self._protocol.close_sent is not None and self._protocol.close_rcvd_then_sent is None:
            return  # This side has closed first.
        if frame.opcode is not Opcode.CONT:
            self._is_text = frame.opcode is Opcode.TEXT
        self._parts += frame.data
        if not frame.fin:
            return
        data, self._parts = bytes(self._parts), bytearray()
        try:
            content = {"text": data.decode()} if self._is_text else {"bytes": data}
        except UnicodeDecodeError:
            self._protocol.fail(CloseCode.INVALID_DATA, "the text is not UTF-8")
            return
        self._received.put_nowait({"type": "websocket.receive", **content})
        self.transport.pause_reading()

    def _flush(self) -> None:
        """The protocol asks for the end of the connection with empty bytes."""
        for data in self._protocol.data_to_send():
            if not data:
                self._close()
            elif not self.transport.is_closing():
                self.transport.write(data)

    def _end(self) -> None:
        last = b""
        if self._protocol.state is State.CONNECTING:
            reason = "the call has ended without a response: try again\n"
            last = self._protocol.reject(HTTPStatus.INTERNAL_SERVER_ERROR, reason).serialize()
        self._close(last)

    def _close(self, last: bytes = b"") -> None:
        if not self.transport.is_closing():
            self.transport.write(last)
            self.transport.close()
            self._received.put_nowait({"type": "websocket.disconnect"})


def _subprotocol_of(_: ServerProtocol, offered: Sequence[Subprotocol]) -> Subprotocol | None:
    """A client that offers some drops the connection unless one is chosen."""
    return _SUBPROTOCOL if _SUBPROTOCOL in offered else None


def _raw(text: str) -> bytes:
    """Undoes the decoding of `websockets`, which is Latin-1 from version 17 on."""
    return text.encode("latin-1", "surrogateescape")


def _address(name: object) -> tuple[str, int] | None:
    return (name[0], name[1]) if isinstance(name, tuple) else None
