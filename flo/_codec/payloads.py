"""Converts the values of keys, messages and records, which have no annotation when they are stored.

The rule: `decode(encode(value), its type)` equals the value, or `encode` refuses it.
"""

import dataclasses
import json
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from functools import lru_cache
from typing import Any

from flo._codec.converters import ConverterCache, MismatchError, TypeConverter, converter_of
from flo._codec.equality import SIMPLE, change_of, is_scalar
from flo._codec.restoring import MARK_PREFIX, put_fields, remove_marks
from flo._codec.type_graph import hints_of

_write = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode
_TIMES: tuple[type, ...] = (datetime, date, time, timedelta)
"""Libraries have subclasses of these."""
_CANNOT_LOAD = (MismatchError, TypeError, NameError)


def encode(value: object) -> bytes:
    """Raises ValueError, RecursionError, and the errors of a class's own serializers."""
    if isinstance(value, dict | list):
        with suppress(TypeError):
            return _write(value).encode()
    try:
        return _write(_dump(value)).encode()
    except MismatchError as error:
        raise ValueError(_describe(error)) from None


def parse(data: bytes) -> Any:
    """Plain JSON data. Raises ValueError."""
    plain = _parse(data)
    if MARK_PREFIX in data:
        remove_marks(plain)
    return plain


def decode(data: bytes, kind: object) -> Any:
    """Raises ValueError, or TypeError for a type that JSON cannot hold."""
    if kind in (str, bytes, bytes | None):
        return data.decode() if kind is str else data
    load = _converter(kind).load
    try:
        return _load(data, kind)
    except (ValueError, MismatchError) as error:
        # Text is stored without quotes, also that of a StrEnum.
        with suppress(ValueError, MismatchError):
            return load(data.decode())
        if isinstance(error, ValueError):
            raise
        raise ValueError(f"the value does not fit its type: {_describe(error)}") from error


def construct(data: bytes, cls: Callable[..., Any]) -> Any:
    """Like `decode`, but also takes a factory, and a payload that only the constructor accepts."""
    is_dataclass = isinstance(cls, type) and dataclasses.is_dataclass(cls)
    if MARK_PREFIX in data or not (is_dataclass or hasattr(cls, "model_validate_json")):
        with suppress(ValueError, *_CANNOT_LOAD):
            made = _load(data, cls)
            if not hasattr(cls, "__required_keys__"):
                return made
            return parse(data) | _converted_fields(cls, parse(data))  # With undeclared keys.
    try:
        plain = parse(data)
        made = cls(**plain) if isinstance(plain, dict) else cls(plain)
    except Exception:
        with suppress(ValueError, *_CANNOT_LOAD):
            return decode(data, cls)
        raise
    if is_dataclass and isinstance(plain, dict):
        # Only the fields that the constructor has left as they were.
        kept = {name: each for name, each in plain.items() if getattr(made, name, None) is each}
        if converted := _converted_fields(cls, kept):
            fresh = parse(data)
            fresh |= _converted_fields(cls, {name: fresh[name] for name in converted})
            with suppress(Exception):  # It may derive attributes from them, or need their text.
                return cls(**fresh)
            put_fields(made, converted)
    return made


def _converted_fields(kind: Any, given: dict[str, object]) -> dict[str, object]:
    """Those that fit their annotations, and are more than plain JSON."""
    found = {}
    for name, hint in _hints(kind).items():
        with suppress(KeyError, *_CANNOT_LOAD):
            if _has_objects(value := _converter(hint).load(given[name])):
                found[name] = value
    return found


def _has_objects(value: object) -> bool:
    if isinstance(value, dict):
        return any(map(_has_objects, [*value, *value.values()])) or int in map(type, value)
    if isinstance(value, list):
        return any(map(_has_objects, value))
    return type(value) not in SIMPLE or type(value) is bytes


@lru_cache(maxsize=1024)
def _hints(kind: type) -> dict[str, object]:
    try:
        return hints_of(kind)
    except (NameError, TypeError):
        return {}


@lru_cache(maxsize=1024)
def _converter(annotation: Any) -> TypeConverter:
    cache = ConverterCache()
    cache.reads_arrays = True
    return converter_of(annotation, cache)


def _parse(data: bytes) -> Any:
    if not data:
        raise json.JSONDecodeError("the payload is empty", "", 0)
    return json.loads(data)


def _load(data: bytes, kind: object) -> Any:
    value = _converter(kind).load(plain := _parse(data))
    if MARK_PREFIX in data:
        remove_marks(plain)  # What has no annotation is a part of it.
    return value


def _dump(value: object) -> object:
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, Mapping):
        found = {_dump_key(key): _dump_part(key, each) for key, each in value.items()}
        if len(found) < len(value):
            raise MismatchError("two keys of a dict have the same text")
        return found
    if isinstance(value, list | tuple | set | frozenset) and not hasattr(value, "_fields"):
        items = [_dump_part(index, each) for index, each in enumerate(value)]
        return sorted(items, key=repr) if isinstance(value, set | frozenset) else items
    return _dump_object(value)


def _dump_key(key: object) -> str:
    data = _dump(key)
    if isinstance(data, dict | list):
        raise MismatchError(f"a {type(key).__name__} cannot be a key")
    return data if isinstance(data, str) else _write(data)


def _dump_part(name: object, value: object) -> object:
    try:
        return _dump(value)
    except MismatchError as error:
        raise error.below(name) from None


def _dump_object(value: object) -> object:
    kind = next((each for each in _TIMES if isinstance(value, each)), type(value))
    try:
        dump, load = _converter(kind)
    except (TypeError, NameError) as error:
        raise MismatchError(str(error)) from None
    data = dump(value)
    if not is_scalar(value) and (change := change_of(value, load(data), widens=True)):
        mismatch = MismatchError(str(change))
        for part in reversed(change.path):
            mismatch.below(part)
        raise mismatch
    return data


def _describe(error: MismatchError) -> str:
    return f"at ${error.path}: {error}" if error.path else str(error)
