"""Converts inputs, results and messages to bytes and back, checked by their annotations."""

import inspect
import json
import logging
from collections import abc
from collections.abc import Callable
from enum import Enum
from functools import cached_property, lru_cache, partial
from types import FunctionType, NoneType, SimpleNamespace
from typing import Any, Generic, TypeVar, cast, get_args, get_origin, get_type_hints

from flo._codec.converters import (
    ANY_BUT_ENUMS,
    ConverterCache,
    MismatchError,
    converter_of,
)
from flo._codec.equality import change_of
from flo._codec.restoring import MARK_PREFIX, remove_marks
from flo._util.annotations import annotations_of
from flo.exceptions import ValidationError
from flo.functions._store.value_limits import within_limit
from flo.wire.run_terms import TEXT_BYTES_MAX

_T = TypeVar("_T")
_write = json.JSONEncoder(
    ensure_ascii=False, check_circular=False, allow_nan=False, separators=(",", ":")
).encode
_decoder = json.JSONDecoder()
_UNCHANGING = (str, int, bool, NoneType)
_MASKED = b'"**********"'

_logger = logging.getLogger("flo")


def _read(text: str) -> object:
    """Like `json.loads`, whose two searches for spaces cost more than a short document."""
    try:
        value, end = _decoder.raw_decode(text)
    except ValueError:
        return _decoder.decode(text)
    return value if end == len(text) else _decoder.decode(text)


class Codec(Generic[_T]):
    """Stores the values of one annotation as JSON. `what` names the value in a ValidationError.
    `is_own` is for values that only the app's code makes."""

    def __init__(self, annotation: object, *, is_own: bool = False) -> None:
        try:
            self._dump, self._load = converter_of(annotation, ConverterCache(is_own=is_own))
        except (TypeError, NameError) as error:
            raise ValidationError(
                f"the annotation {annotation!r} cannot be used: {error}. Use plain JSON, or a"
                " dataclass, TypedDict or pydantic model at the top level of a module"
            ) from None
        self._is_plain = annotation in (None, Any, *_UNCHANGING)
        self._has_warned = self._has_warned_of_mask = False
        self.annotation = annotation
        self.may_vary: bool | None = None
        """What `defaults.may_vary` has found."""

    @cached_property
    def _dump_without_enums(self) -> Callable[[object], object]:
        return converter_of(self.annotation, ConverterCache(untyped=ANY_BUT_ENUMS)).dump

    def encode(self, value: object, what: str) -> bytes:
        try:
            data = _write(self._dump(value)).encode()
        except Exception as error:  # Also those of the program's properties and serializers.
            raise _invalid(what, error) from None
        if _MASKED in data and not self._has_warned_of_mask:
            self._has_warned_of_mask = True  # No refusal, since released programs store these.
            _logger.warning(
                "%s has a field whose JSON is %s, like that of a SecretStr, so a reader would not"
                " get its value: use a function's secrets, or a serializer that reveals it",
                what,
                _MASKED.decode(),
            )
        return within_limit(what, data)

    def decode(self, data: bytes, what: str) -> _T:
        try:
            plain = _read(data.decode()) if data else None
            value: _T = self._load(plain)
        except Exception as error:
            raise _invalid(what, error) from None
        if MARK_PREFIX in data:
            remove_marks(plain)  # What has no annotation is a part of it.
        return value

    def verify(self, value: object, data: bytes, what: str) -> None:
        """Raises ValidationError unless `data`, which `encode` has made, gives the value back."""
        if self._is_plain and type(value) in _UNCHANGING:
            return
        back = self.decode(data, what)
        try:
            if (change := change_of(value, back, zones=not self._has_warned)) is not None:
                change = change_of(value, back, widens=True)
                if change is None:
                    # Code may rely on an enum's identity, unless the annotation says str or int.
                    self._dump_without_enums(value)
                    self._warn_of_zone(value, back, what)
        except Exception as error:  # Also those of the program's `__eq__`.
            raise _invalid(what, error) from None
        if change is not None:
            mismatch = MismatchError(
                f"{change}. Name its exact type in an annotation or in a field of a dataclass, or"
                " use plain JSON"
            )
            for part in reversed(change.path):
                mismatch.below(part)
            raise _invalid(what, mismatch)

    def _warn_of_zone(self, value: object, back: object, what: str) -> None:
        """No refusal, since released programs store such times."""
        if not self._has_warned and (lost := change_of(value, back, widens=True, zones=True)):
            self._has_warned = True
            _logger.warning(
                "%s has the time zone %s, but only its UTC offset is stored, so adding days ignores"
                " daylight saving: pass the time in UTC, and call astimezone where it is used",
                what,
                getattr(lost.before, "tzinfo", None),
            )


