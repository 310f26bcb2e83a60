"""Pauses before a message or record is delivered again after a failure.

All replicas compute the same pause, so it depends on nothing but the delivery.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from flo.wire.messages.outcomes import RetryBackoff

_DOUBLINGS_MAX = 32
"""A pause has 32 bits, so further doublings make no difference."""
_SPREAD = 1 << 16
_MIX = 0x9E3779B97F4A7C15
"""An odd number whose multiples are spread evenly over 64 bits."""


def pause_ms(retries: RetryBackoff, attempts: int, sequence: int, token: int) -> int:
    """The pause after the failure of a delivery, the `attempts`-th that counts.

    It doubles with each attempt. What failed together is spread: the pause is up to a quarter
    shorter, depending on the sequence number and the token of the delivery.
    """
    doublings = min(max(attempts - 1, 0), _DOUBLINGS_MAX)
    longest = min(retries.first_ms << doublings, retries.max_ms)
    mixed = (sequence * _MIX + token) * _MIX % 2**64
    return longest - longest * (mixed >> 48) // (4 * _SPREAD)
