"""Checks input and meta with a type, a pydantic model or any validator."""

import inspect
import json
from collections.abc import Callable
from dataclasses import fields, is_dataclass
from functools import partial
from typing import Any, NamedTuple, get_origin

from flo._codec.converters import ANY, ConverterCache, MismatchError, shape_of
from flo.jobs._calling import resolved
from flo.jobs._errors import FlowliDefinitionError, FlowliValidationError, Issue


class Schema(NamedTuple):
    """`validate` takes what a caller gives, and `load` what is stored. Both return what the
    handler gets, which `dump` turns into JSON data."""

    validate: Callable[[Any], Any]
    load: Callable[[Any], Any]
    dump: Callable[[Any], Any]


def schema_of(given: Any) -> Schema:
    if hasattr(given, "model_validate_json"):
        from pydantic import TypeAdapter

        given = TypeAdapter(given)
    if hasattr(given, "validate_python"):
        return Schema(
            given.validate_python,
            # From text, since a strict model accepts a date as a string only there.
            lambda data: given.validate_json(json.dumps(data)),
            _unmasked(partial(given.dump_python, mode="json", by_alias=True, round_trip=True)),
        )
    if isinstance(given, type):
        method = inspect.getattr_static(given, "validate", None)
        is_validator = isinstance(method, classmethod | staticmethod)
    else:
        is_validator = hasattr(given, "validate") and get_origin(given) is None
    if is_validator and hasattr(given, "load") and hasattr(given, "dump"):
        # marshmallow, whose `validate` returns the complaints instead of the value.
        return Schema(given.load, given.load, given.dump)
    if is_validator:
        return _of_function(given.validate)
    is_annotation = isinstance(given, type) or get_origin(given) or hasattr(given, "__supertype__")
    return _of_function(given) if callable(given) and not is_annotation else _of_annotation(given)


def _of_function(function: Callable[[Any], Any]) -> Schema:
    async def validate(value: object) -> object:
        output = await resolved(function(value))
        return value if output is None else output

    return Schema(validate, validate, _unmasked(ANY.dump))


def _of_annotation(annotation: object) -> Schema:
    try:
        # A schema checks input from outside, which must not decide what a constructor sets.
        shape = shape_of(annotation, ConverterCache(restores=False))
    except (TypeError, NameError) as error:
        raise FlowliDefinitionError(
            f"{annotation!r:.80} is not a schema: {error}. Pass a dataclass, TypedDict, pydantic "
            "model, a function, or an object with `validate`"
        ) from None

    dump = _unmasked(shape.dump)

    def validate(value: object) -> object:
        try:
            data = dump(value)
        except MismatchError:  # It may be the JSON form, such as a dict for a dataclass.
            data = ANY.dump(value)
        return shape.load(data)

    return Schema(validate, shape.load, dump)


def _unmasked(dump: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """pydantic writes asterisks for a secret, which the handler would take for its value."""

    def checking(value: object) -> object:
        data = dump(value)
        if "*" * 10 in repr(data) and _has_secret(value):
            raise ValueError(
                "a secret field is masked when serialized, and would reach the handler as "
                "asterisks: keep it in the context, or add a field serializer that reveals it"
            )
        return data

    return checking


def _has_secret(value: object) -> bool:
    if is_dataclass(value):
        value = [getattr(value, each.name) for each in fields(value)]
    elif hasattr(value, "model_dump"):
        value = vars(value)
    if isinstance(value, dict | list | tuple | set | frozenset):
        return any(map(_has_secret, value.values() if isinstance(value, dict) else value))
    return hasattr(value, "get_secret_value")


async def checked(convert: Callable[[Any], Any], value: object, what: str) -> Any:
    """Calls a function of a schema. Raises FlowliValidationError."""
    try:
        output = convert(value)
        return await output if inspect.iscoroutine(output) else output
    except Exception as error:  # Each validator has errors of its own.
        raise FlowliValidationError(what, _issues(error)) from error


def _issues(error: Exception) -> list[Issue]:
    if isinstance(error, FlowliValidationError):
        return list(error.issues)
    if isinstance(error, MismatchError):
        return [Issue(str(error), error.path.removeprefix("."))]
    if isinstance(error, RecursionError):
        return [Issue("nested too deeply, or contains itself")]
    if type(error).__module__.startswith("pydantic") and hasattr(error, "errors"):
        return [Issue(each["msg"], _path(each["loc"])) for each in error.errors()]
    return [Issue(str(error) or type(error).__name__)]


def _path(parts: tuple[str | int, ...]) -> str:
    path = "".join(f"[{part}]" if isinstance(part, int) else f".{part}" for part in parts)
    return path.removeprefix(".")
