"""Parses inline commands: a line of words, as typed into telnet or sent by a health check."""

from __future__ import annotations

import re
from typing import Final

LINE_BYTES_MAX: Final = 64 << 10
"""Including the end of the line."""

_WORD: Final = re.compile(
    rb"""
    ([^ \t\r"']*)
    (?: "((?:[^"\\]|\\.)*)"(?!\S) | '((?:[^'\\]|\\'|\\(?!'))*)'(?!\S) | (?![^ \t\r]) )
    \s*""",
    re.VERBOSE,
)
"""A quote may begin within a word, and ends it."""
_EMPTY_LINES: Final = re.compile(rb"(?:\r?\n)+")
_ESCAPE: Final = re.compile(rb"\\(x[0-9a-fA-F]{2}|.)")
_ESCAPED: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}
_HTTP_VERSION: Final = re.compile(rb"""HTTP/\d[^"']*""", re.IGNORECASE)
_IS_HTTP: Final = (
    "this looks like HTTP on a Redis connection: send HTTP on a separate connection, or quote "
    "the argument"
)


class ProtocolError(Exception):
    """The connection cannot continue."""


def is_request_line(line: bytes) -> bool:
    """Whether it ends like the first line of an HTTP request. Its start tells nothing: GET, COPY
    and UNLINK are methods as well as commands, and a client may make up others."""
    words = line.rsplit(None, 1)
    return len(words) > 0 and _HTTP_VERSION.fullmatch(words[-1]) is not None


def read_inline(data: bytes, start: int) -> tuple[tuple[bytes, ...], int]:
    """The words of the line at `start`, and where it ends; 0 if it is incomplete. Raises
    `ProtocolError`."""
    empty = _EMPTY_LINES.match(data, start)
    if empty is not None:
        return (), empty.end()
    end = data.find(b"\n", start, start + LINE_BYTES_MAX)
    if end >= 0:
        return _words_of(data[start:end].lstrip()), end + 1
    if len(data) - start >= LINE_BYTES_MAX:
        raise ProtocolError(
            f"too big inline request: a line has at most {LINE_BYTES_MAX} bytes; send an array"
        )
    return (), 0


def _words_of(line: bytes) -> tuple[bytes, ...]:
    # A web page can make a browser send a request with any body, so nothing after it may run.
    if is_request_line(line):
        raise ProtocolError(_IS_HTTP)
    if 0 in line:
        raise ProtocolError('a NUL byte in an inline request: write it as "\\x00"')
    words: list[bytes] = []
    at = 0
    while at < len(line):
        match = _WORD.match(line, at)
        if match is None:
            raise ProtocolError("unbalanced quotes in request")
        bare, in_double, in_single = match.groups(b"")
        words.append(bare + _ESCAPE.sub(_unescaped, in_double) + in_single.replace(b"\\'", b"'"))
        at = match.end()
    if words and (words[0].lower() == b"post" or words[0].lower().startswith(b"host:")):
        raise ProtocolError(_IS_HTTP)
    return tuple(words)


def _unescaped(match: re.Match[bytes]) -> bytes:
    code = match[1]
    return bytes([int(code[1:], 16)]) if len(code) == 3 else _ESCAPED.get(code, code)
