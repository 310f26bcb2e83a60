"""JSON and times as other languages and other programs write them, without Python's types."""

import json
from datetime import UTC, datetime, timedelta
from math import isfinite
from typing import Any, NoReturn

from flo.exceptions import ValidationError

DEPTH_MAX = 100
"""How deeply the JSON of a request may nest."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_write = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


def dump(value: object) -> bytes:
    """Half a surrogate pair, which JSON allows and UTF-8 does not, stays an escape."""
    return _write(value).encode(errors="backslashreplace")


def load(body: bytes, what: str = "the body") -> Any:
    """The JSON of a request. Raises ValidationError."""
    try:
        value = json.loads(body, parse_constant=_no_number, parse_float=_finite)
    except ValueError as error:
        raise ValidationError(f"{what} is not valid JSON: {error}") from None
    except RecursionError:
        _too_deep(what)
    if body.count(b"[") + body.count(b"{") > DEPTH_MAX:
        level = [value]
        for _ in range(DEPTH_MAX):
            level = [
                inner
                for each in level
                for inner in (each.values() if isinstance(each, dict) else each)
                if isinstance(inner, dict | list)
            ]
        if level:
            _too_deep(what)
    return value


def stored(data: bytes) -> Any:
    """An input or a result of a run. One that another client has written may be no JSON."""
    try:
        return json.loads(data or b"null", parse_constant=_no_number, parse_float=_finite)
    except (ValueError, RecursionError):
        return data.decode(errors="replace")


def time_text(unix_ms: int) -> str:
    return (
        (_EPOCH + timedelta(milliseconds=unix_ms))
        .isoformat(timespec="milliseconds")
        .replace("+00:00", "Z")
    )


def _finite(text: str) -> float:
    number = float(text)
    return number if isfinite(number) else _no_number(text)


def _no_number(text: str) -> NoReturn:
    raise ValueError(f"{text:.40} is not a finite number")


def _too_deep(what: str) -> NoReturn:
    raise ValidationError(f"{what} nests more than {DEPTH_MAX} levels deep: flatten it") from None
