"""Messages of Connect as JSON, with the spellings that the SDKs use beside the standard ones."""

import binascii
import json
import re
from base64 import b64decode, b64encode
from contextlib import suppress
from functools import cache
from typing import Any, NamedTuple

from cluster.engine.ironflow import values
from cluster.engine.ironflow.calls import ApiError, Message, invalid
from cluster.engine.ironflow.dialects import Dialect
from cluster.engine.ironflow.schema import (
    ENUMS,
    INTEGERS,
    ITEMS_MAX,
    MESSAGES,
    NULL,
    Enum,
    Field,
    clamped,
    fields_of,
)

_WHOLE = re.compile(r"-?[0-9]{1,20}")
_SPAN = re.compile(r"[0-9]{1,9}(\.[0-9]{1,9})?s")
_NOT_ASCII = re.compile(r"[^\x00-\x7f]+")
_EXPECTED = {
    "str": "text",
    "bool": "true or false",
    "f64": "a number",
    "time": "a time",
    "span": 'seconds such as "1.5s"',
    "mask": "a comma-separated list of names",
    "map": "an object with string values",
    "json": "JSON as text or in base64",
}


class JsSdkJsonQuirks(NamedTuple):
    """What JavaScript's SDK expects of a reply beside the standard."""

    short_enums: bool = False
    json_as_text: bool = False
    snake_case: bool = False
    plain_payloads: bool = False
    """What is no object is in the payload's own field as well as in its twin."""
    both_cases: bool = False
    plain_integers: bool = False
    """Also those of 64 bits are numbers."""
    ascii_json: bool = False
    """JSON in base64 has only ASCII, since the browser SDK decodes it with `atob`."""


_STANDARD = JsSdkJsonQuirks()
_OF_PAUSED_RUNS = ("IronflowService/GetPausedState", "IronflowService/InjectStepOutput")
_SKEWS = {
    "IronflowService/TriggerSync": JsSdkJsonQuirks(short_enums=True),
    **dict.fromkeys(_OF_PAUSED_RUNS, JsSdkJsonQuirks(json_as_text=True)),
    "WebhookService": JsSdkJsonQuirks(snake_case=True),
}
_READ_IN_BOTH_CASES = {"AuditService", "WebhookService", *_OF_PAUSED_RUNS}
_READ_UNPARSED = "ProjectionService/PollProjectionEvents"
"""The runner gives a polled event to its handler as it is, and a sequence is below 2^53."""


@cache
def skew_of(method: str, dialect: Dialect) -> JsSdkJsonQuirks:
    service = method.partition("/")[0]
    skew = _SKEWS.get(method) or _SKEWS.get(service, _STANDARD)
    if dialect.reads_canonical_json:
        skew = skew._replace(short_enums=False, json_as_text=False)
    return skew._replace(
        plain_payloads=not dialect.reads_twins,
        both_cases=dialect.gets_added_fields
        and not _READ_IN_BOTH_CASES.isdisjoint((service, method)),
        plain_integers=not dialect.reads_twins and method == _READ_UNPARSED,
        ascii_json=dialect.gets_added_fields,
    )


def decode(shape: str, body: bytes) -> Message:
    """Raises ApiError."""
    return _read(shape, values.load_object(body))


def encode(
    shape: str, message: Message, skew: JsSdkJsonQuirks = _STANDARD, added: Message | None = None
) -> bytes:
    """`added` are further fields, as JSON has them."""
    written = _written(shape, message, skew)
    return values.dump(added | written if added else written)


@cache
def camel(name: str) -> str:
    first, *others = name.split("_")
    return first + "".join(word.title() for word in others)


@cache
def _spellings(shape: str) -> dict[str, tuple[Field, bool]]:
    """The field of each name, and whether that is the name of its twin."""
    found = {}
    for field in fields_of(shape).values():
        found[field.name] = found[camel(field.name)] = field, False
        if field.twin:
            found[f"{field.name}_value"] = found[f"{camel(field.name)}Value"] = field, True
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
            raise _wrong(field, "a string without unpaired surrogates", given)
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
    return _rare_value(field, given)


