"""Compiles an annotation to two functions: from a value to plain JSON data, and back."""

import dataclasses
import json
import math
import os
import reprlib
import typing
from base64 import b64decode, b64encode
from collections import abc
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from copy import deepcopy
from datetime import date, datetime, time, timedelta
from enum import Enum
from functools import lru_cache, partial
from importlib import import_module
from itertools import repeat
from types import GenericAlias, NoneType, UnionType
from typing import Any, NamedTuple, TypeAlias, get_args, get_origin

from flo._codec import restoring
from flo._codec.equality import AS_TEXT, change_of
from flo._codec.type_graph import hints_of, is_made_for_pydantic

Convert: TypeAlias = Callable[[Any], Any]

_LISTS: dict[object, type] = {
    **{kind: kind for kind in (list, tuple, set, frozenset)},
    **dict.fromkeys((abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable), list),
    abc.Set: frozenset,
}
_FILES = (typing.IO, os.PathLike)
"""Members of a union that are ignored. SDKs offer them beside a text, for uploads."""
_AS_BASE: dict[type, Convert] = {str: str.__str__, int: int.__int__, float: float.__float__}
"""These give the plain value of a subclass's instance, whatever that class overrides."""


class TypeConverter(NamedTuple):
    """Both functions raise `MismatchError`."""

    dump: Convert
    load: Convert


class MismatchError(Exception):
    """A value does not fit its annotation; `path` leads to it from the outermost value."""

    path = ""

    def below(self, part: object) -> "MismatchError":
        is_name = isinstance(part, str) and part.isidentifier()
        self.path = (f".{part}" if is_name else f"[{reprlib.repr(part)}]") + self.path
        return self


class ConverterCache(dict[object, TypeConverter]):
    """The records being compiled, which may contain themselves, and how all of them are read.

    restores: whether a record comes back as it was, and not just as its constructor makes it.
    is_own: only the app's code writes these values, so a constructor's checks may be passed over.
    reads_arrays: a named tuple may be an array, as `json` writes it.
    untyped: the converter for the places without a type.
    """

    reads_arrays = False

    def __init__(
        self, *, restores: bool = True, is_own: bool = False, untyped: TypeConverter | None = None
    ) -> None:
        self.restores = restores
        self.is_own = is_own
        self.untyped = untyped or ANY


@lru_cache(maxsize=1024)
def _shape_of_class(kind: type) -> TypeConverter:
    return converter_of(kind, ConverterCache())


def converter_of(annotation: object, begun: ConverterCache) -> TypeConverter:
    """Like `shape_of`, but pydantic converts an annotation that only pydantic understands."""
    try:
        return shape_of(annotation, begun)
    except TypeError:
        if not is_made_for_pydantic(annotation):
            raise
    return _adapted(annotation)


def shape_of(annotation: object, begun: ConverterCache) -> TypeConverter:
    """Raises TypeError for a type that JSON cannot hold, and NameError."""
    kind: Any = NoneType if annotation is None else get_origin(annotation) or annotation
    parts = get_args(annotation)
    if kind in (Any, object, typing.NoReturn, typing.Never) or isinstance(kind, typing.TypeVar):
        return begun.untyped
    if kind in (typing.Annotated, typing.Required, typing.NotRequired, typing.Final):
        return shape_of(parts[0], begun)
    if kind in (typing.Union, UnionType):
        members = [each for each in parts if each is not NoneType]
        members = [each for each in members if (get_origin(each) or each) not in _FILES] or members
        return _union(annotation, [shape_of(each, begun) for each in members])
    if kind is typing.Literal:
        return _choice([(each, _plain(each)) for each in parts])
    if kind in _LISTS:
        return _list(_LISTS[kind], parts, begun)
    if kind in (dict, abc.Mapping, abc.MutableMapping):
        return _dict(*(shape_of(each, begun) for each in parts or (Any, Any)))
    if isinstance(kind, type):
        return begun.get((kind, parts)) or _scalar(kind) or _record(kind, parts, begun)
    # A NewType, or the alias of a `type` statement.
    meant = getattr(kind, "__supertype__", None) or getattr(kind, "__value__", None)
    if meant is None:
        raise TypeError(f"JSON cannot hold {annotation!r}")
    if kind not in begun:
        begun[kind] = TypeConverter(lambda value: shape.dump(value), lambda data: shape.load(data))
        shape = shape_of(meant, begun)
    return begun[kind]


