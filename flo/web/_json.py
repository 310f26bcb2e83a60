"""Reads JSON from requests, within limits. No check runs Python code for each token, which would
stall a node for a long body."""

import json
from codecs import BOM_UTF8
from itertools import accumulate
from typing import NoReturn

from flo.web._answers import malformed, out_of_range

DEPTH_MAX = 64
DIGITS_MAX = 100

_AS_ZEROS = bytes.maketrans(b"123456789", b"0" * 9)
_TOO_MANY_DIGITS = b"0" * (DIGITS_MAX + 1)
_NO_BRACKETS = bytes(set(range(256)) - set(b"[]{}"))
_STEPS = {ord("["): 1, ord("{"): 1, ord("]"): -1, ord("}"): -1}


def trimmed(data: bytes) -> bytes:
    """Without a byte order mark and surrounding white space."""
    return data.removeprefix(BOM_UTF8).strip(b" \t\r\n")


def parsed(data: bytes, what: str = "the body") -> object:
    """Raises ProblemError."""
    data = data.removeprefix(BOM_UTF8)
    if data.count(b"[") + data.count(b"{") > DEPTH_MAX and _depth_of(data) > DEPTH_MAX:
        raise out_of_range(f"{what} is nested too deeply: at most {DEPTH_MAX} levels")
    zeros = data.translate(_AS_ZEROS)
    if _TOO_MANY_DIGITS in zeros and _TOO_MANY_DIGITS in _outside_strings(zeros):
        raise out_of_range(f"{what} has a number with too many digits: at most {DIGITS_MAX}")
    try:
        return json.loads(data.decode(), parse_constant=_refuse)
    except UnicodeDecodeError as error:
        raise malformed(f"{what} is not valid UTF-8 at byte {error.start}") from None
    except ValueError as error:
        raise malformed(f"{what} is not valid JSON: {error}") from None


def _outside_strings(data: bytes) -> bytes:
    return b"".join(data.replace(b"\\\\", b"").replace(b'\\"', b"").split(b'"')[::2])


def _depth_of(data: bytes) -> int:
    brackets = _outside_strings(data).translate(None, _NO_BRACKETS)
    return max(accumulate(map(_STEPS.__getitem__, brackets)), default=0)


def _refuse(constant: str) -> NoReturn:
    raise ValueError(f"{constant} is not allowed in JSON")


def checked(data: bytes) -> bytes:
    """The JSON as it was written: encoding it again would round numbers. Raises ProblemError."""
    parsed(data)
    return trimmed(data)


def checked_if_given(data: bytes) -> bytes:
    return checked(data) if trimmed(data) else b""
