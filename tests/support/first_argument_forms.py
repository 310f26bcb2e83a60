"""The forms of arguments as 0.17.0 wrote them, without a cache. Runs have stored their digests, so
this file never changes."""

import dataclasses
from collections.abc import Mapping
from datetime import date, time, timedelta
from enum import Enum
from itertools import takewhile
from typing import Any
from zlib import crc32

VALUES_MAX = 1000
TEXT_MAX = 64 << 10
_TEXT_PER_VALUE = 256
_DEPTH_MAX = 20
_SECRET_MIN = 8


def first_form_of(value: object, secrets: Mapping[str, str]) -> str:
    try:
        return _ArgumentSerializer(VALUES_MAX, secrets).form(value, 0)
    except Exception:
        return "?"


class _ArgumentSerializer:
    """Writes an argument as text. Values that are stored alike get the same one: a list and a
    tuple, a record and a dict, an enum and its value."""

    __slots__ = ("_left", "_secrets")

    def __init__(self, left: int, secrets: Mapping[str, str]) -> None:
        self._left = left
        self._secrets = secrets

    def form(self, value: Any, depth: int) -> str:
        self._left -= 1
        if isinstance(value, Enum):
            value = value.value
        if isinstance(value, str):
            return self._text(self._without_secrets(value) if self._secrets else value)
        if value is None or isinstance(value, bool):
            return str(value)
        if isinstance(value, int):
            return hex(value)
        if isinstance(value, float):
            return hex(int(value)) if value.is_integer() else value.hex()
        if isinstance(value, bytes | bytearray):
            return self._text(value)
        if depth > _DEPTH_MAX:
            return "..."
        return self._compound(value, depth + 1)

    def _compound(self, value: Any, depth: int) -> str:
        if isinstance(value, dict):
            return self._pairs(value, depth)
        if isinstance(value, list | tuple):
            items = takewhile(lambda _: self._left > 0, value)
            return f"[{len(value)} {','.join([self.form(each, depth) for each in items])}]"
        if isinstance(value, set | frozenset):
            return self._pairs(value, depth)
        if isinstance(value, date | time):
            return self._text(value.isoformat())
        if isinstance(value, timedelta):
            return self.form(value.total_seconds(), depth)
        kind: type = type(value)
        if kind.__module__ in ("uuid", "decimal"):
            return self._text(str(value))
        return self._pairs(_fields_of(value), depth)

    def _pairs(self, value: Any, depth: int) -> str:
        """Each key has its own share of the limit, so that their order does not matter."""
        if not value or len(value) > self._left:
            return f"{{{len(value)}}}"
        share, keys = self._left // len(value), []
        for key in value:
            walk = _ArgumentSerializer(share, self._secrets)
            keys.append((walk.form(key, depth), key))
            self._left -= share - walk._left
        keys.sort(key=lambda each: each[0])
        if not isinstance(value, dict):
            return f"{{{','.join([form for form, _ in keys])}}}"
        if len({form for form, _ in keys}) < len(keys):
            return f"{{{len(value)}}}"
        return f"{{{','.join([f'{form}:{self.form(value[key], depth)}' for form, key in keys])}}}"

    def _text(self, text: str | bytes | bytearray) -> str:
        size = len(text)
        if size < _TEXT_PER_VALUE and isinstance(text, str):
            return f"{size}'" + text
        half = min(TEXT_MAX, max(self._left, 1) * _TEXT_PER_VALUE) // 2
        self._left -= min(size, TEXT_MAX) // _TEXT_PER_VALUE
        digest = 0
        for part in (text,) if size <= 2 * half else (text[:half], text[-half:]):
            data = part.encode(errors="surrogatepass") if isinstance(part, str) else part
            digest = crc32(data, digest)
        return f"{size}#{digest}"

    def _without_secrets(self, text: str) -> str:
        """A secret may be rotated while a run waits, and no digest shall help to guess it."""
        for name, secret in self._secrets.items():
            if text == secret or len(secret) >= _SECRET_MIN:
                text = text.replace(secret, f"<{name}>")
        return text


def _fields_of(record: Any) -> dict[str, object]:
    """Without those at their default, so that a class can get another field, and without those
    that a factory or `__post_init__` may make anew in each replay, such as an id or a time."""
    kind = type(record)
    if dataclasses.is_dataclass(kind):
        fields = dataclasses.fields(kind)
        declared: dict[str, Any] = {it.name: it for it in fields if it.compare and it.init}
    elif hasattr(kind, "model_validate_json"):
        declared = kind.model_fields
    else:
        raise TypeError
    found = {}
    for name, field in declared.items():
        value, factory = getattr(record, name), field.default_factory
        if factory in (None, dataclasses.MISSING):
            if value != field.default:
                found[name] = value
        elif factory in (list, dict, set) and value:
            found[name] = value
    return found
