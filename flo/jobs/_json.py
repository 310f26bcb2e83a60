"""Writes JSON as JavaScript's `JSON.stringify` does, byte for byte.

The key of a schedule is a hash of such text, so any difference would make a second schedule.
"""

import math
import re
from decimal import Decimal
from json import JSONEncoder

DEPTH_MAX = 200

_encode = JSONEncoder(ensure_ascii=False).encode
_INDEX = re.compile(r"0|[1-9][0-9]{0,9}")
_NO_INDEX = 2**32 - 1


def stringify(value: object, *, sort_keys: bool = False) -> bytes:
    """Encodes plain JSON data; integers beyond 2**53 stay exact. Raises ValueError."""
    return _text(value, sort_keys, 0).encode(errors="backslashreplace")  # Of lone surrogates.


def _text(value: object, sort_keys: bool, depth: int) -> str:
    if depth > DEPTH_MAX:
        raise ValueError(f"the JSON value is nested deeper than {DEPTH_MAX} levels")
    if isinstance(value, dict):
        keys = sorted(sorted(value, key=_code_units) if sort_keys else value, key=_index)
        pairs = [f"{_encode(key)}:{_text(value[key], sort_keys, depth + 1)}" for key in keys]
        return "{" + ",".join(pairs) + "}"
    if isinstance(value, list):
        return "[" + ",".join([_text(each, sort_keys, depth + 1) for each in value]) + "]"
    if isinstance(value, float):
        return _number(value)
    return str(value) if type(value) is int else _encode(value)


def _code_units(key: str) -> bytes:
    return key.encode("utf-16-be", "surrogatepass")


def _index(key: str) -> int:
    """An object lists the keys that could index an array first, in numerical order."""
    return min(int(key), _NO_INDEX) if _INDEX.fullmatch(key) else _NO_INDEX


def _number(value: float) -> str:
    if not math.isfinite(value):
        raise ValueError(f"JSON cannot hold {value}")
    if value == 0:
        return "0"
    return format(Decimal(str(value)), "f" if 1e-6 <= abs(value) < 1e21 else "e").removesuffix(".0")
