"""Checks the types of options against the annotations of their class.

So a new option needs no check of its own. What an annotation allows is read generously: whatever
works must continue working, such as a number of another library, or None for a switch that is off.
"""

from collections.abc import Hashable
from datetime import timedelta
from enum import Enum
from functools import cache
from types import NoneType, UnionType
from typing import NamedTuple, TypeAlias, Union, cast, get_args, get_origin, get_type_hints

from flo.exceptions import ValidationError

_IGNORED = {"routing_key"}
_LENIENT: dict[type, str] = {int: "__index__", bool: "__bool__"}
"""The method that makes a value of another type as good."""
_BYTES = (bytes, bytearray, memoryview)
_SHOWN = {
    "int": "an int",
    "bool": "True or False",
    "str": "a str",
    "bytes": "bytes",
    "StreamID": "a StreamID, such as record.id or StreamID.parse('1700000000000-0')",
}

_Kinds: TypeAlias = tuple[type, ...]


class _OptionField(NamedTuple):
    name: str
    exact: frozenset[type]
    """Types whose values need no closer look."""
    kinds: _Kinds


def check_types(options: object) -> None:
    """Raises ValidationError for the first option of a wrong type. Durations and payloads are left
    to their conversion."""
    for name, exact, kinds in _fields_of(cast(Hashable, type(options))):
        value = getattr(options, name)
        if type(value) not in exact and not any(_takes(kind, value) for kind in kinds):
            wanted = " or ".join(_SHOWN.get(kind.__name__, f"a {kind.__name__}") for kind in kinds)
            raise ValidationError(f"{name} of {value!r}: expected {wanted}")


@cache
def _fields_of(cls: Hashable) -> tuple[_OptionField, ...]:
    fields: list[_OptionField] = []
    for name, annotation in get_type_hints(cls).items():
        is_union = get_origin(annotation) in (Union, UnionType)
        members = get_args(annotation) if is_union else (annotation,)
        types = {get_origin(each) or each for each in members}
        is_plain = all(isinstance(each, type) for each in types)
        if name not in _IGNORED and is_plain and not types & {timedelta, memoryview}:
            kinds = tuple(sorted(types - {NoneType}, key=lambda kind: kind.__name__))
            fields.append(_OptionField(name, frozenset(types), kinds))
    return tuple(fields)


def _takes(kind: type, value: object) -> bool:
    if kind in _LENIENT:
        return hasattr(value, _LENIENT[kind])
    if issubclass(kind, Enum):
        return not value or value in tuple(kind)
    if kind is bytes:
        return not value or isinstance(value, _BYTES)
    return isinstance(value, kind) or (kind is dict and (not value or hasattr(value, "items")))