def _expected(what: str, value: object) -> MismatchError:
    got = "None" if value is None else f"{type(value).__name__} {reprlib.repr(value)}"
    return MismatchError(f"expected {what}, got {got}")


def _same(value: object) -> object:
    return value


def _plain(value: object) -> object:
    """Dumps a value without an annotation by its own type."""
    kind: type = type(value)
    if kind in (str, int, bool, NoneType):
        return value
    if isinstance(value, dict | list):
        kind = dict if isinstance(value, dict) else list
    if kind not in (bytes, set, frozenset, object):
        with suppress(TypeError, NameError):
            return _shape_of_class(kind).dump(value)
    for base in _AS_BASE:
        if isinstance(value, base):
            return _shape_of_class(base).dump(value)
    raise _expected("plain JSON, or a type declared in an annotation", value)


def _without_enums(value: object) -> object:
    if isinstance(value, Enum):
        raise MismatchError(
            f"{type(value).__name__} {reprlib.repr(value)} would come back as its value. Name its "
            "type in an annotation or in a field of a dataclass"
        )
    if isinstance(value, dict):
        return {_without_enums(key): _without_enums(each) for key, each in value.items()}
    return list(map(_without_enums, value)) if isinstance(value, list) else _plain(value)


ANY = TypeConverter(_plain, _same)
ANY_BUT_ENUMS = TypeConverter(_without_enums, _same)


def _checked(kinds: type | tuple[type, ...], name: str, convert: Convert = _same) -> Convert:
    def check(value: object) -> object:
        if not isinstance(value, kinds) or (type(value) is bool and kinds is not bool):
            raise _expected(name, value)
        try:
            return convert(value)
        except (ValueError, ArithmeticError):
            raise _expected(name, value) from None

    return check


def _exactly(kind: type, otherwise: Convert) -> Convert:
    return lambda value: value if type(value) is kind else otherwise(value)


def _finite(number: float) -> float:
    if not math.isfinite(number):
        raise ValueError
    return float(number)


def _scalar(kind: type[Any]) -> TypeConverter | None:
    name = "None" if kind is NoneType else kind.__name__
    if kind in (str, int, bool, NoneType):
        return TypeConverter(*[_exactly(kind, _checked(kind, name, _AS_BASE.get(kind, _same)))] * 2)
    if kind is float:
        return TypeConverter(*[_checked((int, float), "a finite float", _finite)] * 2)
    if kind is bytes:
        dump = _checked(bytes, name, lambda value: b64encode(value).decode())
        return TypeConverter(dump, _checked(str, "base64", partial(b64decode, validate=True)))
    if kind in (datetime, date, time):
        load = _checked(str, f"an ISO 8601 {name}", kind.fromisoformat)
        return TypeConverter(_checked(kind, name, kind.isoformat), load)
    if kind is timedelta:
        load = _checked((int, float), "seconds", lambda data: timedelta(seconds=data))
        return TypeConverter(_checked(kind, name, timedelta.total_seconds), load)
    if (kind.__module__, name) in AS_TEXT:
        return TypeConverter(_checked(kind, name, str), _checked(str, name, kind))
    if issubclass(kind, Enum):
        return _choice([(each, _plain(each.value)) for each in kind])
    return None


def _choice(pairs: list[tuple[object, object]]) -> TypeConverter:
    def choose(side: int, value: object) -> object:
        for pair in pairs:
            if type(pair[side]) is type(value) and pair[side] == value:
                return pair[1 - side]
        for base in (str, int):
            if isinstance(value, base) and type(value) not in (base, bool):
                with suppress(MismatchError):
                    return choose(side, _AS_BASE[base](value))
        raise _expected("one of " + reprlib.repr([pair[side] for pair in pairs]), value)

    return TypeConverter(partial(choose, 0), partial(choose, 1))


def _equal(one: object, other: object) -> bool:
    return type(one) is type(other) and one == other


def _loss(value: object, member: TypeConverter, data: object) -> tuple[bool, bool, bool]:
    """Whether a value cannot be read back, comes back with another type, and comes back unequal."""
    try:
        back = member.load(data)
    except MismatchError:
        return True, True, True
    return False, type(back) is not type(value), back != value


