"""Functions with the same results on every machine, which those of `math` are not.

They sum power series in integers with 128 bits after the point, and round once.
"""

from __future__ import annotations

from math import isqrt
from typing import Final

_BITS: Final = 128
_ONE: Final = 1 << _BITS
_PI: Final = 0x3_243F6A88_85A308D3_13198A2E_03707344


def sin(angle: float) -> float:
    """For angles of a few radians at most, as `cos`."""
    top, bottom = angle.as_integer_ratio()
    return top * _alternating(_square(top, bottom), 2) / (bottom << _BITS)


def cos(angle: float) -> float:
    top, bottom = angle.as_integer_ratio()
    return _alternating(_square(top, bottom), 1) / _ONE


def asin(sine: float) -> float:
    """For a sine from 0 to 1."""
    top, bottom = sine.as_integer_ratio()
    if sine <= 0.5:
        return top * _arc_ratio(_square(top, bottom)) / (bottom << _BITS)
    # Near 1 the series is slow, but asin(x) = pi / 2 - 2 asin(sqrt((1 - x) / 2)).
    square = (bottom - top << _BITS) // (2 * bottom)
    return (_PI // 2 - (2 * isqrt(square << _BITS) * _arc_ratio(square) >> _BITS)) / _ONE


def _square(top: int, bottom: int) -> int:
    return (top * top << _BITS) // (bottom * bottom)


def _alternating(square: int, factor: int) -> int:
    """From x^2: cos(x) with the first `factor` 1, sin(x) / x with 2."""
    total, term, sign = 0, _ONE, 1
    while term:
        total += sign * term
        term = (term * square >> _BITS) // (factor * (factor + 1))
        factor, sign = factor + 2, -sign
    return total


def _arc_ratio(square: int) -> int:
    """From x^2: asin(x) / x."""
    total, term, odd = 0, _ONE, 1
    while term:
        total += term
        term = (term * square >> _BITS) * (odd * odd) // ((odd + 1) * (odd + 2))
        odd += 2
    return total
