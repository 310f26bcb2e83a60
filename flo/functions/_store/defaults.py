"""Finds the fields that a `default_factory` has filled when a value was read, and fills them again.

A *fill* is a place that the value's JSON lacks, with the JSON of what the factory has made. It is
put into the JSON, and not into the value, so that what constructors derive from it repeats too.
"""

import dataclasses
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, time
from functools import lru_cache
from typing import Any, NamedTuple, TypeAlias, TypeVar, cast
from uuid import UUID

from flo._codec import restoring
from flo._codec.converters import ConverterCache, TypeConverter, converter_of
from flo._codec.equality import SIMPLE, change_of, is_scalar
from flo._codec.type_graph import hints_of, reachable
from flo.exceptions import ValidationError
from flo.functions._store.values import Codec

Path: TypeAlias = tuple[str | int, ...]
Fills: TypeAlias = dict[Path, object]
_T = TypeVar("_T")

_CONSTANT = (None, dataclasses.MISSING, list, dict, set, frozenset, tuple)
"""Factories whose values never differ."""
_ABSENT = object()


class _Field(NamedTuple):
    name: str
    places: Sequence[Path]
    """Where JSON may have it."""
    varies: bool
    factory: Callable[[], object] | None = None
    """Set if the constructor may have changed what this has made."""


class _Slot(NamedTuple):
    """A varying field of a record in a value."""

    record: Any
    field: _Field
    is_given: bool


def may_vary(codec: Codec[Any]) -> bool:
    """Whether two reads of one JSON may give different values."""
    if codec.may_vary is None:
        kinds = (each for each in reachable(codec.annotation) if isinstance(each, type))
        codec.may_vary = any(field.varies for kind in kinds for field in _fields_of(kind))
    return codec.may_vary


def decode(codec: Codec[_T], data: bytes, what: str, known: Fills) -> tuple[_T, Fills]:
    """Reads a value with the fills of earlier reads. Also returns the new ones that it has. Raises
    ValidationError."""
    value, slots = _read(codec, data, what, known)
    groups: dict[tuple[type, str], dict[Path, tuple[object, object]]] = {}
    for path, slot in slots.items():
        if not slot.is_given:
            with suppress(Exception):  # Such as a lock, which stays the factory's.
                made = _made_for(slot)
                groups.setdefault((type(slot.record), slot.field.name), {})[path] = made
    new: Fills = {}
    for group in groups.values():
        tried = new | {path: plain for path, (_, plain) in group.items()}
        with suppress(ValidationError):
            filled, slots = _read(codec, data, what, known | tried)
            if all(_is_kept(made, slots.get(path)) for path, (made, _) in group.items()):
                value, new = filled, tried
    return value, new


def json_of_default(codec: Codec[Any], default: object) -> bytes | None:
    """Of a parameter's default, if a factory has made a part of it: each process has another."""
    with suppress(ValidationError):
        data = codec.encode(default, "a parameter's default")
        codec.verify(default, data, "it")
        if any(_slots(default, json.loads(data), ())):
            return data
    return None


def _read(codec: Codec[_T], data: bytes, what: str, fills: Fills) -> tuple[_T, dict[Path, _Slot]]:
    placed: list[Path] = []
    if fills:
        with suppress(ValueError, RecursionError):  # The codec says what is wrong.
            plain = json.loads(data)
            placed = [path for path, fill in fills.items() if _put(plain, path, fill)]
            data = json.dumps(plain).encode()
    value, slots = codec.decode(data, what), {}
    with suppress(RecursionError):
        slots = dict(_slots(value, json.loads(data or b"null"), ()))
    for path in slots.keys() & placed:
        record, field, _ = slots[path]
        getattr(record, "__pydantic_fields_set__", set()).discard(field.name)
        with suppress(Exception):  # A serializer's.
            _undo_validators(slots[path], fills[path])
    return value, slots


def _undo_validators(slot: _Slot, fill: object) -> None:
    """Pydantic does not validate a default, but a fill has passed the validators of its field."""
    record, name = slot.record, slot.field.name
    kind, value = type(record), getattr(record, name)
    declared = getattr(kind, "__pydantic_fields__", None) or getattr(kind, "model_fields", {})
    if name in declared and type(value) is type(fill) and value != fill:
        config = getattr(kind, "model_config", None) or getattr(kind, "__pydantic_config__", {})
        is_validated = declared[name].validate_default or config.get("validate_default")
        # If a serializer makes the JSON, the validators only reverse it.
        if not is_validated and _made_for(slot)[1] == value:
            object.__setattr__(record, name, fill)