def _union(annotation: object, members: list[TypeConverter]) -> TypeConverter:
    def fitting(side: int, value: object) -> list[tuple[TypeConverter, object]]:
        found, deepest = [], None
        for member in members:
            try:
                found.append((member, member[side](value)))
            except MismatchError as error:
                deepest = error if error.path else deepest
        if not found:
            raise deepest or _expected(str(annotation), value)
        return found

    def reading(data: object) -> tuple[TypeConverter, object]:
        found = fitting(1, data)
        if isinstance(data, dict) and (name := data.get(restoring.CLASS)):
            found = [each for each in found if type(each[1]).__name__ == name] or found
        # A record ignores unknown fields, so the member that uses all of them is preferred.
        exact = (each for each in found if len(found) > 1 and _equal(each[0].dump(each[1]), data))
        return next(exact, found[0])

    def dump(value: object) -> object:
        # Several members may take a value, and some of them drop a part of it.
        found = fitting(0, value)
        if len(found) > 1:
            found.sort(key=lambda each: _loss(value, *each))
        member, data = found[0]
        reader, back = reading(data)
        if reader is not member and back != member.load(data):
            if isinstance(data, dict) and hasattr(value, "model_validate_json"):
                marked = data | {restoring.CLASS: type(value).__name__}
                if type(reading(marked)[1]) is type(value):
                    return marked
            raise MismatchError(
                f"a {type(value).__name__} would be read back as a {type(back).__name__} "
                f"{reprlib.repr(back)}: add a Literal field that distinguishes the members of the "
                "union"
            )
        return data

    shape = members[0] if len(members) == 1 else TypeConverter(dump, lambda data: reading(data)[1])
    if NoneType not in get_args(annotation):
        return shape
    return TypeConverter(
        lambda value: None if value is None else shape.dump(value),
        lambda data: None if data is None else shape.load(data),
    )


def _list(kind: type, parts: tuple[object, ...], begun: ConverterCache) -> TypeConverter:
    shapes = [shape_of(each, begun) for each in parts if each is not ...] or [begun.untyped]
    is_fixed = kind is tuple and bool(parts) and parts[-1] is not ...

    def convert(side: int, values: Iterable[object]) -> list[object]:
        if not isinstance(values, list | tuple | set | frozenset):
            raise _expected(kind.__name__, values)
        if is_fixed and len(values) != len(shapes):
            raise _expected(f"{len(shapes)} items", values)
        found: list[object] = []
        try:
            for shape, value in zip(
                shapes if is_fixed else repeat(shapes[0]), values, strict=False
            ):
                found.append(shape[side](value))
        except MismatchError as error:
            raise error.below(len(found)) from None
        return found

    return TypeConverter(partial(convert, 0), lambda data: kind(convert(1, data)))


def _dict(keys: TypeConverter, values: TypeConverter) -> TypeConverter:
    def dump_key(key: object) -> object:
        data = keys.dump(key)
        if type(data) is int and keys is not ANY:
            return str(data)
        if not isinstance(data, str):
            raise _expected("a str as key", key)
        return data

    def load_key(text: str) -> object:
        try:
            return keys.load(text)
        except MismatchError:
            if not text.removeprefix("-").isdecimal():
                raise
            return keys.load(int(text))

    def convert(of_key: Convert, of_value: Convert, given: object) -> object:
        if not isinstance(given, Mapping):
            raise _expected("dict", given)
        found = {}
        for key, value in given.items():
            try:
                if key not in restoring.MARKS:
                    found[of_key(key)] = of_value(value)
            except MismatchError as error:
                raise error.below(key) from None
        return found

    return TypeConverter(
        partial(convert, dump_key, values.dump), partial(convert, load_key, values.load)
    )


