"""The glob patterns of Redis, matched without backtracking."""

from __future__ import annotations

import re
from typing import Final

from cluster.primitives.redis.replies import CommandError

PATTERN_BYTES_MAX: Final = 4096

_TOKEN: Final = re.compile(rb"\\(.)|\[(\^?)((?:\\.|[^\]]-.|[^\]])*)\]?|(.)", re.DOTALL)
_IN_CLASS: Final = re.compile(rb"\\(.)|(.)-(.)|(.)", re.DOTALL)


class Pattern:
    """`prefix` is what all matches begin with. A match takes at most `effort` steps per byte."""

    __slots__ = ("_regex", "effort", "prefix")

    def __init__(self, glob: bytes) -> None:
        if len(glob) > PATTERN_BYTES_MAX:
            raise CommandError(
                f"ERR the pattern has {len(glob)} bytes: at most {PATTERN_BYTES_MAX}"
            )
        parts: list[list[bytes]] = [[]]
        """Between the stars: an expression for each byte."""
        prefix, is_literal = b"", True
        for escaped, negation, listed, plain in _TOKEN.findall(glob):
            literal = escaped or plain.strip(b"*?")
            is_literal = is_literal and bool(literal)
            if is_literal:
                prefix += literal
            if literal:
                parts[-1].append(re.escape(literal))
            elif plain == b"*":
                parts.append([])
            else:
                parts[-1].append(b"." if plain else _class_of(negation, listed))
        self.prefix = prefix
        self.effort = max([len(part) for part in parts[1:]], default=0)
        texts = [b"".join(part) for part in parts]
        # In Redis only a lone star matches the empty string.
        regex = texts[0] if glob in (b"", b"*") else b"(?=.)" + texts[0]
        regex += b"".join([b"(?>.*?" + text + b")" for text in texts[1:-1] if text])
        self._regex = re.compile(regex + b".*" + texts[-1] if texts[1:] else regex, re.DOTALL)

    def matches(self, text: bytes) -> bool:
        return self._regex.fullmatch(text) is not None


def _class_of(negation: bytes, listed: bytes) -> bytes:
    if not listed:
        return b"." if negation else b"(?!)"
    ranges = b""
    for escaped, first, last, plain in _IN_CLASS.findall(listed):
        ends: bytes = escaped or plain or first + last
        ranges += b"\\x%02x-\\x%02x" % (min(ends), max(ends))
    return b"[" + negation + ranges + b"]"
