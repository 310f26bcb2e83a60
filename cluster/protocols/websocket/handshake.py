"""The opening handshake of a WebSocket (RFC 6455, section 4.2)."""

from __future__ import annotations

import re
from base64 import b64encode
from hashlib import sha1
from typing import TYPE_CHECKING, Final, Protocol
from urllib.parse import unquote_to_bytes

from cluster.protocols.http.caller import HttpCaller, key_in
from cluster.protocols.http.heads import STATUS_LINES, problem

if TYPE_CHECKING:
    from cluster.protocols.http.reader import Request

SUBPROTOCOL: Final = b"flo-proto"
_GUID: Final = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
_KEY: Final = re.compile(rb"[A-Za-z0-9+/]{22}==")


class OriginGuard(Protocol):
    def objection(
        self, host: bytes | None, origin: bytes | None, *, any_host: bool
    ) -> str | None: ...


def key_of(request: Request) -> bytes:
    """The key in the header, or else in the URL, since browsers can set no header."""
    pairs = request.target.partition(b"?")[2].split(b"&")
    tokens = [each.removeprefix(b"token=") for each in pairs if each.startswith(b"token=")]
    return key_in(request.header(b"authorization")) or unquote_to_bytes(b",".join(tokens))


def answer_handshake(
    request: Request, guard: OriginGuard, visitor: HttpCaller
) -> tuple[bool, bytes]:
    """Whether the WebSocket is accepted, on any path, and the response."""
    has_origin = any(name == b"origin" for name, _ in request.headers)
    origin = request.header(b"origin") if has_origin else None
    objection = guard.objection(request.header(b"host"), origin, any_host=visitor.is_key_required)
    if objection is not None:
        return False, problem(403, "forbidden", objection)
    denial = visitor.present(key_of(request))
    if denial is not None:
        return False, problem(denial[0], denial[1], denial[2])
    key = request.header(b"sec-websocket-key")
    if request.method != "GET" or request.version != "1.1" or not _KEY.fullmatch(key):
        detail = (
            "a WebSocket handshake requires an HTTP/1.1 GET with a Sec-WebSocket-Key of 16 bytes"
        )
        return False, problem(400, "malformed", detail)
    if request.header(b"sec-websocket-version") != b"13":
        served = b"sec-websocket-version: 13\r\n"
        return False, problem(
            426, "websocket_version", "unsupported WebSocket version: use version 13", more=served
        )
    offered = [each.strip() for each in request.header(b"sec-websocket-protocol").split(b",")]
    if SUBPROTOCOL not in offered:
        detail = "ask for the subprotocol flo-proto, as in new WebSocket(url, 'flo-proto')"
        return False, problem(400, "subprotocol", detail)
    accept = b64encode(sha1(key + _GUID, usedforsecurity=False).digest())
    return True, STATUS_LINES[101] + (
        b"upgrade: websocket\r\nconnection: Upgrade\r\n"
        b"sec-websocket-accept: %b\r\nsec-websocket-protocol: %b\r\n\r\n" % (accept, SUBPROTOCOL)
    )
