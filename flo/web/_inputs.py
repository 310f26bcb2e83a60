"""The kinds of parameters and fields. Each checks a value, and has the JSON Schema that says so."""

import re
from base64 import b64decode
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple, TypeAlias
from urllib.parse import unquote_to_bytes

from flo._util.durations import UNITS_MS, rounded, sum_of
from flo.stream_types import StreamID
from flo.web._answers import ProblemError, malformed, out_of_range, shown
from flo.wire.limits import KEY_WITH_NAMESPACE_BYTES_MAX, U64_MAX

Schema: TypeAlias = dict[str, Any]
REQUIRED: Any = object()
"""In place of a default."""

_INTEGER = re.compile(rb"-?[0-9]{1,20}")


class InputType:
    """Both methods raise ProblemError, in which `name` stands for the value."""

    schema: Schema
    wanted: str

    def of_text(self, name: str, text: bytes) -> object:
        """The value of a part of the URL."""
        return self.of_json(name, text.decode("utf-8", "surrogateescape"))

    def of_json(self, name: str, given: object) -> object:
        raise NotImplementedError

    def wrong(self, name: str, given: object) -> ProblemError:
        return malformed(f"invalid value {shown(given)} for {name}: expected {self.wanted}")


class Field(NamedTuple):
    """A parameter of a path or a query, or a field of a JSON object."""

    name: str
    kind: InputType
    about: str
    default: object = None

    @property
    def schema(self) -> Schema:
        is_plain = type(self.default) is int and isinstance(self.kind, IntInput)
        return {**self.kind.schema, **({"default": self.default} if is_plain else {})}


class IntInput(InputType):
    def __init__(self, least: int, most: int) -> None:
        self._least, self._most = least, most
        self.schema = {"type": "integer", "minimum": least, "maximum": most}
        self.wanted = f"a whole number from {least} to {most}"

    def of_text(self, name: str, text: bytes) -> object:
        return self.of_json(name, int(text) if _INTEGER.fullmatch(text) else text)

    def of_json(self, name: str, given: object) -> object:
        if type(given) is float and given.is_integer():
            given = int(given)
        if type(given) is not int:
            raise self.wrong(name, given)
        if not self._least <= given <= self._most:
            raise out_of_range(
                f"{name} of {shown(given)} is out of range: expected {self._least} to {self._most}"
            )
        return given


class BoolInput(InputType):
    def __init__(self) -> None:
        self.schema = {"type": "boolean"}
        self.wanted = "true or false"

    def of_text(self, name: str, text: bytes) -> object:
        return self.of_json(name, {b"true": True, b"false": False}.get(text, text))

    def of_json(self, name: str, given: object) -> object:
        if not isinstance(given, bool):
            raise self.wrong(name, given)
        return given


class TrueOnlyInput(InputType):
    def __init__(self) -> None:
        self.schema = {"type": "boolean", "const": True}
        self.wanted = "true (or omit the field)"

    def of_json(self, name: str, given: object) -> object:
        if given is not True:
            raise self.wrong(name, given)
        return given


class ChoiceInput(InputType):
    def __init__(self, *words: str) -> None:
        self._words = words
        self.schema = {"type": "string", "enum": list(words)}
        self.wanted = " or ".join(words)

    def of_json(self, name: str, given: object) -> object:
        if given not in self._words:
            raise self.wrong(name, given)
        return given


class NameInput(InputType):
    """Text without NUL. Bytes that are no UTF-8 become surrogates, as in the SDK."""

    def __init__(self, most: int = KEY_WITH_NAMESPACE_BYTES_MAX, *, least: int = 1) -> None:
        self._least, self._most = least, most
        self.schema = {
            "type": "string",
            "minLength": least,
            "maxLength": most,
            "pattern": "^[^\\x00]*$",
        }
        self.wanted = "text"

    def of_text(self, name: str, text: bytes) -> object:
        if not self._least <= len(text) <= self._most:
            raise out_of_range(
                f"{name} is {len(text)} bytes long: expected {self._least} to {self._most}"
            )
        if 0 in text:
            raise malformed(f"{name} contains a NUL byte")
        return text.decode("utf-8", "surrogateescape")

    def of_json(self, name: str, given: object) -> object:
        return self.of_text(name, _bytes_of(self, name, given))


class RegexInput(InputType):
    """Text that matches a regular expression."""

    def __init__(self, pattern: str, wanted: str, most: int) -> None:
        self._matches = re.compile(pattern).fullmatch
        self._most = most
        self.schema = {"type": "string", "pattern": f"^(?:{pattern})$", "maxLength": most}
        self.wanted = wanted

    def of_json(self, name: str, given: object) -> object:
        if not isinstance(given, str) or len(given) > self._most or not self._matches(given):
            raise self.wrong(name, given)
        return self.convert(name, given)

    def convert(self, name: str, text: str) -> object:
        return text


class DurationInput(RegexInput):
    """A duration with its unit; the value is milliseconds."""

    def __init__(self, most_ms: int, *, least_ms: int = 0) -> None:
        part = r"[0-9]{1,18}(?:\.[0-9]{1,9})?(?:ms|min|[smhd])"
        super().__init__(
            f"0|(?:{part})+", "a duration with its unit, such as 500ms, 30s or 1h30m", 64
        )
        self._least_ms, self._most_ms = least_ms, most_ms
        unit = next(each for each in ("d", "h", "m", "s", "ms") if most_ms >= UNITS_MS[each])
        self._range = f"{least_ms}ms to {most_ms // UNITS_MS[unit]}{unit}"
        self.schema |= {"description": f"A duration from {self._range}.", "examples": ["1s"]}

    def convert(self, name: str, text: str) -> object:
        ms = rounded(sum_of(text, 1) or 0)
        if not self._least_ms <= ms <= self._most_ms:
            raise out_of_range(f"{name} of {text} is out of range: expected {self._range}")
        return ms


