"""Reads HTTP/1.1 requests with httptools, one at a time and within limits; no I/O."""

from __future__ import annotations

from typing import Final

from httptools import HttpParserError, HttpParserUpgrade, HttpRequestParser

HEAD_BYTES_MAX: Final = 32 << 10
HEADERS_MAX: Final = 100
_END: Final = b"\r\n\r\n"
"""Ends a head, and a chunked body."""
_CHUNKED: Final = -1


class RequestError(Exception):
    """The connection cannot continue: answer with this status, and close."""

    def __init__(self, status: int, code: str, detail: str) -> None:
        super().__init__(detail)
        self.status = status
        self.code = code
        self.detail = detail


class Request:
    __slots__ = (
        "body",
        "expects_continue",
        "headers",
        "is_websocket",
        "keeps_alive",
        "method",
        "target",
        "version",
    )

    def __init__(self) -> None:
        self.method = ""
        self.target = b""
        self.version = ""
        self.headers: list[tuple[bytes, bytes]] = []
        """With names in lower case."""
        self.body = b""
        self.keeps_alive = False
        self.expects_continue = False
        self.is_websocket = False

    def header(self, name: bytes) -> bytes:
        """The values of all headers with this name, joined by commas."""
        return b",".join([value for each, value in self.headers if each == name])