def _record(kind: type[Any], parts: tuple[object, ...], begun: ConverterCache) -> TypeConverter:
    """Of a class with named fields. Unknown ones are ignored, so a version can drop a field."""
    if hasattr(kind, "model_validate_json"):
        return _model(kind, restores=begun.restores)
    hints, required = fields_of(kind)
    fields: dict[str, TypeConverter] = {}

    def convert(side: int, given: object) -> dict[str, object]:
        if not isinstance(given, dict):
            raise _expected(kind.__name__, given)
        if missing := required.difference(given):
            name = next(each for each in fields if each in missing)
            raise MismatchError(f"this field of {kind.__name__} is missing").below(name)
        found = {}
        for name, shape in fields.items():
            try:
                if name in given:
                    found[name] = shape[side](given[name])
            except MismatchError as error:
                raise error.below(name) from None
        return found

    def dump(value: object) -> object:
        if issubclass(kind, dict):
            return convert(0, value)
        if not isinstance(value, kind):
            raise _expected(kind.__name__, value)
        return convert(0, {name: getattr(value, name) for name in fields})

    def load(data: object) -> object:
        if begun.reads_arrays and isinstance(data, list) and issubclass(kind, tuple):
            data = dict(zip(hints, data, strict=False)) if len(data) <= len(hints) else data
        return _made(kind, convert(1, data))

    later: dict[str, TypeConverter] = {}
    later_hints = _later_fields(kind) if begun.restores else {}
    begun[kind, parts] = TypeConverter(dump, load)
    if later_hints or (begun.restores and restoring.has_own_constructor(kind)):
        begun[kind, parts] = _restored(kind, dump, partial(convert, 1), later, is_own=begun.is_own)
    meant = dict(zip(getattr(kind, "__parameters__", ()), parts, strict=False))
    # Tags come first: else each member of a union converts the whole tree below it in vain.
    for name in sorted(hints, key=lambda name: not _is_tag(hints[name])):
        fields[name] = shape_of(_filled(hints[name], meant), begun)
    for name, hint in later_hints.items():
        before = dict(begun)
        try:
            later[name] = shape_of(_filled(hint, meant), begun)
        except (TypeError, NameError):  # Such as a lock, which the constructor makes anew.
            begun.clear()
            begun.update(before)
    return begun[kind, parts]


def _is_tag(hint: object) -> bool:
    kind = get_origin(hint)
    return _is_tag(get_args(hint)[0]) if kind is typing.Required else kind is typing.Literal


def _made(kind: type[Any], arguments: dict[str, object]) -> object:
    try:
        return kind(**arguments)
    except Exception as error:  # The class's own checks.
        raise MismatchError(f"{kind.__name__} rejected the value: {error}") from error


def _later_fields(kind: type[Any]) -> dict[str, object]:
    """The annotations of the fields with `init=False`."""
    fields = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else ()
    names = [each.name for each in fields if not each.init]
    hints = hints_of(kind) if names else {}
    return {name: hints[name] for name in names}


def _restored(
    kind: type[Any],
    dump_given: Convert,
    read: Convert,
    later: dict[str, TypeConverter],
    *,
    is_own: bool,
) -> TypeConverter:
    """Of a dataclass that its arguments do not determine. `later` has its `init=False` fields.

    The constructor always runs, as it may check the fields and set other attributes. What it does
    to stored fields is undone."""
    may_change = restoring.has_own_constructor(kind)

    def would_change(data: object) -> bool:
        try:
            arguments = read(data)
            made = _made(kind, deepcopy(arguments))
        except (MismatchError, TypeError):
            return True
        return any(change_of(each, getattr(made, name, None)) for name, each in arguments.items())

    def dump(value: object) -> object:
        data = dump_given(value)
        if may_change and would_change(data):
            data[restoring.INITIALIZED] = True
        for name, shape in later.items():
            # What JSON would change is left to the constructor.
            with suppress(MismatchError, AttributeError, RecursionError):
                if not restoring.refers_to(field := getattr(value, name), value):
                    stored = shape.dump(field)
                    if not change_of(field, shape.load(stored)):
                        data[name] = stored
        return data

    def load(data: Any) -> object:
        arguments, kept = read(data), {}
        if restoring.INITIALIZED in data:
            with suppress(TypeError):  # One of them cannot be copied.
                arguments, kept = deepcopy(arguments), arguments
        for name, shape in later.items():
            if name in data:
                with suppress(MismatchError):
                    kept[name] = shape.load(data[name])
        try:
            made = _made(kind, arguments)
        except MismatchError:
            if not is_own or restoring.INITIALIZED not in data:
                raise
            made = object.__new__(kind)
        restoring.put_fields(made, kept)
        return made

    return TypeConverter(dump, load)