def _put(data: Any, path: Path, fill: object) -> bool:
    """False if the place is gone or taken, as it may be after a patch."""
    owner = _at(data, path[:-1])
    if not isinstance(owner, dict) or path[-1] in owner:
        return False
    owner[path[-1]] = fill
    return True


def _at(data: Any, path: Path) -> Any:
    try:
        for part in path:
            data = data[part]
    except (LookupError, TypeError):
        return _ABSENT
    return data


def _made_for(slot: _Slot) -> tuple[object, object]:
    """The field's value, and its JSON."""
    record, (name, _, _, factory), _ = slot
    value = getattr(record, name) if factory is None else factory()
    kind: type = type(record)
    if dataclasses.is_dataclass(kind):
        plain = _converter_of_field(kind, name).dump(value)
    else:
        dumped = record.model_dump(mode="json", include={name}, by_alias=True, round_trip=True)
        is_excluded = not dumped
        if is_excluded and not isinstance(value, UUID | date | time):
            raise ValueError(f"{name} is excluded from JSON, and may be a secret")
        plain = _converter_of_field(kind, name).dump(value) if is_excluded else dumped.popitem()[1]
    return value, json.loads(json.dumps(plain, allow_nan=False))


def _is_kept(made: object, slot: _Slot | None) -> bool:
    """Whether JSON could hold it. A validator may change a scalar, and does so in each read."""
    if slot is None:
        return False
    back = getattr(slot.record, slot.field.name, _ABSENT)
    return (is_scalar(made) and type(back) is type(made)) or not change_of(made, back, widens=True)


@lru_cache(maxsize=1024)
def _converter_of_field(kind: type[Any], name: str) -> TypeConverter:
    is_model = hasattr(kind, "model_fields")
    hint = kind.model_fields[name].annotation if is_model else hints_of(kind)[name]
    return converter_of(hint, ConverterCache())


def _slots(value: Any, data: Any, path: Path) -> Iterator[tuple[Path, _Slot]]:
    """Goes through a value and its JSON side by side."""
    kind: type = type(value)
    if kind in SIMPLE or not isinstance(data, dict | list):
        return
    if getattr(kind, "__pydantic_root_model__", False):
        yield from _slots(value.root, data, path)
    elif isinstance(data, dict) and (fields := _fields_of(kind)):
        for field in fields:
            place = next((it for it in field.places if _at(data, it) is not _ABSENT), None)
            if field.varies:
                yield (*path, *(place or field.places[0])), _Slot(value, field, place is not None)
            if place is not None:
                part = getattr(value, field.name, None)
                yield from _slots(part, _at(data, place), (*path, *place))
    else:
        for key, part in _items(value, data):
            yield from _slots(part, data[key], (*path, key))


def _items(value: object, data: dict[str, object] | list[object]) -> list[tuple[Any, object]]:
    """The parts of a collection, each with its key in the JSON."""
    if isinstance(data, list):
        parts = value if isinstance(value, Sequence | set | frozenset) else ()
        return list(zip(range(len(data)), parts, strict=False))
    if not isinstance(value, Mapping):
        return []
    if value.keys() <= data.keys():
        return list(value.items())
    keys = [each for each in data if each not in restoring.MARKS]
    return list(zip(keys, value.values(), strict=False))


@lru_cache(maxsize=1024)
def _fields_of(kind: type[Any]) -> list[_Field]:
    """Empty if it is no record."""
    if declared := getattr(kind, "__pydantic_fields__", None) or getattr(kind, "model_fields", {}):
        return [
            _Field(name, _places_of(kind, name, each), each.default_factory not in _CONSTANT)
            for name, each in declared.items()
        ]
    if not dataclasses.is_dataclass(kind):
        names = kind._fields if hasattr(kind, "_field_defaults") else ()
        return [_Field(name, [(name,)], False) for name in names]
    fields, may_change = dataclasses.fields(kind), restoring.has_own_constructor(kind)
    varying = {it.name: it.default_factory for it in fields if it.default_factory not in _CONSTANT}
    # Such a field is restored after the constructor, which may have derived others from it.
    has_later = any(not each.init and each.name in varying for each in fields)
    return [
        _Field(
            each.name,
            [(each.name,)],
            each.name in varying or (has_later and not each.init),
            cast(Any, varying.get(each.name)) if may_change and each.init else None,
        )
        for each in fields
    ]


def _places_of(kind: type[Any], name: str, field: Any) -> list[Path]:
    alias = field.validation_alias or field.alias or name
    choices = getattr(alias, "choices", [alias])
    places: list[Path] = [tuple(getattr(each, "path", [each])) for each in choices]
    # Flo reads a pydantic dataclass by its names.
    return [(name,), *places] if dataclasses.is_dataclass(kind) else [*places, (name,)]
