"""Tells the protocol of a connection by its first bytes.

Frames and RESP arrays show at once. `GET /x` may be an inline command or an HTTP request, which
only the end of the line tells.
"""

from __future__ import annotations

import re
from typing import Final

from cluster.protocols.resp.inline import is_request_line
from flo.wire.frames import MAGIC_BYTES

FLO: Final = "flo"
RESP: Final = "resp"
HTTP: Final = "http"

FIRST_LINE_BYTES: Final = 32 << 10
FIRST_LINE_S: Final = 10.0
"""After so much of a first line, or so long, the protocol is guessed. HTTP allows a head no more,
and RESP refuses a line that turns out to be HTTP, so a wrong guess runs nothing."""

_METHODS: Final = b"CONNECT DELETE HEAD OPTIONS PATCH POST PRI PUT TRACE".split()
"""The usual ones that are no Redis commands."""
_USUAL_STARTS: Final = [b"GET /", b"GET http://", b"GET https://", *_METHODS]
_PEER_HELLO: Final = b"FLO PEER"
"""From a node that was given the wrong port. It looks like text, but no end of line follows."""
_FIRST_WORD: Final = re.compile(rb"\s*([!-~]*)")


def protocol_of(start: bytes) -> str | None:
    """None until more has arrived."""
    if start.startswith(b"*"):
        return RESP
    if start.startswith((MAGIC_BYTES, _PEER_HELLO)):
        return FLO
    start = start[:FIRST_LINE_BYTES]
    word = _FIRST_WORD.match(start)
    assert word is not None, "the protocol detection pattern must match any input"
    following = start[word.end() : word.end() + 1]
    if following and not following.isspace():
        return FLO  # No text: Flo's protocol handler says that it is no frame either.
    if following and word[1] in _METHODS:
        return HTTP
    end = start.find(b"\n", word.end())
    if end >= 0:
        return HTTP if is_request_line(start[:end]) else RESP
    return _guess(start) if len(start) == FIRST_LINE_BYTES else None


def likely_protocol_of(start: bytes) -> str:
    """For a client that is not waited for."""
    return protocol_of(start) or _guess(start)


def _guess(start: bytes) -> str:
    if MAGIC_BYTES.startswith(start):
        return FLO
    text = start.lstrip()
    is_usual = any(each.startswith(text[: len(each)]) for each in _USUAL_STARTS)
    return HTTP if text and is_usual else RESP
