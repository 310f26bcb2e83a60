"""Finds all that an annotation refers to, also through the fields of its classes."""

import dataclasses
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Literal, get_args, get_origin, get_type_hints


def hints_of(kind: type[Any]) -> dict[str, Any]:
    """Raises NameError and TypeError."""
    return get_type_hints(kind, localns={kind.__name__: kind}, include_extras=True)


def reachable(annotation: object) -> Iterator[Any]:
    """Classes, aliases and the metadata of `Annotated`. Unresolved names are left out."""
    left: list[Any] = [annotation]
    seen: set[int] = set()
    for each in left:
        if id(each) not in seen:
            seen.add(id(each))
            yield each
            with suppress(NameError, TypeError):
                left += _referred_to(each)


def _referred_to(kind: Any) -> list[object]:
    if (origin := get_origin(kind)) is not None:
        return [] if origin is Literal else [origin, *get_args(kind)]
    if not isinstance(kind, type):  # A NewType, or the alias of a `type` statement.
        return [getattr(kind, "__supertype__", None), getattr(kind, "__value__", None)]
    if hasattr(kind, "model_validate_json"):
        return [field.annotation for field in getattr(kind, "model_fields", {}).values()]
    is_record = dataclasses.is_dataclass(kind) or issubclass(kind, dict | tuple)
    return list(hints_of(kind).values()) if is_record else []


def is_made_for_pydantic(annotation: object) -> bool:
    """Whether it has pydantic's metadata or dataclasses, which only pydantic can interpret."""
    return any(
        hasattr(each, "__pydantic_fields__") and dataclasses.is_dataclass(each)
        if isinstance(each, type)
        else type(each).__module__.startswith("pydantic.")
        for each in reachable(annotation)
    )
