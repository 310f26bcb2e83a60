"""Converts the fields of exported objects to JSON and back.

Text is written as it is. Bytes that are not UTF-8, or include control characters, are written in
base64 in a field with another name. Fields with default values are omitted.
"""

import base64
import binascii
import math
import re
import sys
from collections.abc import Sequence
from typing import Protocol, cast

from flo.wire.limits import U32_MAX
from flo.wire.messages.export import IMPORT_DELIVERIES_MAX, IMPORT_NUMBER_MAX, SCORE
from flo.wire.messages.export import Field as Value

U64_MAX = (1 << 64) - 1

_CONTROL = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f]")
"""Control characters, which occur in binary values such as counters (8 bytes), but not in text."""

Document = dict[str, object]


class Malformed(ValueError):
    """The document is not a valid exported object; the message says why."""


class Field(Protocol):
    """One field of a kind of object."""

    @property
    def names(self) -> Sequence[str]:
        """Its possible names in JSON."""
        ...

    def write(self, document: Document, value: Value) -> None: ...

    def read(self, document: Document) -> Value:
        """Raises Malformed."""
        ...


class Text:
    """Bytes. A name must not be empty or contain NUL; an `optional` field is omitted if empty."""

    def __init__(
        self, name: str, bytes_max: int, *, is_name: bool = False, optional: bool = False
    ) -> None:
        self._name = name
        self._encoded = f"{name}_base64"
        self._bytes_max = bytes_max
        self._is_name = is_name
        self._optional = optional

    @property
    def names(self) -> Sequence[str]:
        return self._name, self._encoded

    def write(self, document: Document, value: Value) -> None:
        data = cast(bytes, value)
        if not data and self._optional:
            return
        if _CONTROL.search(data) is None:
            try:
                document[self._name] = data.decode()
            except UnicodeDecodeError:
                pass
            else:
                return
        document[self._encoded] = base64.b64encode(data).decode()

    def read(self, document: Document) -> bytes:
        data = self._read(document)
        if len(data) > self._bytes_max:
            raise Malformed(
                f"{self._name!r} has {len(data)} bytes: at most {self._bytes_max} allowed"
            )
        if self._is_name and (not data or b"\x00" in data):
            raise Malformed(f"{self._name!r} {'contains a NUL' if data else 'is empty'}")
        return data

    def _read(self, document: Document) -> bytes:
        plain, encoded = document.get(self._name), document.get(self._encoded)
        if plain is not None and encoded is not None:
            raise Malformed(f"both {self._name!r} and {self._encoded!r} are set: use only one")
        if isinstance(plain, str):
            try:
                return plain.encode()
            except UnicodeEncodeError as error:
                raise Malformed(f"{self._name!r} is not valid text: {error.reason}") from error
        if isinstance(encoded, str):
            try:
                return base64.b64decode(encoded, validate=True)
            except binascii.Error as error:
                raise Malformed(f"{self._encoded!r} is not valid base64: {error}") from error
        if plain is None and encoded is None:
            if self._optional:
                return b""
            raise Malformed(f"{self._name!r} is missing")
        raise Malformed(f"{self._name!r} must be a string")


class DigestField:
    """A hash, as hexadecimal digits. An `optional` one is omitted if empty."""

    def __init__(self, name: str, size: int, *, optional: bool = False) -> None:
        self._name = name
        self._size = size
        self._optional = optional

    @property
    def names(self) -> Sequence[str]:
        return (self._name,)

    def write(self, document: Document, value: Value) -> None:
        if value or not self._optional:
            document[self._name] = cast(bytes, value).hex()

    def read(self, document: Document) -> bytes:
        given = document.get(self._name)
        if given is None and self._optional:
            return b""
        try:
            digest = bytes.fromhex(given) if isinstance(given, str) else b""
        except ValueError:
            digest = b""
        if len(digest) != self._size:
            raise Malformed(f"{self._name!r} must be {2 * self._size} hexadecimal digits")
        return digest


class Number:
    """An integer. The value `without` means none, and is omitted."""

    def __init__(
        self, name: str, *, most: int = IMPORT_NUMBER_MAX, least: int = 0, without: int | None = -1
    ) -> None:
        self._name = name
        self._least = least
        self._most = most
        self._without = without

    @property
    def names(self) -> Sequence[str]:
        return (self._name,)

    def write(self, document: Document, value: Value) -> None:
        if value != self._without:
            document[self._name] = value

    def read(self, document: Document) -> int | None:
        given = document.get(self._name)
        if given is None and self._without != -1:
            return self._without
        if type(given) is not int or not self._least <= given <= self._most:
            wrong = "is missing" if given is None else f"is {given!r}"
            wanted = f"an integer from {self._least} to {self._most} is expected"
            raise Malformed(f"{self._name!r} {wrong}: {wanted}")
        return given


