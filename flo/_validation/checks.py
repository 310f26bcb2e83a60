"""Checks options and their numbers before they are sent."""

import math
from collections.abc import Sequence
from typing import TypeVar

from flo._util.durations import UNITS_MS, amount_of, rounded
from flo._validation.option_types import check_types
from flo.argument_types import Duration
from flo.exceptions import BlockTooLongError, ValidationError
from flo.wire.limits import (
    LEASE_MS_MAX,
    QUEUE_COUNT_MAX,
    QUEUE_LIST_LIMIT_MAX,
    QUEUE_SEQUENCES_MAX,
    WAIT_MS_MAX,
)
from flo.wire.messages.outcomes import KEEPS_FIRST, KEEPS_MAX, KEEPS_NONE, RetryBackoff

_O = TypeVar("_O")


def options_of(given: object, kind: type[_O]) -> _O:
    """The options of a call, each of its type; None gives the defaults. Anything that is no such
    object, as a number, is refused."""
    if given is None:
        return kind()
    if not isinstance(given, kind):
        raise ValidationError(f"options: expected {kind.__name__}(...), not {given!r}")
    check_types(given)
    return given


def whole(name: str, number: object) -> None:
    """Refuses what is no int, such as the float of a division."""
    if not hasattr(number, "__index__"):
        raise ValidationError(f"{name} of {number!r}: expected an int")


def within(name: str, number: int, least: int, most: int) -> int:
    whole(name, number)
    if not least <= number <= most:
        raise ValidationError(f"{name} of {number}: must be {least} to {most}")
    return number


def within_if_given(name: str, number: int | None, least: int, most: int) -> int | None:
    return None if number is None else within(name, number, least, most)


def ms_of(name: str, duration: Duration) -> int:
    """A duration in whole milliseconds."""
    return duration if type(duration) is int else _units_of(name, duration, "ms")


def ms_within(name: str, duration: Duration, least: int, most: int) -> int:
    return within(name, ms_of(name, duration), least, most)


def ms_within_if_given(name: str, duration: Duration | None, least: int, most: int) -> int | None:
    return None if duration is None else ms_within(name, duration, least, most)


def age_s_of(name: str, duration: Duration | None, least: int, most: int) -> int | None:
    """A duration in whole seconds."""
    if duration is None:
        return None
    return within(name, _units_of(name, duration, "s"), least, most)


def number_of(name: str, duration: Duration, unit: str = "ms") -> float:
    """A duration as a number of units, whole or not."""
    number = amount_of(duration, UNITS_MS[unit])
    if number is None:
        raise _no_duration(name, duration, unit)
    return number


def _units_of(name: str, duration: Duration, unit: str) -> int:
    number = number_of(name, duration, unit)
    if math.isinf(number):
        raise _no_duration(name, duration, unit)
    return rounded(number)


def _no_duration(name: str, given: object, unit: str) -> ValidationError:
    units = {"ms": "milliseconds", "s": "seconds"}[unit]
    return ValidationError(
        f'{name} of {given!r}: expected {units}, a timedelta or text such as "5m"'
    )


def lease_ms_of(name: str, lease_ms: Duration | None) -> int | None:
    return ms_within_if_given(name, lease_ms, 1, LEASE_MS_MAX)


def retries_of(
    retry_ms: Duration | None, retry_max_ms: Duration | None
) -> tuple[RetryBackoff, int] | None:
    """The pauses after failures, and which one is to stay as it is; None if neither is given."""
    given_ms = ms_within_if_given("retry_ms", retry_ms, 0, LEASE_MS_MAX)
    most_ms = ms_within_if_given("retry_max_ms", retry_max_ms, 0, LEASE_MS_MAX)
    if given_ms is None and most_ms is None:
        return None
    usual, keeps = RetryBackoff(), KEEPS_NONE
    if given_ms is None:
        given_ms, keeps = min(usual.first_ms, most_ms or 0), KEEPS_FIRST
    if most_ms is None:
        most_ms, keeps = max(usual.max_ms, given_ms), KEEPS_MAX
    if most_ms < given_ms:
        raise ValidationError(
            f"retry_max_ms of {most_ms}: it must not be less than retry_ms of {given_ms}"
        )
    return RetryBackoff(given_ms, most_ms), keeps


def count_of(count: int) -> int:
    return within("count", count, 1, QUEUE_COUNT_MAX)


def limit_of(limit: int) -> int:
    return within("limit", limit, 1, QUEUE_LIST_LIMIT_MAX)


def seqs_of(seqs: Sequence[int]) -> tuple[int, ...]:
    if isinstance(seqs, int):
        raise ValidationError(f"sequences: expected a list, such as [{seqs}]")
    try:
        found = tuple(seqs)
    except TypeError:
        raise ValidationError("sequences: expected a list, such as [message.seq]") from None
    within("number of sequences", len(found), 0, QUEUE_SEQUENCES_MAX)
    for each in found:
        if not hasattr(each, "__index__"):
            kind = type(each).__name__
            raise ValidationError(f"sequences: expected numbers, such as message.seq, not a {kind}")
    return found


def block_ms_of(block_ms: Duration | None, name: str = "block_ms") -> int:
    """How long a call may block; None is not at all."""
    if block_ms is None:
        return 0
    ms = ms_of(name, block_ms)
    if ms < 0:
        raise ValidationError(f"{name} of {ms}: it must not be negative")
    if ms > WAIT_MS_MAX:
        raise BlockTooLongError(f"{name} of {ms}: at most {WAIT_MS_MAX} allowed")
    return ms
