"""Pauses before a message or record is delivered again after a failure.

All replicas compute the same pause, so it depends on nothing but the delivery.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.levels import FIRST, PARTIAL_RETRIES
from cluster.state.fields import Number
from flo.wire.messages.outcomes import KEEPS_FIRST, KEEPS_MAX, RetryBackoff

if TYPE_CHECKING:
    from collections.abc import Sequence

RETRIES_FIELDS = (Number(0, 2**32 - 1, optional=True),) * 2
"""The end of a command that sets the pauses: first_ms, max_ms (None: unchanged)."""

_DOUBLINGS_MAX = 32
"""A pause has 32 bits, so further doublings make no difference."""
_SPREAD = 1 << 16
_MIX = 0x9E3779B97F4A7C15
"""An odd number whose multiples are spread evenly over 64 bits."""


def retries_fields(retries: RetryBackoff, keeps: int) -> tuple[int | None, int | None]:
    return (
        None if keeps == KEEPS_FIRST else retries.first_ms,
        None if keeps == KEEPS_MAX else retries.max_ms,
    )


def level_of_retries(command: Sequence[object]) -> int:
    first_ms, max_ms = command[-len(RETRIES_FIELDS) :]
    return PARTIAL_RETRIES if first_ms is None or max_ms is None else FIRST


def changed_retries(old: RetryBackoff, first_ms: int | None, max_ms: int | None) -> RetryBackoff:
    """A number that is not given moves only so that the first pause is not above the maximum."""
    if first_ms is None:
        first_ms = old.first_ms if max_ms is None else min(old.first_ms, max_ms)
    return RetryBackoff(first_ms, max(old.max_ms, first_ms) if max_ms is None else max_ms)


def pause_ms(retries: RetryBackoff, attempts: int, sequence: int, token: int) -> int:
    """The pause after the failure of a delivery, the `attempts`-th that counts.

    It doubles with each attempt. What failed together is spread: the pause is up to a quarter
    shorter, depending on the sequence number and the token of the delivery.
    """
    doublings = min(max(attempts - 1, 0), _DOUBLINGS_MAX)
    longest = min(retries.first_ms << doublings, retries.max_ms)
    mixed = (sequence * _MIX + token) * _MIX % 2**64
    return longest - longest * (mixed >> 48) // (4 * _SPREAD)