class RequestParser:
    """The parser cannot pause, so it gets no byte beyond the end of the present request. A client
    that pipelines thousands of them then costs only their bytes."""

    def __init__(self, body_bytes_max: int) -> None:
        self._body_bytes_max = body_bytes_max
        self._parser = HttpRequestParser(self)
        self._data = b""
        self._at = 0
        """Received bytes, and how many of them the parser has."""
        self._tail = b""
        """The last bytes that it got, which may be the start of `_END`."""
        self.request = Request()
        self.head_bytes = 0
        """Of the incomplete request; 0 before it begins."""
        self.has_head = False
        self._is_complete = False
        self._left = 0
        """Bytes of the body that are still to come, or `_CHUNKED`."""
        self._body = bytearray()
        self._framing_bytes = 0
        """Bytes of a chunked body since its last content."""
        self._hosts = 0

    @property
    def unread_bytes(self) -> int:
        return len(self._data) - self._at

    @property
    def buffered_bytes(self) -> int:
        return self.unread_bytes + self.head_bytes + len(self._body)

    def add(self, data: bytes) -> None:
        self._data = self.take_unread() + data if self._data else data

    def take_unread(self) -> bytes:
        data, at = self._data, self._at
        self._data, self._at = b"", 0
        return data[at:]

    def close(self) -> None:
        """Frees the buffers now: parser and reader refer to each other, so they live until the next
        collection of garbage."""
        self._data, self._at, self._body, self.request = b"", 0, bytearray(), Request()
        self._parser = HttpRequestParser(None)
        self.head_bytes, self.has_head = 0, False

    def next_request(self) -> Request | None:
        """Returns a request once it is complete. Raises `RequestError`."""
        if not self.head_bytes and self.unread_bytes and self._data[self._at] in b"\r\n":
            # Some clients send a line end after a body; it begins no request.
            self._data = self.take_unread().lstrip(b"\r\n")
        while not self._is_complete and self._at < len(self._data):
            self._feed(self._next_piece())
        if self._at == len(self._data):
            self._data, self._at = b"", 0
        if not self._is_complete:
            return None
        request, self.request = self.request, Request()
        if self._body:
            request.body = bytes(self._body)
            self._body = bytearray()
        self.has_head = self._is_complete = False
        self.head_bytes = self._left = self._framing_bytes = self._hosts = 0
        self._tail = b""
        return request

    def _next_piece(self) -> bytes:
        data, at = self._data, self._at
        if self.has_head and self._left != _CHUNKED:
            piece = data[at : at + self._left]
            self._left -= len(piece)
        else:
            across = (self._tail + data[at : at + 3]).find(_END) if self._tail else -1
            found = data.find(_END, at) if across < 0 else at + across - len(self._tail)
            piece = data[at:] if found < 0 and across < 0 else data[at : found + len(_END)]
            self._tail = (self._tail + piece[-3:])[-3:]
            if self.has_head:
                self._framing_bytes += len(piece)
            else:
                self.head_bytes += len(piece)
                if self.head_bytes > HEAD_BYTES_MAX:
                    raise _head_too_large(f"{HEAD_BYTES_MAX} bytes")
        self._at = at + len(piece)
        return piece

    def _feed(self, piece: bytes) -> None:
        had_head, upgrades = self.has_head, False
        try:
            self._parser.feed_data(piece)
        except HttpParserUpgrade:
            upgrades = True
        except HttpParserError as error:
            if isinstance(error.__context__, RequestError):
                raise error.__context__ from None
            raise _malformed(f"invalid HTTP/1.1 request: {error}") from None
        if self._framing_bytes > HEAD_BYTES_MAX:
            raise _head_too_large(f"{HEAD_BYTES_MAX} bytes in a trailer or between two chunks")
        if self.has_head and not had_head:
            self._check_head()
        if upgrades:
            self._read_body_of_upgrade()

    def _check_head(self) -> None:
        version = self.request.version
        if version != "1.1" and version != "1.0":
            raise RequestError(
                505, "http_version", f"HTTP/{version} is not supported: use HTTP/1.1"
            )
        if self._hosts > 1 or (self._hosts == 0 and version == "1.1"):
            raise _malformed("a request needs exactly one Host header")
        if self._left > self._body_bytes_max:
            raise self._body_too_large()

    def _read_body_of_upgrade(self) -> None:
        """The parser skips the body of a request that offers another protocol, as curl and Java do
        with HTTP/2. So a new one gets a head without the offer."""
        length = b"Content-Length: %d" % self._left
        framing = b"Transfer-Encoding: chunked" if self._left == _CHUNKED else length
        self._is_complete = False
        self._parser = HttpRequestParser(self)
        self._parser.feed_data(b"PUT / HTTP/1.1\r\n" + framing + _END)

    def _body_too_large(self) -> RequestError:
        detail = f"the body has more than {self._body_bytes_max} bytes: send less at a time"
        return RequestError(413, "body_too_large", detail)

    # --- called by the parser ---

    def on_url(self, part: bytes) -> None:
        if not self.has_head:
            self.request.target += part

    def on_header(self, name: bytes, value: bytes) -> None:
        if self.has_head:
            return  # A trailer.
        request = self.request
        if len(request.headers) == HEADERS_MAX:
            raise _head_too_large(f"{HEADERS_MAX} headers")
        name, value = name.lower(), value.rstrip(b" \t")
        request.headers.append((name, value))
        if name == b"host":
            self._hosts += 1
        elif name == b"content-length":
            # The parser has checked that these are digits, and that they fit into 64 bits.
            self._left = int(value.lstrip(b"0") or b"0")
        elif name == b"transfer-encoding":
            if value.lower() != b"chunked":
                raise RequestError(
                    501,
                    "transfer_encoding",
                    "unsupported Transfer-Encoding: send the body plain or chunked",
                )
            self._left = _CHUNKED
        elif name == b"expect":
            request.expects_continue = value.lower() == b"100-continue"
        elif name == b"upgrade":
            request.is_websocket = value.lower() == b"websocket"

    def on_headers_complete(self) -> None:
        if not self.has_head:
            self.has_head = True
            request, parser = self.request, self._parser
            method: bytes = parser.get_method()
            request.method = method.decode()
            request.version = parser.get_http_version()
            request.keeps_alive = parser.should_keep_alive()
            request.is_websocket = request.is_websocket and parser.should_upgrade()

    def on_body(self, part: bytes) -> None:
        if len(self._body) + len(part) > self._body_bytes_max:
            raise self._body_too_large()
        self._body += part
        self._framing_bytes = 0

    def on_message_complete(self) -> None:
        self._is_complete = True


def _malformed(detail: str) -> RequestError:
    return RequestError(400, "malformed", detail)


def _head_too_large(most: str) -> RequestError:
    detail = f"the request has more than {most}: send fewer or shorter headers"
    return RequestError(431, "head_too_large", detail)
