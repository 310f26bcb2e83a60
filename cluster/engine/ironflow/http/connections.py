"""uvicorn's HTTP/1.1, with the limits that it lacks and without its logs."""

import asyncio
import logging
from collections.abc import Callable
from http import HTTPStatus
from typing import Any, cast

from httptools import HttpParserError, HttpParserUpgrade, HttpRequestParser
from uvicorn.config import Config
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol, RequestResponseCycle
from uvicorn.server import ServerState

from cluster.engine.ironflow import errors, values
from cluster.engine.ironflow.calls import ApiError, invalid
from cluster.engine.ironflow.http.app import ON_START

HEAD_BYTES_MAX = 32 << 10
HEAD_S = 10
BODY_S = 60
IDLE_S = 120
"""Longer than the 90 s of the SDKs' pools, so the client is the one that closes."""
STALL_S = 30
"""A client that reads nothing of its responses for so long is disconnected."""
_FRAMING_BYTES_MAX = 1 << 20
"""Of the chunk sizes and trailers of a body."""
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
"""With which a client of HTTP/2 begins."""

logger = logging.getLogger("flo.engine.http")
logger.setLevel(logging.ERROR)  # Below that, uvicorn logs what clients do.


class SingleWriteTransport:
    """The transport of one response, which writes a head together with its body.

    uvicorn writes them apart. If the engine dies in between, the Python SDK takes the missing body
    for an empty one, and returns None in place of an error.
    """

    def __init__(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._head = b""
        self._is_first = True

    def write(self, data: bytes) -> None:
        is_first, self._is_first = self._is_first, False
        if is_first:
            self._head = data
            asyncio.get_running_loop().call_soon(self.write, b"")  # No body may follow.
            return
        data, self._head = self._head + data, b""
        if data and not self._transport.is_closing():
            self._transport.write(data)

    def is_closing(self) -> bool:
        return self._transport.is_closing()

    def close(self) -> None:
        self.write(b"")
        self._transport.close()


class HttpConnection(HttpToolsProtocol):
    """Call `look` once a second. Time counts in looks, so a host that stalls ends no request.

    `http_2` makes the protocol that takes over if the client begins with `PREFACE`.
    """

    def __init__(
        self, config: Config, state: ServerState, http_2: Callable[[], asyncio.Protocol]
    ) -> None:
        super().__init__(config, state, {ON_START: self._started})
        self.logger, self.access_log = logger, False
        self._task: asyncio.Task[Any] | None = None
        self._earlier: list[RequestResponseCycle] = []
        """Unanswered requests before the latest, which is the only one that uvicorn tells of a
        lost connection."""
        self._part = ""
        """What is being read: "head", "body" or nothing."""
        self._looks = 0
        self._other_bytes = 0
        """Received for this request, and not of its body."""
        self._objection: ApiError | None = None
        """Why reading has stopped. It is sent after the responses to earlier requests."""
        self._is_lost = False
        self._http_2 = http_2
        self._opening: bytes | None = b""
        """The first bytes, until they tell the version."""

    def look(self) -> None:
        if self._is_lost:
            self._looks += 1
            if self._looks > HEAD_S:
                self.transport.abort()
            return
        is_serving = self._is_serving()
        self._looks = 0 if is_serving and self._part != "body" else self._looks + 1
        most = {"head": HEAD_S, "body": BODY_S}.get(self._part, IDLE_S)
        if self._looks > most and self._part:
            self._refuse(too_slow(self._part, most))
        elif self._looks > most:
            self.transport.close()

    def data_received(self, data: bytes) -> None:
        if self._is_lost or self._objection is not None:
            return
        if self._opening is not None:
            data, self._opening = self._opening + data, None
            if data.startswith(PREFACE):
                self._hand_over(data)
                return
            if PREFACE.startswith(data):
                self._opening, self._part = data, "head"
                return
        self._other_bytes += len(data)
        self._unset_keepalive_if_required()
        try:
            self._parse(memoryview(data))
        except HttpParserError as error:
            cause = error.__context__  # What a callback has raised.
            self._refuse(cause if isinstance(cause, ApiError) else _malformed(error))
        most = _FRAMING_BYTES_MAX if self._part == "body" else HEAD_BYTES_MAX
        if self._other_bytes > most:
            self._refuse(long_head())

    def _parse(self, data: memoryview) -> None:
        while data:
            try:
                self.parser.feed_data(data)
                return
            except HttpParserUpgrade as upgrade:
                data = data[upgrade.args[0] :]
            if self._should_upgrade():
                self.handle_websocket_upgrade()
                return
            self._decline_upgrade()

    def _offers_other_protocol(self) -> bool:
        return self.parser.should_upgrade() and not self._should_upgrade()

    def _decline_upgrade(self) -> None:
        """The parser skips the body of a request that offers another protocol, as curl and Java do
        with HTTP/2. So a new parser reads the head again, without the offer."""
        version = self.parser.get_http_version().encode()
        lines = [b"%b %b HTTP/%b" % (self.parser.get_method(), self.url, version)]
        lines += [b"%b: %b" % each for each in self.headers if each[0] != b"upgrade"]
        self.parser = HttpRequestParser(self)
        self.parser.set_dangerous_leniencies(lenient_data_after_close=True)  # As uvicorn does.
        self.parser.feed_data(b"\r\n".join([*lines, b"", b""]))

    def _check_head(self) -> None:
        size, hosts = len(self.url), 0
        for name, value in self.headers:
            size += len(name) + len(value) + 4
            if name == b"host":
                hosts += 1
            elif name == b"transfer-encoding" and value.lower() != b"chunked":
                message = "this Transfer-Encoding is not supported: send the body plain or chunked"
                raise ApiError("unimplemented", message)
        if size > HEAD_BYTES_MAX:
            raise long_head()
        if hosts > 1:
            raise invalid("the request has several Host headers: send one")
        if self.parser.get_method() == b"CONNECT":
            raise invalid(
                "CONNECT is not supported, because this port is not a proxy: send the request "
                "directly"
            )

    def on_message_begin(self) -> None:
        super().on_message_begin()
        self._part, self._looks = "head", 0

    def on_header(self, name: bytes, value: bytes) -> None:
        super().on_header(name, value.rstrip(b" \t"))  # Earlier versions keep these.

    def on_headers_complete(self) -> None:
        self._check_head()
        if self._offers_other_protocol():
            return
        if self.expect_100_continue and self.parser.get_http_version() == "1.0":
            self.expect_100_continue = False
        if self._is_serving():
            self._earlier.append(self.cycle)
        else:
            self._earlier.clear()
        super().on_headers_complete()
        if getattr(self.cycle, "transport", None) is self.transport:  # A WebSocket has no cycle.
            self.cycle.transport = cast(asyncio.Transport, SingleWriteTransport(self.transport))
            self.cycle.keep_alive &= self.parser.should_keep_alive()  # Earlier versions do not ask.
        self._part, self._looks = "body", 0
        # uvicorn appends trailers to its list, where they would count as headers.
        self.scope["headers"] = list(self.headers)

    def on_body(self, body: bytes) -> None:
        self._other_bytes -= len(body)
        super().on_body(body)

    def on_message_complete(self) -> None:
        if self._offers_other_protocol():
            return
        self._part, self._looks, self._other_bytes = "", 0, 0
        super().on_message_complete()

    def on_response_complete(self) -> None:
        self._task = None
        del self._earlier[:1]
        super().on_response_complete()
        if self._objection is not None:
            self._refuse(self._objection)

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._unset_keepalive_if_required()
        self.app_state.clear()
        self._abandon()

    def _hand_over(self, data: bytes) -> None:
        self.connections.discard(self)
        self.app_state.clear()
        successor = self._http_2()
        self.transport.set_protocol(successor)
        successor.connection_made(self.transport)
        successor.data_received(data)

    def _is_serving(self) -> bool:
        cycle: RequestResponseCycle | None = self.cycle
        return cycle is not None and not cycle.response_complete

    def _started(self, task: asyncio.Task[Any]) -> None:
        self._task = task
        if self._is_lost:
            self._abandon()

    def _abandon(self) -> None:
        self._is_lost = True
        if self._is_serving():
            for cycle in (*self._earlier, self.cycle):
                cycle.disconnected = True
        if self._task is not None:
            self._task.cancel()
            self._task = None

    def _refuse(self, error: ApiError) -> None:
        self._objection = error = self._objection or error
        is_in_body = self._part == "body"
        if self._earlier or (self._is_serving() and not is_in_body):
            self.flow.resume_reading()  # To notice a client that leaves.
        else:
            self._end(b"" if is_in_body and self.cycle.response_started else _last_answer(error))

    def _end(self, last: bytes) -> None:
        """The client closes. If we did while it still sends, it might not get the response."""
        if not self._is_lost and not self.transport.is_closing():
            self._looks = 0
            self._abandon()
            self.transport.write(last)
            if self.transport.can_write_eof():
                self.transport.write_eof()
            self.flow.resume_reading()


def too_slow(part: str, seconds: int) -> ApiError:
    message = f"timed out after {seconds} s while reading the {part} of the HTTP request"
    return ApiError("deadline_exceeded", message, status=408)


def long_head() -> ApiError:
    message = f"the request headers are too long: at most {HEAD_BYTES_MAX} bytes"
    return ApiError("invalid_argument", message, status=431)


def _malformed(error: HttpParserError) -> ApiError:
    return invalid(f"invalid HTTP/1.1 request: check the port and the request's framing ({error})")


def _last_answer(error: ApiError) -> bytes:
    status, body = HTTPStatus(errors.status_of(error)), values.dump(errors.document_of(error))
    return (
        f"HTTP/1.1 {status.value} {status.phrase}\r\ncontent-type: application/json\r\n"
        f"content-length: {len(body)}\r\nconnection: close\r\n\r\n"
    ).encode() + body
