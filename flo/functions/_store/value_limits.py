"""How large the values of runs may be."""

from contextvars import ContextVar

from flo.exceptions import ValueTooLargeError
from flo.wire.run_terms import DATA_BYTES_MAX, LARGE_DATA_BYTES_MAX

HIGHER_LIMITS = "cluster level 20: finish the upgrade to 0.18.0"
_REMEDY = "Store the data elsewhere, and pass its key"

has_standard_limits = ContextVar("flo standard limits", default=False)
"""True in a task whose partition is below level 20."""


def within_limit(what: str, data: bytes) -> bytes:
    """For an input, a result, or that of a step."""
    if len(data) > DATA_BYTES_MAX:
        if len(data) > LARGE_DATA_BYTES_MAX:
            raise _too_large(what, data, LARGE_DATA_BYTES_MAX, _REMEDY)
        if has_standard_limits.get():
            raise needs_higher_limits(what, data)
    return data


def within_small_limit(what: str, data: bytes) -> bytes:
    """For a message or a patch."""
    if len(data) > DATA_BYTES_MAX:
        raise _too_large(what, data, DATA_BYTES_MAX, _REMEDY)
    return data


def needs_higher_limits(what: str, data: bytes) -> ValueTooLargeError:
    return _too_large(what, data, DATA_BYTES_MAX, f"Up to 8 MiB need {HIGHER_LIMITS}")


def _too_large(what: str, data: bytes, most: int, remedy: str) -> ValueTooLargeError:
    return ValueTooLargeError(f"{what} has {len(data)} bytes: at most {most} allowed. {remedy}")
