"""Converts what callers want to store to bytes."""

from contextlib import suppress
from typing import cast

from flo._codec.payloads import encode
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
    if not isinstance(given, dict | list):
        with suppress(TypeError):
            return bytes(memoryview(cast(bytes, given)))
    if (kind := type(given)).__module__.startswith("flo.") and not isinstance(given, int | dict):
        raise ValidationError(
            f"the {what} is a {kind.__name__}: pass the data itself, such as message.payload"
        )
    try:
        return encode(given)
    except Exception as error:  # Also those of the program's properties and serializers.
        raise ValidationError(
            f"the {what} cannot be stored as JSON: {error}. Convert such parts first, or pass bytes"
        ) from error
