"""The functions that users' SQL may call, and safe replacements for some of them."""

import sqlite3
from collections.abc import Callable
from functools import partial
from typing import Any, cast

from cluster.engine.ironflow.sql.statements import SqlError, Value

VALUE_BYTES_MAX = 1 << 20
"""Of a value, and of a row."""
TIMES = ("date", "time", "datetime", "julianday", "unixepoch", "strftime")
CLOCKS = {"current_date": "date", "current_time": "time", "current_timestamp": "datetime"}
_OTHERS = """
    abs char coalesce concat concat_ws glob hex ifnull iif instr length like likelihood likely
    lower ltrim max min nullif octet_length quote replace round rtrim sign substr substring trim
    typeof unicode unlikely upper
    avg count group_concat string_agg sum total
    cume_dist dense_rank first_value lag last_value lead nth_value ntile percent_rank rank
    row_number
    acos asin atan atan2 ceil ceiling cos degrees exp floor ln log log10 log2 mod pi pow power
    radians sin sqrt tan trunc
    -> ->> json json_array json_array_length json_extract json_group_array json_group_object
    json_insert json_object json_patch json_quote json_remove json_replace json_set json_type
    json_valid
"""
ALLOWED = frozenset((*TIMES, *CLOCKS, *_OTHERS.split()))
NO_CLOCK = (
    "a handler cannot use 'now' or the local time zone, since every node must get the same rows:"
    " use :timestamp"
)
_OF_MACHINE = ("now", "localtime", "utc", "subsec", "subsecond")
_TRIMMED_MAX = 256
_PATCH_STEPS_MAX = 4_000_000

Function = Callable[..., Value]


def replacements(plain: sqlite3.Connection) -> list[tuple[str, int, Function]]:
    """SQLite's own take quadratic time, and nothing can interrupt them."""
    strips = {"trim": str.strip, "ltrim": str.lstrip, "rtrim": str.rstrip}
    trims = [(name, 2, partial(_trim, strip)) for name, strip in strips.items()]
    patch = partial(_patch, plain)
    return [("instr", 2, _instr), ("replace", 3, _replace), ("json_patch", 2, patch), *trims]


def time_of(plain: sqlite3.Connection, name: str, *given: Value) -> Value:
    """Calls a function of `TIMES`, unless the result would depend on the machine."""
    moment = given[1:] if name == "strftime" else given
    if not moment or any(_text(each).partition("\0")[0].lower() in _OF_MACHINE for each in moment):
        raise SqlError(NO_CLOCK)
    row = plain.execute(f"SELECT {name}({','.join('?' * len(given))})", given).fetchone()
    (result,) = cast("tuple[Value]", row)
    return result


def _patch(plain: sqlite3.Connection, target: Value, patch: Value) -> Value:
    old, new = _text(target).count(":"), _text(patch).count(":")
    if new * (old + new) > _PATCH_STEPS_MAX:
        raise SqlError(f"json_patch() cannot merge {new} fields into {old}: patch fewer at once")
    try:
        result: Value = plain.execute("SELECT json_patch(?, ?)", (target, patch)).fetchone()[0]
    except sqlite3.Error as error:
        raise SqlError(f"json_patch(): {error}") from None
    return result


def _text(value: Value) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)


def _instr(whole: Value, part: Value) -> Value:
    if isinstance(whole, bytes) and isinstance(part, bytes):
        return whole.find(part) + 1
    return None if whole is None or part is None else _text(whole).find(_text(part)) + 1


def _replace(*given: Value) -> Value:
    if None in given:
        return None
    whole, old, new = map(_text, given)
    if not old:
        return whole
    if len(whole) + whole.count(old) * (len(new) - len(old)) > VALUE_BYTES_MAX:
        raise SqlError(f"the result of replace() would have more than {VALUE_BYTES_MAX} bytes")
    return whole.replace(old, new)


def _trim(strip: Callable[[Any, str], str], whole: Value, characters: Value) -> Value:
    if whole is None or characters is None:
        return None
    if len(_text(characters)) > _TRIMMED_MAX:
        raise SqlError(f"trim() takes at most {_TRIMMED_MAX} characters to remove")
    return strip(_text(whole), _text(characters))
