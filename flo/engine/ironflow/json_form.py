"""Messages of Connect as JSON, with the spellings that the SDKs use beside the standard ones."""

import re
from functools import cache
from typing import Any

from flo.engine.ironflow import values
from flo.engine.ironflow.calls import ApiError, Message, invalid
from flo.engine.ironflow.schema import (
    ENUMS,
    INTEGERS,
    ITEMS_MAX,
    MESSAGES,
    Enum,
    Field,
    clamped,
    fields_of,
)

_WHOLE = re.compile(r"-?[0-9]{1,20}")
_EXPECTED = {"str": "text", "bool": "true or false", "f64": "a number", "time": "a time"}


def decode(shape: str, body: bytes) -> Message:
    """Raises ApiError."""
    return _read(shape, values.load_object(body))


def encode(shape: str, message: Message, *, short_enums: bool = False) -> bytes:
    return values.dump(_written(shape, message, short_enums))


@cache
def _camel(name: str) -> str:
    first, *others = name.split("_")
    return first + "".join(word.title() for word in others)


@cache
def _spellings(shape: str) -> dict[str, tuple[Field, bool]]:
    """The field of each name, and whether that is the name of its twin."""
    found = {}
    for field in fields_of(shape).values():
        found[field.name] = found[_camel(field.name)] = field, False
        if field.twin:
            found[f"{field.name}_value"] = found[f"{_camel(field.name)}Value"] = field, True
    return found


def _read(shape: str, given: dict[str, Any]) -> Message:
    message: Message = {}
    spellings = _spellings(shape)
    for key, value in given.items():
        if key not in spellings:
            continue
        field, is_twin = spellings[key]
        if is_twin:
            message[field.name] = value
        elif value is not None:
            read = _list(field, value) if field.is_list else _value(field, value)
            if read is not None:
                message.setdefault(field.name, read)
    return message


def _list(field: Field, given: object) -> list[object]:
    if not isinstance(given, list) or len(given) > ITEMS_MAX:
        raise _wrong(field, f"a list of at most {ITEMS_MAX} items", given)
    return [item for each in given if (item := _value(field, each)) is not None]


def _value(field: Field, given: object) -> object:
    """None for an enum that is not specified."""
    kind = field.kind
    if kind == "str" and isinstance(given, str):
        if not given.isascii() and given.encode(errors="replace").decode() != given:
            raise _wrong(field, "text without half a surrogate pair", given)
        return given
    if kind in ("payload", "value") or (kind == "bool" and isinstance(given, bool)):
        return given
    if kind in INTEGERS:
        return _integer(field, given)
    if kind in ENUMS:
        return _enum(field, ENUMS[kind], given)
    if isinstance(given, dict) and (kind == "object" or kind in MESSAGES):
        return given if kind == "object" else _read(kind, given)
    if kind == "time" and isinstance(given, str):
        return values.time_ms(field.name, given)
    if kind == "f64" and (type(given) is float or (type(given) is int and abs(given) < 1e308)):
        return float(given)
    raise _wrong(field, _EXPECTED.get(kind, "an object"), given)


def _integer(field: Field, given: object) -> int:
    number, bounds = given, INTEGERS[field.kind]
    if (isinstance(given, str) and _WHOLE.fullmatch(given)) or (
        isinstance(given, float) and given.is_integer()
    ):
        number = int(given)
    if type(number) is not int or number not in bounds:
        raise _wrong(field, f"a whole number from {bounds.start} to {bounds.stop - 1}", given)
    return number


def _enum(field: Field, enum: Enum, given: object) -> str | None:
    short = given.removeprefix(enum.prefix).lower() if isinstance(given, str) else None
    if short in ("", "unspecified") or (type(given) is int and given == 0):
        return None
    for name, number in enum.numbers.items():
        if name == short or (type(given) is int and given == number):
            return name
    raise _wrong(field, f"one of {', '.join(enum.numbers)}", given)


def _wrong(field: Field, expected: str, given: object) -> ApiError:
    return invalid(f"{field.name} must be {expected}, not {given!r:.80}")


def _written(shape: str, message: Message, short_enums: bool) -> dict[str, object]:
    written: dict[str, object] = {}
    fields = fields_of(shape)
    for name, value in message.items():
        field = fields.get(name)
        if value is None or field is None:
            continue
        if field.is_list:
            written[_camel(name)] = [_text(field.kind, each, short_enums) for each in value]
        elif field.twin and not isinstance(value, dict):
            written[f"{_camel(name)}Value"] = value
        else:
            written[_camel(name)] = _text(field.kind, value, short_enums)
    return written


def _text(kind: str, value: Any, short_enums: bool) -> object:  # noqa: ANN401
    if kind in INTEGERS:
        return clamped(kind, value) if kind == "i32" else str(clamped(kind, value))
    if kind in MESSAGES:
        return _written(kind, value, short_enums)
    if kind in ENUMS and not short_enums:
        return ENUMS[kind].prefix + value.upper()
    return values.time_text(value) if kind == "time" else value
