"""One request and its response, as an ASGI application sees them."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final, Protocol
from urllib.parse import unquote

from cluster.gate.refusals import UNREAD_FULL
from cluster.protocols.http.caller import HttpCaller, withdrawn
from cluster.protocols.http.heads import STATUS_LINES, problem

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster.protocols.http.reader import Request

_ASGI: Final = {"version": "3.0", "spec_version": "2.3"}
_LAST_CHUNK: Final = b"0\r\n\r\n"
_READING_POST: Final = b"/v1/mget"
"""It changes nothing, so like a GET it may be refused when its response is there."""


class ResponseWriter(Protocol):
    """The part of `HttpConnection` that an exchange uses."""

    def write(self, data: bytes) -> None: ...

    def has_capacity(self, nbytes: int) -> bool:
        """Whether a response of this length may be buffered until the client reads it."""
        ...

    def drained(self) -> asyncio.Future[None] | None:
        """What to await before more is written; None if the client keeps up."""
        ...

    def date_line(self) -> bytes: ...

    def abort(self) -> None: ...


class Exchange:
    def __init__(self, request: Request, writer: ResponseWriter) -> None:
        self._request = request
        self._writer = writer
        self.keeps_alive = request.keeps_alive and request.version == "1.1"
        self._only_reads = request.method == "GET" or request.method == "HEAD"
        self._is_read = False
        self._has_left = False
        self._leaving: asyncio.Event | None = None
        self._status = 0
        self._headers: list[tuple[bytes, bytes]] = []
        self._has_begun = False
        self._is_chunked = False
        self._is_complete = False

    @property
    def is_waiting(self) -> bool:
        """Only requests that wait or follow ask whether their client has left."""
        return self._leaving is not None

    def scope(self, client: object, server: object, visitor: HttpCaller) -> dict[str, Any]:
        request = self._request
        path, _, query = request.target.partition(b"?")
        if not path.startswith(b"/") and b"://" in path:
            path = b"/" + path.partition(b"://")[2].partition(b"/")[2]
        self._only_reads = self._only_reads or path == _READING_POST
        text = path.decode("latin-1")
        return {
            "type": "http",
            "asgi": _ASGI,
            "http_version": request.version,
            "method": request.method,
            "scheme": "https" if visitor.caller.origin.is_encrypted else "http",
            "path": unquote(text) if "%" in text else text,
            "raw_path": path,
            "query_string": query,
            "root_path": "",
            "headers": request.headers,
            "client": client,
            "server": server,
            "flo.visitor": visitor,
        }

    async def receive(self) -> dict[str, Any]:
        if not self._is_read:
            self._is_read = True
            return {"type": "http.request", "body": self._request.body, "more_body": False}
        if not self._has_left:
            if self._leaving is None:
                self._leaving = asyncio.Event()
            await self._leaving.wait()
        return {"type": "http.disconnect"}

    async def send(self, message: Mapping[str, Any]) -> None:
        if message["type"] == "http.response.start":
            self._status = int(message["status"])
            self._headers = list(message.get("headers", ()))
        elif not self._is_complete:
            has_more = bool(message.get("more_body"))
            self._write(message.get("body", b""), has_more=has_more)
            drained = self._writer.drained() if has_more else None
            if drained is not None:
                await drained

    def leave(self) -> None:
        """Ends a request that waits or follows; others are still answered."""
        self._has_left = True
        if self._leaving is not None:
            self._leaving.set()

    def refuse(self, status: int, headers: list[tuple[bytes, bytes]], body: bytes) -> None:
        """Answers a request whose body is still to come."""
        self._status, self._headers, self.keeps_alive = status, headers, False
        self._write(body, has_more=False)

    def withdraw(self) -> None:
        """Lets nothing more of the response through, since its key is gone."""
        if self._has_begun:
            self._writer.abort()
        elif not self._is_complete:
            self._writer.write(withdrawn(only_reads=self._only_reads))
        self._is_complete, self.keeps_alive = True, False

    def finish(self, *, has_failed: bool) -> None:
        """Completes what the application has left open."""
        if self._is_complete:
            return
        self.keeps_alive = False
        if self._has_begun and has_failed:
            self._writer.abort()  # A last chunk would pass the part off as the whole.
        elif self._has_begun:
            self._writer.write(_LAST_CHUNK if self._is_chunked else b"")
        elif has_failed:
            detail = "internal error: see the node's log for details"
            self._writer.write(problem(500, "internal", detail, ran="unknown"))
        else:
            detail = "the connection was closed while the request waited"
            status, ran = (503, "no") if self._only_reads else (504, "unknown")
            self._writer.write(problem(status, "wait_ended", detail, ran=ran))

    def _write(self, body: bytes, *, has_more: bool) -> None:
        if self._only_reads and not self._writer.has_capacity(len(body)):
            self._is_complete, self.keeps_alive = True, False
            if self._has_begun:
                self._writer.abort()  # A follower comes back with the last id that it has.
            else:
                self._writer.write(problem(503, "shard_busy", UNREAD_FULL.message))
            return
        head = b"" if self._has_begun else self._head(-1 if has_more else len(body))
        self._has_begun, self._is_complete = True, not has_more
        if self._request.method == "HEAD":
            body = b""
        elif self._is_chunked:
            body = b"%x\r\n%b\r\n" % (len(body), body) if body else b""
            body = body if has_more else body + _LAST_CHUNK
        self._writer.write(head + body)

    def _head(self, length: int) -> bytes:
        """`length` is that of the body, or -1 if it comes in parts."""
        status = self._status
        lines = [STATUS_LINES[status], self._writer.date_line()]
        is_framed = status == 204 or status == 304 or self._request.method == "HEAD"
        for name, value in self._headers:
            if b"\r" in value or b"\n" in value:
                raise ValueError(f"the header {name!r} has a line break")
            is_framed = is_framed or name == b"content-length"
            lines.append(name + b": " + value + b"\r\n")
        if not is_framed and length >= 0:
            lines.append(b"content-length: %d\r\n" % length)
        elif not is_framed and self._request.version == "1.1":
            self._is_chunked = True
            lines.append(b"transfer-encoding: chunked\r\n")
        lines.append(b"\r\n" if self.keeps_alive else b"connection: close\r\n\r\n")
        return b"".join(lines)
