"""Numbers as Redis reads and writes them."""

from __future__ import annotations

import re
from decimal import Decimal
from fractions import Fraction
from math import inf, isinf
from typing import Final

from cluster.primitives.redis.replies import CommandError

INT_MIN: Final = -(2**63)
INT_MAX: Final = 2**63 - 1
NO_INTEGER: Final = "ERR value is not an integer or out of range"
NO_FLOAT: Final = "ERR value is not a valid float"
DIGIT_COST: Final = 512
"""Arithmetic on a digit of a fraction takes as long as reading so many bytes."""

_PLAIN_DIGITS_MAX: Final = 15
"""A double holds such a number exactly."""
_FLOAT_BYTES_MAX: Final = 5119
_FLOAT: Final = re.compile(
    rb"[+-]?(?:(?P<decimal>\d+(?:\.\d*)?|\.\d+)(?:e(?P<tens>[+-]?\d+))?"
    rb"|0x(?P<hex>[\da-f]+(?:\.[\da-f]*)?|\.[\da-f]+)(?:p(?P<twos>[+-]?\d+))?|inf(?:inity)?)",
    re.IGNORECASE,
)
"""What C's `strtod` reads, without NaN."""

# The `long double` of x86, in which Redis adds for INCRBYFLOAT.
_LONG_BITS: Final = 64
_LONG_END: Final = Fraction(2) ** 16384
_LONG_UNIT_MIN: Final = -16445
"""The power of two of the smallest number."""
_EXPONENT_MAX: Final = 40_000
"""With a larger exponent, no digits bring a number into the range."""
_PLACES: Final = 17


def _plain(text: bytes) -> int:
    """The value of a few digits without a leading zero, as most numbers are; else -1."""
    size = len(text)
    if size == 1:
        return text[0] - 48 if 48 <= text[0] <= 57 else -1
    return int(text) if size <= _PLAIN_DIGITS_MAX and text.isdigit() and text[0] != 48 else -1


def to_int(text: bytes, problem: str = NO_INTEGER) -> int:
    """A signed 64-bit integer in its shortest spelling."""
    number = _plain(text)
    if number >= 0:
        return number
    digits = text[1:] if text.startswith(b"-") else text
    if len(digits) < 20 and digits.isdigit() and (digits[0] != 48 or len(text) == 1):
        number = int(text)
        if len(digits) < 19 or INT_MIN <= number <= INT_MAX:
            return number
    raise CommandError(problem)


def count_in(text: bytes) -> int:
    """The value of digits in any spelling; 0 for another text."""
    number = _plain(text)
    if number >= 0:
        return number
    return int(text) if len(text) < 20 and text.isdigit() else 0


def at_least(least: int, text: bytes, problem: str) -> int:
    number = to_int(text, problem)
    if number < least:
        raise CommandError(problem)
    return number


def to_float(text: bytes, problem: str = NO_FLOAT, *, saturates: bool = False) -> float:
    """A double. Unless it `saturates`, a number that is too large or too small is an error."""
    whole = _plain(text)
    if whole >= 0:
        return float(whole)
    if len(text) < 20 and text.isdigit():
        return float(text)
    found = _match(text)
    if found is None:
        raise CommandError(problem)
    try:
        number = float.fromhex(text.decode()) if found.group("hex") else float(text)
    except OverflowError:
        number = -inf if text.startswith(b"-") else inf
    digits = found.group("decimal") or found.group("hex") or b""
    if not saturates and digits.strip(b"0.") and (isinf(number) or not number):
        raise CommandError(problem)
    return number or 0.0  # never -0


def add_decimals(value: bytes, increment: bytes) -> bytes:
    """The sum for INCRBYFLOAT. Fractions make it the same on every processor."""
    return add_longs(to_long(value), to_long(increment))


def add_longs(first: Fraction | None, second: Fraction | None) -> bytes:
    total = None if first is None or second is None else _rounded(first + second)
    if total is None or abs(total) >= _LONG_END:
        raise CommandError("ERR increment would produce NaN or Infinity")
    scaled: int = round(total * 10**_PLACES)
    digits = str(Decimal(abs(scaled))).zfill(_PLACES + 1)
    text = f"{digits[:-_PLACES]}.{digits[-_PLACES:]}".rstrip("0").rstrip(".")
    return (f"-{text}" if scaled < 0 else text).encode()


def digits_in(text: bytes) -> int:
    """About how many digits `add_decimals` works on for this operand."""
    found = _match(text)
    exponent = 0 if found is None else _exponent_of(found)
    return min(len(text), _FLOAT_BYTES_MAX) + abs(exponent)


def _match(text: bytes) -> re.Match[bytes] | None:
    return _FLOAT.fullmatch(text) if len(text) <= _FLOAT_BYTES_MAX else None


def _exponent_of(found: re.Match[bytes]) -> int:
    exponent = float(found.group("tens") or found.group("twos") or b"0")
    return int(max(-float(_EXPONENT_MAX), min(exponent, float(_EXPONENT_MAX))))


def to_long(text: bytes, problem: str = NO_FLOAT) -> Fraction | None:
    """A `long double`; None for an infinity."""
    found = _match(text)
    if found is None:
        raise CommandError(problem)
    if found.group("decimal"):
        digits, base = Fraction(Decimal(found.group("decimal").decode())), 10
    elif found.group("hex"):
        whole, _, places = found.group("hex").partition(b".")
        digits, base = Fraction(int(whole + places, 16), 1 << 4 * len(places)), 2
    else:
        return None
    number = _rounded(digits * Fraction(base) ** _exponent_of(found))
    if digits and not 0 < number < _LONG_END:
        raise CommandError(problem)
    return -number if text.startswith(b"-") else number


def _rounded(number: Fraction) -> Fraction:
    exponent = number.numerator.bit_length() - number.denominator.bit_length()
    if abs(number) >= Fraction(2) ** exponent:
        exponent += 1
    unit = Fraction(2) ** max(exponent - _LONG_BITS, _LONG_UNIT_MIN)
    return unit * round(number / unit)
