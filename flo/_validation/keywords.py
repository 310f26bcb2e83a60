"""Merges the keyword arguments of a call into its options object."""

import dataclasses
from collections.abc import Mapping
from copy import copy
from functools import cache
from typing import Any, TypeVar

from flo._validation.checks import number_of, options_of
from flo.argument_types import Duration
from flo.exceptions import ValidationError

_O = TypeVar("_O")

_RENAMED = {"retry_ms": "backoff", "retry_max_ms": "max_backoff", "max_age_seconds": "max_age"}


def merged(options: object, kind: type[_O], keywords: Mapping[str, Any]) -> _O:
    """Like `options_of`, with the keywords in a copy. Raises TypeError for an unknown one."""
    found = options_of(options, kind)
    if not keywords:
        return found
    cls: type = kind
    fields = fields_by_keyword(cls)
    found = found if options is None else copy(found)
    for name, value in keywords.items():
        if name not in fields:
            raise TypeError(f"unexpected keyword argument {name!r}: use {', '.join(fields)}")
        field = fields[name]
        if value is None:
            continue
        if getattr(found, field.name) != field.default:
            raise given_twice(name, f"{kind.__name__}.{field.name}")
        is_duration = name != field.name
        setattr(found, field.name, _duration(name, value, field.name) if is_duration else value)
    return options_of(found, kind)


def given_twice(keyword: str, other: str) -> ValidationError:
    return ValidationError(f"{keyword} is given twice, also as {other}: remove one of them")


@cache
def fields_by_keyword(kind: type) -> dict[str, dataclasses.Field[object]]:
    """A keyword is the name of its field, without the unit of a duration."""
    return {
        _RENAMED.get(each.name) or each.name.removesuffix("_ms"): each
        for each in dataclasses.fields(kind)
        if each.name != "routing_key"
    }


def _duration(name: str, value: Duration, field: str) -> float:
    if isinstance(value, bool) or (seconds := number_of(name, value, "s")) < 0:
        raise ValidationError(f'{name} of {value!r}: expected a duration, such as 30 or "5m"')
    return seconds * 1000 if field.endswith("_ms") else seconds