class _BytesCodec(Codec[bytes]):
    """Bytes stay as they are."""

    def encode(self, value: object, what: str) -> bytes:
        return (
            within_limit(what, value) if isinstance(value, bytes) else super().encode(value, what)
        )

    def decode(self, data: bytes, what: str) -> bytes:
        return data


class _UntypedCodec(Codec[object]):
    """For a function that is known by name only. It may be an action, whose data is no JSON."""

    def encode(self, value: object, what: str) -> bytes:
        return (
            within_limit(what, value) if isinstance(value, bytes) else super().encode(value, what)
        )

    def decode(self, data: bytes, what: str) -> object:
        try:
            return super().decode(data, what)
        except ValidationError:
            return data

    def verify(self, value: object, data: bytes, what: str) -> None:
        """The reader's annotation is not known, so the value's own class stands for it."""
        if not isinstance(value, bytes):
            is_plain = isinstance(value, dict | list | str | int | float)
            kind = Any if is_plain and not isinstance(value, Enum) else type(value)
            codec_of(kind).verify(value, data, what)


UNKNOWN: Codec[Any] = _UntypedCodec(Any)


@lru_cache(maxsize=1024)
def _compiled(annotation: object, is_own: bool) -> Codec[Any]:
    return _BytesCodec(bytes) if annotation is bytes else Codec(annotation, is_own=is_own)


def codec_of(annotation: object, *, is_own: bool = False) -> Codec[Any]:
    try:
        return _compiled(annotation, is_own)
    except TypeError:  # It cannot be hashed.
        return Codec(annotation, is_own=is_own)


def annotated(code: Callable[..., object], name: str) -> Codec[Any]:
    """The codec for a parameter of `code`, or for "return"."""
    code = code if type(code) is FunctionType else _unwrapped(code)
    if getattr(code, "__closure__", None) and "<locals>" in code.__qualname__:
        # The cache would hold the variables of a run, which then could not be suspended.
        return _annotated.__wrapped__(code, name)
    return _annotated(code, name)


def _unwrapped(code: Callable[..., object]) -> Callable[..., object]:
    while isinstance(code, partial):
        code = code.func
    code = getattr(code, "__func__", code)
    return code if inspect.isfunction(code) else _function_of(code)


def _function_of(code: Callable[..., object]) -> Callable[..., object]:
    return cast(Callable[..., object], getattr(code, "__wrapped__", type(code).__call__))


@lru_cache(maxsize=256)
def _annotated(code: Callable[..., object], name: str) -> Codec[Any]:
    return codec_of(_resolved(code, name), is_own=name == "return")


def annotation_of(code: Callable[..., object], name: str) -> object:
    """The type of a parameter of `code`; `Any` if it has none."""
    return _resolved(_unwrapped(code), name)


def _resolved(code: Callable[..., object], name: str) -> object:
    given = annotations_of(code).get(name, Any)
    if given is None or isinstance(given, type):
        return given
    # The other annotations may have names that only a type checker imports.
    alone = SimpleNamespace(__annotations__={name: given})
    try:
        hint = get_type_hints(alone, getattr(inspect.unwrap(code), "__globals__", {}))[name]
    except (NameError, AttributeError, SyntaxError, TypeError) as error:
        written = getattr(given, "__forward_arg__", given)
        raise ValidationError(
            f"the annotation {written!r} of {code.__name__} cannot be resolved: {error}. Define or"
            " import the type at the top level of the module"
        ) from None
    is_awaited = get_origin(hint) in (abc.Awaitable, abc.Coroutine)
    return get_args(hint)[-1] if is_awaited else hint


def describe(error: BaseException) -> bytes:
    """The text that a run keeps of an error."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    try:
        text = f"{type(error).__name__}: {error}".removesuffix(": ")
    except Exception:  # Its `__str__` is broken.
        text = type(error).__name__
    return cut(text, TEXT_BYTES_MAX)


def cut(text: str, bytes_max: int) -> bytes:
    """The beginning of a text, as valid UTF-8."""
    data = text.encode(errors="backslashreplace")
    return data if len(data) <= bytes_max else data[:bytes_max].decode(errors="ignore").encode()


def text_of(data: bytes) -> str:
    return data.decode(errors="replace")


def _invalid(what: str, error: Exception) -> ValidationError:
    if isinstance(error, MismatchError):
        return ValidationError(f"{what}{f' at ${error.path}' if error.path else ''}: {error}")
    if isinstance(error, RecursionError):
        return ValidationError(f"{what} is nested too deeply, or contains itself")
    if isinstance(error, ValueError | TypeError):
        return ValidationError(f"{what} is not valid JSON: {error}")
    return ValidationError(f"{what} cannot be converted: {text_of(describe(error))}")
