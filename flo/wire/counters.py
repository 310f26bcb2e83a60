"""What makes a value a counter: 8 bytes that `incr` has written, and marked from level 6 on; or,
from level 21 on, an integer in decimal text."""

from __future__ import annotations

import re

COUNTER_BYTES = 8
"""A signed integer, little endian."""
COUNTER_MARK = 1 << 63
"""In a detailed response, the version of a counter has this bit."""

_CONTROL = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]")
"""Bytes that no text has. Every counter from 0 to 10^17 has one, and small negative ones are no
UTF-8."""
_DECIMAL = re.compile(rb"0|-?[1-9][0-9]{0,18}")


def is_decimal(value: bytes) -> bool:
    """Whether a value is an integer as JSON and Redis write it."""
    return _DECIMAL.fullmatch(value) is not None


def is_text(value: bytes) -> bool:
    """Whether a value is text, which nobody wants to count up, even if it has 8 bytes."""
    if _CONTROL.search(value) is not None:
        return False
    try:
        value.decode()
    except UnicodeDecodeError:
        return False
    return True


def number_of(value: bytes) -> int:
    """The number in the bytes of a counter."""
    return int.from_bytes(value, "little", signed=True)