def _rare_value(field: Field, given: object) -> object:
    match field.kind, given:
        case "span", str(text) if _SPAN.fullmatch(text):
            return round(1000 * float(text[:-1]))
        case "mask", str(text):
            return [re.sub("([A-Z])", r"_\1", name).lower() for name in text.split(",") if name]
        case "map", dict(pairs):
            part = field._replace(kind="str")
            return {_value(part, name): _value(part, value) for name, value in pairs.items()}
        case "json", str(text):
            return _json_in(text.encode(errors="backslashreplace"))
    raise _wrong(field, _EXPECTED.get(field.kind, "an object"), given)


def _json_in(text: bytes) -> bytes:
    """JavaScript's SDK sends the JSON itself where base64 belongs."""
    return json_in_base64(text) or text


def json_in_base64(text: bytes) -> bytes | None:
    with suppress(binascii.Error, ApiError):
        decoded = b64decode(text, validate=True)
        values.load(decoded)
        return decoded
    return None


def _integer(field: Field, given: object) -> int:
    number, bounds = given, INTEGERS[field.kind]
    if (isinstance(given, str) and _WHOLE.fullmatch(given)) or (
        isinstance(given, float) and given.is_integer()
    ):
        number = int(given)
    if type(number) is not int or number not in bounds:
        raise _wrong(field, f"a whole number from {bounds.start} to {bounds.stop - 1}", given)
    return number


def _enum(field: Field, known: Enum, given: object) -> str | None:
    short = given.removeprefix(known.prefix).lower() if isinstance(given, str) else None
    if short in ("", "unspecified") or (type(given) is int and given == 0):
        return None
    for name, number in known.numbers.items():
        if name == short or (type(given) is int and given == number):
            return name
    raise _wrong(field, f"one of {', '.join(known.numbers)}", given)


def _wrong(field: Field, expected: str, given: object) -> ApiError:
    return invalid(f"{field.name} must be {expected}, not {given!r:.80}")


def _written(shape: str, message: Message, skew: JsSdkJsonQuirks) -> dict[str, object]:
    written: dict[str, object] = {}
    fields, spelled = fields_of(shape), str if skew.snake_case else camel
    for name, value in message.items():
        field = fields.get(name)
        if value is None or field is None:
            continue
        if field.is_list:
            written[spelled(name)] = [_text(field.kind, each, skew) for each in value]
        elif field.twin and not isinstance(value, dict):
            written[spelled(f"{name}_value")] = None if value is NULL else value
            if skew.plain_payloads and value is not NULL:
                written[spelled(name)] = value
        else:
            written[spelled(name)] = _text(field.kind, value, skew)
        if skew.both_cases and spelled(name) in written:
            written[name] = written[camel(name)] = written[spelled(name)]
    return written


def _escaped(document: bytes) -> bytes:
    text = document.decode(errors="replace")
    return _NOT_ASCII.sub(lambda found: json.dumps(found[0])[1:-1], text).encode()


def _text(kind: str, value: Any, skew: JsSdkJsonQuirks) -> object:  # noqa: ANN401
    if kind == "str":
        return value
    if kind in INTEGERS:
        number = clamped(kind, value)
        return number if kind == "i32" or skew.plain_integers else str(number)
    if kind in MESSAGES:
        return _written(kind, value, skew)
    if kind in ENUMS and not skew.short_enums:
        return ENUMS[kind].prefix + value.upper()
    if kind == "json":
        if skew.json_as_text:
            return value.decode(errors="replace")
        return b64encode(_escaped(value) if skew.ascii_json else value).decode()
    if kind == "span":
        return f"{value / 1000:.3f}s"
    if kind == "mask":
        return ",".join(map(camel, value))
    return values.time_text(value) if kind == "time" else value
