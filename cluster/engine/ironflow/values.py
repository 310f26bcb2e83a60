"""JSON and times as the API has them."""

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, TypeVar

from cluster.engine.ironflow.calls import Message, invalid
from flo.exceptions import ValidationError
from flo.functions._store import plain_json
from flo.functions._store.plain_json import dump as dump
from flo.functions._store.plain_json import stored as stored
from flo.functions._store.plain_json import time_text as time_text

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MS = timedelta(milliseconds=1)
_KINDS = {
    str: "text",
    int: "a whole number",
    bool: "true or false",
    list: "a list",
    dict: "an object",
}

Kind = TypeVar("Kind")


def load(body: bytes, what: str = "the body") -> Any:  # noqa: ANN401
    """The JSON of a request. Raises ApiError."""
    try:
        return plain_json.load(body, what)
    except ValidationError as error:
        raise invalid(str(error)) from None


def load_object(body: bytes) -> Message:
    """Raises ApiError."""
    value = load(body or b"{}")
    if not isinstance(value, dict):
        raise invalid("the body must be a JSON object")
    return value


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


def time_ms(what: str, text: str) -> int:
    """Raises ApiError."""
    try:
        return (datetime.fromisoformat(text) - _EPOCH) // _MS
    except (ValueError, TypeError):
        raise invalid(
            f"{what} must be a time such as 2030-01-31T09:00:00Z, not {text!r:.80}"
        ) from None
