"""Converts what callers want to store to bytes."""

import json
from typing import Any, cast

from flo.argument_types import Payload
from flo.exceptions import ValidationError, ValueTooLargeError

BYTES_MAX = 16 << 20


def payload_of(given: Payload, what: str = "payload") -> bytes:
    """The bytes to store, of at most 16 MiB. `what` names the argument in errors."""
    found = given if isinstance(given, bytes) else _encoded(given, what)
    if len(found) > BYTES_MAX:
        raise ValueTooLargeError(f"{what} of {len(found)} bytes: at most {BYTES_MAX} allowed")
    return found


def _encoded(given: Payload, what: str) -> bytes:
    if isinstance(given, str):
        try:
            return given.encode()
        except UnicodeEncodeError as error:
            raise ValidationError(f"{what} is not valid text: {error.reason}") from error
    if isinstance(given, dict | list):
        return _as_json(given, what)
    try:
        return bytes(memoryview(given))
    except TypeError as error:
        raise ValidationError(
            f"the {what} is of type {type(cast(object, given)).__name__}: pass bytes, a str, or a "
            "dict or list, which is stored as JSON"
        ) from error


def _as_json(given: dict[str, Any] | list[Any], what: str) -> bytes:
    try:
        text = json.dumps(given, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
        return text.encode()
    except (TypeError, ValueError, RecursionError) as error:
        raise ValidationError(
            f"the {what} cannot be stored as JSON: {error}. Convert such parts first, or pass bytes"
        ) from error
