"""What the JSON of a record says beside its fields, so that the record comes back as it was.

A mark is a further key, and is written only where the fields alone would give another value.
"""

import dataclasses
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from flo._codec.equality import SIMPLE, change_of

INITIALIZED = "@flo.initialized"
"""Of a dataclass: its constructor has changed these fields already, and would do so again."""
UNSET = "@flo.unset"
"""Of a pydantic model: the paths of the fields that nobody has set, also in inner models."""
CLASS = "@flo.class"
"""Of a pydantic model in a union: its name, since another member would read its fields too."""
MARKS = (INITIALIZED, UNSET, CLASS)
MARK_PREFIX = b'"@flo.'

Path = list[Any]


def remove_marks(data: object) -> None:
    """For a reader of plain JSON."""
    left = [data]
    while left:
        each = left.pop()
        if isinstance(each, dict):
            for mark in MARKS:
                each.pop(mark, None)
            left += each.values()
        elif isinstance(each, list):
            left += each


def has_own_constructor(kind: type[Any]) -> bool:
    """Whether it is a dataclass whose constructor does more than set the fields."""
    if not dataclasses.is_dataclass(kind):
        return False
    source = getattr(getattr(kind.__init__, "__code__", None), "co_filename", "")
    return hasattr(kind, "__post_init__") or source != "<string>"


def put_fields(record: object, fields: Mapping[str, object]) -> None:
    """Also into a frozen one. An equal field stays, as it may share its objects with another."""
    for name, value in fields.items():
        if not hasattr(record, name) or change_of(value, getattr(record, name)):
            with suppress(AttributeError):  # A property without a setter.
                object.__setattr__(record, name, value)


def refers_to(value: object, record: object) -> bool:
    """Whether a field leads back to its record, as the parent of a tree's node does."""
    left, seen = [value], set[int]()
    for each in left:
        if each is record:
            return True
        if type(each) not in SIMPLE and id(each) not in seen:
            seen.add(id(each))
            left += [part for _, part in _parts(each)]
    return False


def _parts(value: Any) -> list[tuple[Any, Any]]:
    if isinstance(value, list | tuple):
        return list(enumerate(value))
    if isinstance(value, dict):
        return list(enumerate(value.values()))
    if dataclasses.is_dataclass(value):
        return [(each.name, getattr(value, each.name, None)) for each in dataclasses.fields(value)]
    if _is_model(value):
        return [(name, getattr(value, name, None)) for name in type(value).model_fields]
    return []


def _is_model(value: object) -> bool:
    return hasattr(value, "__pydantic_fields_set__") and not isinstance(value, type)


def _models(value: object, path: Path) -> Iterator[tuple[Path, Any]]:
    if _is_model(value):
        yield path, value
    for name, part in _parts(value):
        if type(part) not in SIMPLE:
            yield from _models(part, [*path, name])


def _unset(model: object) -> Iterator[tuple[Path, Any]]:
    for path, each in _models(model, []):
        for name, field in type(each).model_fields.items():
            if name not in each.model_fields_set:
                yield [*path, name], field


def unset_paths(model: object) -> list[Path]:
    return [path for path, _ in _unset(model)]


def has_fixed_defaults(model: object) -> bool:
    """Whether the unset fields would get the same values at any other time."""
    return all(field.default_factory in (None, list, dict, set) for _, field in _unset(model))


def mark_unset(model: object, paths: object) -> None:
    """Ignores what does not fit: the model may have changed since, and anybody can write JSON."""
    wanted = set(map(str, paths)) if isinstance(paths, list) else set()
    for path, each in _models(model, []):
        for name, field in type(each).model_fields.items():
            if not field.is_required() and str([*path, name]) in wanted:
                each.model_fields_set.discard(name)
