"""Reads durations; options, settings and the command line share this."""

import math
import re
from datetime import timedelta
from functools import lru_cache
from operator import index

# One day, also used for any longer timeout.
TIMEOUT_MS_MAX = 86_400_000
UNITS_MS = {"ms": 1, "s": 1_000, "m": 60_000, "min": 60_000, "h": 3_600_000, "d": 86_400_000}

_PART = r"([0-9]{1,18}(?:\.[0-9]{1,9})?)\s*(ms|min|[smhd])"
_PARTS = re.compile(_PART)
_TEXT = re.compile(rf"(-?)((?:{_PART}\s*)+)")


def amount_of(given: object, unit_ms: int = 1) -> float | None:
    """The number of units of `unit_ms` that a duration has; None if it is none.

    A number, also as text, is in this unit. Whole numbers stay exact.
    """
    if isinstance(given, int | float):
        amount: float = given
    elif isinstance(given, timedelta):
        amount = given / timedelta(milliseconds=unit_ms)
    elif isinstance(given, str):
        return _read(given.strip(), unit_ms)
    elif hasattr(given, "__index__"):
        amount = index(given)
    elif hasattr(given, "__float__"):
        amount = float(given)
    else:
        return None
    return None if not isinstance(amount, int) and math.isnan(amount) else amount


def rounded(amount: float) -> int:
    """To the nearest whole number, but not to 0, which often means no limit."""
    return max(1, round(amount)) if amount > 0 else round(amount)


@lru_cache(maxsize=256)
def _read(text: str, unit_ms: int) -> float | None:
    for number in (int, float):
        try:
            plain = number(text)
        except ValueError:
            continue
        return plain if isinstance(plain, int) or math.isfinite(plain) else None
    return sum_of(text, unit_ms)


def sum_of(text: str, unit_ms: int) -> float | None:
    """As `amount_of`, of text whose numbers all have a unit."""
    found = _TEXT.fullmatch(text)
    if found is None:
        return None
    # Rounding makes 0.3 s exactly 300 ms.
    ms = sum(
        round(float(number) * UNITS_MS[unit], 6) if "." in number else int(number) * UNITS_MS[unit]
        for number, unit in _PARTS.findall(found[2])
    )
    amount = ms // unit_ms if isinstance(ms, int) and ms % unit_ms == 0 else ms / unit_ms
    return -amount if found[1] else amount
