"""Parses and checks the values of settings: types, units, limits."""

import re
from typing import cast

from flo._util.durations import UNITS_MS, sum_of
from flo.cli.config.setting import COUNT_MAX, Setting, Value, ValueType

_NUMBER = re.compile(r"(-?[0-9]{1,18}(?:\.[0-9]{1,9})?)\s*([A-Za-z]*)")
_PAIR = re.compile(r"\s*(-?[0-9]{1,18})\s*=(.*)")
_PLAIN = {"": 1}
_BYTES = _PLAIN | {
    "B": 1,
    "kB": 10**3,
    "MB": 10**6,
    "GB": 10**9,
    "KiB": 1 << 10,
    "MiB": 1 << 20,
    "GiB": 1 << 30,
}
_TIMES = {ValueType.MILLISECONDS: 1, ValueType.SECONDS: 1_000}
"""The milliseconds of a plain number."""
_SWITCHED = {"true": True, "1": True, "false": False, "0": False}
_SHOWN_LENGTH_MAX = 60


class ValueProblemError(ValueError):
    """An invalid value; the message continues after the name of the setting."""


def from_text(setting: Setting, text: str) -> Value:
    """Parses the value of an option or an environment variable. Raises ValueProblemError."""
    if setting.kind is ValueType.SWITCH:
        if text.lower() not in _SWITCHED:
            raise _unexpected(setting, text)
        return _SWITCHED[text.lower()]
    return _checked(setting, text, text if _is_text(setting) else _number(setting, text))


def bytes_of(text: str) -> int:
    """Parses a number of bytes, such as "64 KiB". Raises ValueProblemError."""
    found = _NUMBER.fullmatch(text.strip())
    unit = _BYTES.get(found[2] or "B") if found else None
    if found is None or unit is None or float(found[1]) < 0:
        raise ValueProblemError(f"must be a number of bytes, such as 65536 or 64KiB, not {text!r}")
    return round(float(found[1]) * unit)


def from_toml(setting: Setting, given: object) -> Value:
    """Checks a value from the file. Raises ValueProblemError."""
    if setting.kind is ValueType.NUMBERED and isinstance(given, dict):
        return _table_as_text(setting, cast("dict[str, object]", given))
    if setting.kind is ValueType.SWITCH:
        if isinstance(given, bool):
            return given
    elif _is_text(setting):
        text = _joined(given) if setting.kind is ValueType.LIST else given
        if isinstance(text, str):
            return _checked(setting, given, text)
    elif isinstance(given, str) and setting.kind is not ValueType.WHOLE:
        return _checked(setting, given, _number(setting, given))
    elif isinstance(given, int | float) and not isinstance(given, bool):
        return _checked(setting, given, given)
    raise _unexpected(setting, given)


def pairs_of(setting: Setting, text: str) -> list[tuple[int, str]]:
    """Parses numbered names, such as "5=cache,6=web". Raises ValueProblemError."""
    pairs: list[tuple[int, str]] = []
    for each in text.split(",") if text else ():
        found = _PAIR.fullmatch(each)
        if found is None:
            raise _unexpected(setting, each)
        pairs.append((int(found[1]), found[2].strip()))
    return pairs


def _table_as_text(setting: Setting, table: dict[str, object]) -> str:
    for name in table.values():
        if not isinstance(name, str) or "," in name or name != name.strip():
            raise ValueProblemError(
                f"must have names in quotes, without commas or outer spaces, not {_shown(name)}"
            )
    text = ",".join(f"{number}={name}" for number, name in table.items())
    pairs_of(setting, text)
    return text


def _joined(given: object) -> object:
    """Joins an array of texts with commas; returns anything else unchanged."""
    if not isinstance(given, list):
        return given
    items = cast("list[object]", given)
    texts = [each for each in items if isinstance(each, str)]
    return ",".join(texts) if len(texts) == len(items) else items


def _is_text(setting: Setting) -> bool:
    return setting.kind in (ValueType.TEXT, ValueType.LIST, ValueType.NUMBERED)


def _number(setting: Setting, text: str) -> int | float:
    if setting.kind in _TIMES:
        amount = sum_of(text.strip(), _TIMES[setting.kind])
        if amount is not None:
            return amount
    found = _NUMBER.fullmatch(text.strip())
    unit = (_BYTES if setting.kind is ValueType.BYTES else _PLAIN).get(found[2]) if found else None
    if found is None or unit is None:
        raise _unexpected(setting, text)
    # Whole numbers stay exact; rounding makes 0.3 s exactly 300 ms.
    return round(float(found[1]) * unit, 6) if "." in found[1] else int(found[1]) * unit


def _checked(setting: Setting, given: object, value: Value) -> Value:
    if isinstance(value, str):
        if setting.ignores_case:
            value = value.lower()
        if setting.choices and value not in setting.choices:
            raise ValueProblemError(f"must be {' or '.join(setting.choices)}, not {_shown(given)}")
        if not value or "\0" in value:
            raise ValueProblemError(
                f"must be a non-empty string without NUL characters, not {_shown(given)}"
            )
        if setting.kind is ValueType.NUMBERED:
            pairs_of(setting, value)
        return value
    # This form of the condition also refuses NaN.
    if not setting.least <= value <= setting.most:
        raise ValueProblemError(f"must be {_bounds(setting, value)}, not {_shown(given)}")
    if setting.kind is ValueType.SECONDS:
        return float(value)
    if value != int(value):
        raise _unexpected(setting, given)
    return int(value)


def _bounds(setting: Setting, value: float) -> str:
    if setting.most < COUNT_MAX:
        return f"{setting.least} to {setting.most}"
    return f"at most {COUNT_MAX}" if value > COUNT_MAX else f"at least {setting.least}"


def _unexpected(setting: Setting, given: object) -> ValueProblemError:
    units = (
        UNITS_MS if setting.kind in _TIMES else _BYTES if setting.kind is ValueType.BYTES else {}
    )
    hint = ""
    if isinstance(given, str) and len(units) > 1:
        hint = f" (units: {', '.join(unit for unit in units if unit)})"
    return ValueProblemError(f"must be {setting.kind.value}, not {_shown(given)}{hint}")


def _shown(given: object) -> str:
    """The value as written in the file, shortened if necessary."""
    if isinstance(given, bool):
        return str(given).lower()
    if isinstance(given, dict):
        return "a table"
    text = f'"{given}"' if isinstance(given, str) else str(given)
    return text if len(text) <= _SHOWN_LENGTH_MAX else f"{text[:_SHOWN_LENGTH_MAX]}..."
