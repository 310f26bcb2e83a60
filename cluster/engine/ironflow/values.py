"""JSON and times as the API has them."""

import json
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from math import isfinite
from typing import Any, NoReturn, TypeVar

from cluster.engine.ironflow.calls import Message, invalid

DEPTH_MAX = 100
"""How deeply the JSON of a request may nest."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MS = timedelta(milliseconds=1)
_KINDS = {
    str: "text",
    int: "a whole number",
    bool: "true or false",
    list: "a list",
    dict: "an object",
}
_write = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode

Kind = TypeVar("Kind")


def dump(value: object) -> bytes:
    """Half a surrogate pair, which JSON allows and UTF-8 does not, stays an escape."""
    return _write(value).encode(errors="backslashreplace")


def load(body: bytes, what: str = "the body") -> Any:  # noqa: ANN401
    """The JSON of a request. Raises ApiError."""
    try:
        value = json.loads(body, parse_constant=_no_number, parse_float=_finite)
    except ValueError as error:
        raise invalid(f"{what} is not valid JSON: {error}") from None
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


def load_object(body: bytes) -> Message:
    """Raises ApiError."""
    value = load(body or b"{}")
    if not isinstance(value, dict):
        raise invalid("the body must be a JSON object")
    return value


def stored(data: bytes) -> Any:  # noqa: ANN401
    """An input or a result of a run. One that another client has written may be no JSON."""
    try:
        return json.loads(data or b"null", parse_constant=_no_number, parse_float=_finite)
    except (ValueError, RecursionError):
        return data.decode(errors="replace")


def field(fields: Mapping[str, Any], name: str, default: Kind) -> Kind:
    """A field of a REST body, which must have the type of its default. Raises ApiError."""
    value = fields.get(name)
    if value is None:
        return default
    if type(value) is not type(default):
        raise invalid(f"{name} must be {_KINDS[type(default)]}, not {value!r:.80}")
    return value


def number_in(query: Mapping[str, str], name: str, default: int) -> int:
    """Raises ApiError."""
    text = query.get(name) or str(default)
    if not (text.isascii() and text.isdigit() and len(text) < 10):
        raise invalid(f"invalid {name} {text!r:.80}: expected a whole number")
    return int(text)


def time_text(unix_ms: int) -> str:
    return (_EPOCH + unix_ms * _MS).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def time_ms(what: str, text: str) -> int:
    """Raises ApiError."""
    try:
        return (datetime.fromisoformat(text) - _EPOCH) // _MS
    except (ValueError, TypeError):
        raise invalid(
            f"{what} must be a time such as 2030-01-31T09:00:00Z, not {text!r:.80}"
        ) from None


def _finite(text: str) -> float:
    number = float(text)
    return number if isfinite(number) else _no_number(text)


def _no_number(text: str) -> NoReturn:
    raise ValueError(f"{text:.40} is not a finite number")


def _too_deep(what: str) -> NoReturn:
    raise invalid(f"{what} nests more than {DEPTH_MAX} levels deep: flatten it") from None