def _filled(hint: object, meant: Mapping[object, object]) -> object:
    """The annotation of a generic record's field, with types in place of their variables."""
    if isinstance(hint, typing.TypeVar):
        return meant.get(hint, hint)
    variables = getattr(hint, "__parameters__", ()) if meant and get_origin(hint) else ()
    types = tuple(meant.get(each, each) for each in variables)
    return typing.cast(Any, hint)[types] if types else hint


def fields_of(kind: type[Any]) -> tuple[dict[str, object], set[str]]:
    """The annotations of the fields, and the names of those without a default."""
    if hasattr(kind, "__required_keys__"):
        hints = hints_of(kind)
        # The class does not see these marks in annotations that are text.
        marks = {name: get_origin(hint) for name, hint in hints.items()}
        required = {n for n in kind.__required_keys__ if marks[n] is not typing.NotRequired}
        return hints, required | {name for name in marks if marks[name] is typing.Required}
    if hasattr(kind, "_field_defaults"):
        hints = dict.fromkeys(kind._fields, Any) | hints_of(kind)
        return hints, hints.keys() - kind._field_defaults.keys()
    if not dataclasses.is_dataclass(kind):
        raise TypeError(f"JSON cannot hold a {kind.__name__}")
    hints, none = hints_of(kind), dataclasses.MISSING
    fields = [each for each in dataclasses.fields(kind) if each.init]
    required = {each.name for each in fields if each.default is each.default_factory is none}
    return {each.name: hints[each.name] for each in fields}, required


def _model(kind: type[Any], *, restores: bool) -> TypeConverter:
    """Of a pydantic model, which checks itself."""
    # To the others an earlier release would give the mark as a field.
    takes_mark = kind.model_config.get("extra") in (None, "ignore")
    takes_mark &= not kind.__pydantic_root_model__

    def dump(value: object) -> object:
        if not isinstance(value, kind):
            raise _expected(kind.__name__, value)
        dumped = partial(value.model_dump, mode="json", by_alias=True, round_trip=True)
        data, unset = dumped(), restoring.unset_paths(value) if restores else []
        if not unset:
            return data
        if isinstance(data, dict) and takes_mark:
            return data | {restoring.UNSET: unset}
        if restoring.has_fixed_defaults(value):
            with suppress(MismatchError):
                if not change_of(value, load(lean := dumped(exclude_unset=True))):
                    return lean
        return data

    def load(data: object) -> object:
        if isinstance(data, dict) and restoring.UNSET in data and restores:
            fields = dict(data)
            unset = fields.pop(restoring.UNSET)
            restoring.mark_unset(model := load(fields), unset)
            return model
        if isinstance(data, dict) and restoring.CLASS in data:
            data = {name: each for name, each in data.items() if name != restoring.CLASS}
        if kind.__base__ is object:
            raise MismatchError(
                f"cannot decode a value as {kind.__name__}: annotate it with a concrete model class"
            )
        return _validated(kind.model_validate_json, data)

    return TypeConverter(dump, load)


def _adapted(annotation: object) -> TypeConverter:
    """Raises TypeError."""
    pydantic = import_module("pydantic")
    config = pydantic.ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")
    try:
        # In a list, since pydantic takes no config for a dataclass itself.
        adapter = pydantic.TypeAdapter(GenericAlias(list, (annotation,)), config=config)
    except pydantic.PydanticUserError as error:
        raise TypeError(error.message.partition(". ")[0]) from None

    def dump(value: object) -> object:
        options = {"mode": "json", "by_alias": True, "round_trip": True, "warnings": "error"}
        try:
            return adapter.dump_python([value], **options)[0]
        except ValueError as error:
            raise MismatchError(f"pydantic cannot serialize it: {error!s:.500}") from None

    return TypeConverter(dump, lambda data: _validated(adapter.validate_json, [data], 1)[0])


def _validated(validate: Convert, data: object, depth: int = 0) -> Any:
    """`depth` is the number of lists that were put around the value."""
    try:
        # From text, since a strict model accepts a date as a string only there.
        return validate(json.dumps(data))
    except RecursionError:
        raise
    except Exception as error:
        if not hasattr(error, "errors"):  # pydantic passes on most errors of validators.
            raise MismatchError(f"a validator raised {type(error).__name__}: {error}") from error
        first = error.errors()[0]
        mismatch = MismatchError(first["msg"])
        for part in reversed(first["loc"][depth:]):
            mismatch.below(part)
        raise mismatch from None
