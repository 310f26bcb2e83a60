"""Reads JSON from requests, within limits."""

import json
import re
from codecs import BOM_UTF8
from itertools import accumulate
from typing import NoReturn

from flo.web._answers import malformed, out_of_range

DEPTH_MAX = 64
NUMBER_CHARACTERS_MAX = 100

_ESCAPE = re.compile(rb"\\.", re.DOTALL)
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
    try:
        return _decode(data.decode())
    except UnicodeDecodeError as error:
        raise malformed(f"{what} is no UTF-8 at byte {error.start}") from None
    except ValueError as error:
        raise malformed(f"{what} is no JSON: {error}") from None


def _depth_of(data: bytes) -> int:
    outside_strings = b"".join(_ESCAPE.sub(b"", data).split(b'"')[::2])
    brackets = outside_strings.translate(None, _NO_BRACKETS)
    return max(accumulate(map(_STEPS.__getitem__, brackets)), default=0)


def _short(number: str) -> str:
    if len(number) > NUMBER_CHARACTERS_MAX:
        raise out_of_range(f"a number of {len(number)} characters: at most {NUMBER_CHARACTERS_MAX}")
    return number


def _refuse(constant: str) -> NoReturn:
    raise ValueError(f"JSON has no {constant}")


_decode = json.JSONDecoder(
    parse_int=lambda text: int(_short(text)),
    parse_float=lambda text: float(_short(text)),
    parse_constant=_refuse,
).decode


def checked(data: bytes) -> bytes:
    """The JSON as it was written: encoding it again would round numbers. Raises ProblemError."""
    parsed(data)
    return trimmed(data)
