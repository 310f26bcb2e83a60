"""Compares a value with what its stored form gives back: `==` alone overlooks types."""

import dataclasses
import reprlib
from collections.abc import Iterable, Mapping
from datetime import date, datetime, time, timedelta
from functools import lru_cache
from types import NoneType
from typing import Any, NamedTuple

SIMPLE = frozenset((str, int, bool, float, bytes, NoneType))
AS_TEXT = {("uuid", "UUID"), ("decimal", "Decimal")}
"""By name, so that their modules need not be imported."""
_ABSENT = object()
_SCALARS = frozenset((str, int, float, bytes, date, datetime, time, timedelta))


class ValueDifference(NamedTuple):
    path: tuple[object, ...]
    before: object
    after: object

    def __str__(self) -> str:
        return f"{_shown(self.before)} would come back as {_shown(self.after)}"


def _shown(value: object) -> str:
    return "nothing" if value is _ABSENT else f"{type(value).__name__} {reprlib.repr(value)}"


def is_scalar(value: object) -> bool:
    """Not for the instance of a subclass."""
    kind = type(value)
    return kind in _SCALARS or (kind.__module__, kind.__name__) in AS_TEXT


def change_of(
    before: Any, after: Any, *, widens: bool = False, zones: bool = False
) -> ValueDifference | None:
    """The first place where the two differ in type or value. An int may become an equal float, as
    it may for a type checker. With `widens`, a scalar's subclass may become that scalar, and a
    dataclass its own subclass, as validators make it. With `zones`, a time zone may not become
    its offset, unless that never changes."""
    kind: type = type(before)
    if kind is not type(after) and not (widens and _field_names(kind) and isinstance(after, kind)):
        if widens and kind is not bool and is_scalar(after):
            bases = (int, float) if type(after) is float else type(after)
            is_same = isinstance(before, bases) and after == before
        else:
            is_same = kind is int and type(after) is float and before == after
    elif kind in SIMPLE:
        is_same = before == after
    elif (pairs := _pairs(before, after)) is not None:
        for name, one, other in pairs:
            if type(one) is type(other) and type(one) in SIMPLE and one == other:
                continue
            if change := change_of(one, other, widens=widens, zones=zones):
                return change._replace(path=(name, *change.path))
        return None
    elif type(before) is datetime and type(after) is datetime and before.tzinfo and after.tzinfo:
        # `==` is false for all times in the hour that a change of the clocks repeats.
        is_same = not before - after
        if zones and before.tzinfo.utcoffset(None) is None:
            is_same &= before.tzinfo == after.tzinfo
    else:
        is_same = before == after
    return None if is_same else ValueDifference((), before, after)


def _pairs(before: Any, after: Any) -> Iterable[tuple[object, object, object]] | None:
    """The parts of two values of one type, side by side. None leaves it to `==`."""
    if isinstance(before, list | tuple):
        is_alike = len(before) == len(after)
        return zip(range(len(before)), before, after, strict=True) if is_alike else None
    if isinstance(before, set | frozenset):
        return _members(before, after) if before == after else None
    if isinstance(before, dict):
        return [*_members(before, after), *_by_name(before, after)]
    kind: type = type(before)
    if (names := _field_names(kind)) is not None:
        return [(n, getattr(before, n, _ABSENT), getattr(after, n, _ABSENT)) for n in names]
    if hasattr(before, "model_validate_json"):
        return _by_name(_attributes_of(before), _attributes_of(after))
    return None


def _members(before: Iterable[object], after: Iterable[object]) -> list[tuple[Any, Any, Any]]:
    twins = {each: each for each in after}
    return [(each, each, twins.get(each, _ABSENT)) for each in before]


def _by_name(before: Mapping[Any, Any], after: Mapping[Any, Any]) -> list[tuple[Any, Any, Any]]:
    names = {**before, **after}
    return [(name, before.get(name, _ABSENT), after.get(name, _ABSENT)) for name in names]


@lru_cache(maxsize=1024)
def _field_names(kind: type) -> list[str] | None:
    """Those that make up the value of a dataclass."""
    if not dataclasses.is_dataclass(kind):
        return None
    return [each.name for each in dataclasses.fields(kind) if each.init or each.compare]


def _attributes_of(record: Any) -> dict[str, object]:
    """What makes up the value of a pydantic model."""
    fields = {name: getattr(record, name, _ABSENT) for name in type(record).model_fields}
    return fields | (record.__pydantic_extra__ or {}) | (record.__pydantic_private__ or {})