class CursorInput(RegexInput):
    def __init__(self) -> None:
        super().__init__("(?:[0-9a-f]{2})*", "the cursor returned with the previous page", 8400)

    def convert(self, name: str, text: str) -> object:
        return bytes.fromhex(text)


class RecordIdInput(RegexInput):
    def __init__(self) -> None:
        super().__init__("[0-9]{1,19}(?:-[0-9]{1,20})?", "a record id, such as 1700000000000-0", 40)

    def convert(self, name: str, text: str) -> object:
        found = StreamID.parse(text)
        if found.sequence > U64_MAX:
            raise self.wrong(name, text)
        return found


class TextInput(InputType):
    """A value as text. The body's limit is its limit."""

    def __init__(self) -> None:
        self.schema = {"type": "string"}
        self.wanted = "text"

    def of_json(self, name: str, given: object) -> object:
        return _bytes_of(self, name, given)


class Base64Input(InputType):
    def __init__(self) -> None:
        pattern = "^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$"
        self.schema = {"type": "string", "pattern": pattern}
        self.wanted = "base64, with padding"

    def of_json(self, name: str, given: object) -> object:
        if not isinstance(given, str) or len(given) % 4 or given.endswith("==="):
            raise self.wrong(name, given)
        try:
            return b64decode(given, validate=True)
        except ValueError:
            raise self.wrong(name, given) from None


class ListInput(InputType):
    """An array; in a query, items with commas between."""

    def __init__(self, item: InputType, most: int, *, least: int = 1) -> None:
        self._item, self._least, self._most = item, least, most
        self.schema = {"type": "array", "items": item.schema, "minItems": least, "maxItems": most}
        self.wanted = "an array"

    def of_text(self, name: str, text: bytes) -> object:
        return self.of_json(name, text.decode("utf-8", "surrogateescape").split(","))

    def of_json(self, name: str, given: object) -> object:
        if not isinstance(given, list):
            raise self.wrong(name, given)
        if not self._least <= len(given) <= self._most:
            raise out_of_range(
                f"{name} has {len(given)} items: expected {self._least} to {self._most}"
            )
        return [self._item.of_json(f"{name}[{at}]", each) for at, each in enumerate(given)]


class JsonObjectInput(InputType):
    """A JSON object with these fields, and exactly one of those named in `one_of`."""

    def __init__(self, *fields: Field, one_of: tuple[str, ...] = ()) -> None:
        self._fields = {each.name: each for each in fields}
        self._one_of = one_of
        self.schema = {
            "type": "object",
            "properties": {each.name: each.schema | {"description": each.about} for each in fields},
            "required": [each.name for each in fields if each.default is REQUIRED],
            "additionalProperties": False,
        }
        if one_of:
            self.schema["oneOf"] = [{"required": [name]} for name in one_of]
        self.wanted = f"an object with {', '.join(self._fields)}"

    def of_json(self, name: str, given: object) -> dict[str, Any]:
        if not isinstance(given, dict):
            raise self.wrong(name or "body", given)
        prefix = f"{name}." if name else ""
        found = {each.name: each.default for each in self._fields.values()}
        for key, value in given.items():
            if key not in self._fields:
                raise unknown("field", prefix + key, self._fields)
            found[key] = self._fields[key].kind.of_json(prefix + key, value)
        for key, value in found.items():
            if value is REQUIRED:
                raise malformed(f"the field {prefix}{key} is missing")
        if self._one_of and sum(key in given for key in self._one_of) != 1:
            raise malformed(f"{name or 'the body'} needs one of {', '.join(self._one_of)}")
        return found


def value_fields(name: str, about: str) -> tuple[Field, Field]:
    """The two forms of a value in a request; `value_in` reads them."""
    return Field(name, TextInput(), about), Field(
        f"{name}_base64", Base64Input(), f"A base64 alternative to `{name}`, for binary data."
    )


def value_in(fields: Mapping[str, Any], name: str) -> bytes:
    found: bytes = fields[f"{name}_base64"] if fields[name] is None else fields[name]
    return found


def query_of(query: bytes, fields: Mapping[str, Field]) -> dict[str, object]:
    """The parameters that are given. Raises ProblemError."""
    found: dict[str, object] = {}
    for pair in query.replace(b"+", b" ").split(b"&"):
        if not pair:
            continue
        key, _, text = pair.partition(b"=")
        name = unquoted(key).decode(errors="replace")
        if name not in fields:
            raise unknown("parameter", name, fields)
        if name in found:
            raise malformed(f"the parameter {name} appears twice: pass it once")
        found[name] = fields[name].kind.of_text(name, unquoted(text))
    return found


def unquoted(text: bytes) -> bytes:
    return unquote_to_bytes(text) if b"%" in text else text


def unknown(what: str, name: str, allowed: Iterable[str]) -> ProblemError:
    return malformed(f"unknown {what} {shown(name)}; supported: {', '.join(allowed) or 'none'}")


def _bytes_of(kind: InputType, name: str, given: object) -> bytes:
    if not isinstance(given, str):
        raise kind.wrong(name, given)
    try:
        return given.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:
        raise malformed(f"{name} is not valid Unicode: it contains an unpaired surrogate") from None