class DeliveryCountField(Number):
    """A count of deliveries. `XCLAIM` can set it to the most that an import takes, and later
    deliveries add to that; such a count is lowered again."""

    def __init__(self, name: str, *, without: int = -1) -> None:
        super().__init__(name, most=U32_MAX, without=without)

    def read(self, document: Document) -> int:
        return min(super().read(document) or 0, IMPORT_DELIVERIES_MAX)


class ScoreField:
    """A floating-point number; the infinities are strings, since JSON has none."""

    names = ("score",)

    def write(self, document: Document, value: Value) -> None:
        (score,) = SCORE.unpack(cast(bytes, value))
        document["score"] = score if math.isfinite(score) else str(score)

    def read(self, document: Document) -> bytes:
        given = document.get("score")
        is_finite = type(given) in (int, float) and abs(cast(float, given)) <= sys.float_info.max
        if not is_finite and given not in ("inf", "-inf"):
            raise Malformed("'score' must be a number, or the string 'inf' or '-inf'")
        return SCORE.pack(float(cast("float | str", given)))


class EnumField:
    """One of several words, which stand for 0, 1, 2 and so on."""

    def __init__(self, name: str, *words: str) -> None:
        self._name = name
        self._words = words

    @property
    def names(self) -> Sequence[str]:
        return (self._name,)

    def write(self, document: Document, value: Value) -> None:
        document[self._name] = self._words[cast(int, value)]

    def read(self, document: Document) -> int:
        given = document.get(self._name)
        if given not in self._words:
            raise Malformed(f"{self._name!r} must be one of {', '.join(self._words)}")
        return self._words.index(given)


class RecordIdField:
    """A record id. A cursor may lie beyond every id that a record can have; it is then lowered to
    the highest such id, which skips the same records."""

    def __init__(self, name: str, *, is_cursor: bool = False) -> None:
        self._name = name
        self._ms_max = U64_MAX if is_cursor else IMPORT_NUMBER_MAX

    @property
    def names(self) -> Sequence[str]:
        return (self._name,)

    def write(self, document: Document, value: Value) -> None:
        ms, sequence = cast("tuple[int, int]", value)
        document[self._name] = f"{ms}-{sequence}"

    def read(self, document: Document) -> tuple[int, int]:
        given = document.get(self._name)
        if isinstance(given, str):
            parts = given.split("-")
            if len(parts) == 2 and all(part.isascii() and part.isdigit() for part in parts):
                ms, sequence = int(parts[0][:21]), int(parts[1][:21])
                if ms <= self._ms_max and sequence <= U64_MAX:
                    return min((ms, sequence), (IMPORT_NUMBER_MAX, U64_MAX))
        raise Malformed(f"{self._name!r} must be an id such as 1700000000000-0")


class HeadersField:
    """An object, or a list of pairs if a name occurs twice. Fields of Redis clients that are not
    all UTF-8 are a list of pairs in base64."""

    names = ("headers", "headers_base64")

    def write(self, document: Document, value: Value) -> None:
        if not value:
            return
        headers = cast("tuple[tuple[bytes, bytes], ...]", value)
        try:
            pairs = [(name.decode(), text.decode()) for name, text in headers]
        except UnicodeDecodeError:
            encoded = [[base64.b64encode(text).decode() for text in pair] for pair in headers]
            document["headers_base64"] = encoded
            return
        by_name = dict(pairs)
        document["headers"] = by_name if len(by_name) == len(pairs) else pairs

    def read(self, document: Document) -> tuple[tuple[bytes, bytes], ...]:
        is_encoded = "headers_base64" in document
        if is_encoded and "headers" in document:
            raise Malformed("both 'headers' and 'headers_base64' are set: use only one")
        given = document.get("headers_base64" if is_encoded else "headers", {})
        pairs: list[object] = []
        if isinstance(given, dict):
            pairs = [list(each) for each in cast(Document, given).items()]
        elif isinstance(given, list):
            pairs = cast("list[object]", given)
        else:
            raise Malformed("'headers' must be an object")
        headers = tuple(map(_header, pairs))
        return tuple(map(_from_base64, headers)) if is_encoded else headers


def _from_base64(header: tuple[bytes, bytes]) -> tuple[bytes, bytes]:
    try:
        name, text = (base64.b64decode(each, validate=True) for each in header)
    except binascii.Error as error:
        raise Malformed(f"'headers_base64' is not valid base64: {error}") from error
    return name, text


def _header(pair: object) -> tuple[bytes, bytes]:
    if isinstance(pair, list | tuple) and len(cast("Sequence[object]", pair)) == 2:
        name, text = cast("Sequence[object]", pair)
        if isinstance(name, str) and isinstance(text, str):
            try:
                return name.encode(), text.encode()
            except UnicodeEncodeError as error:
                raise Malformed(f"a header is not valid text: {error.reason}") from error
    raise Malformed("a header's name and value must be strings")
