"""Makes the mark of a step from its code and its arguments.

Marks are stored, so the text that a digest is made of must not change. It is the same in every
process and with every version of Python.
"""

import dataclasses
import dis
import inspect
import sys
from collections.abc import Callable, Mapping, Sequence
from datetime import date, time, timedelta
from enum import Enum
from functools import lru_cache, partial
from itertools import dropwhile, takewhile
from types import CodeType, FunctionType
from typing import Any
from zlib import crc32

from flo.functions._store.step_fingerprints import DIGEST_BYTES, StepFingerprint
from flo.functions._store.values import cut
from flo.functions.secret_types import NO_SECRETS
from flo.wire.run_terms import NAME_BYTES_MAX
from flo.wire.tuples import build

VALUES_MAX = 1000
"""So many values of one argument count. Of the rest only the length of its collections does."""
TEXT_MAX = 64 << 10
"""Of a longer str or bytes, the length and half as much of either end count."""
_TEXT_PER_VALUE = 256
_DEPTH_MAX = 20
_SECRET_MIN = 8
"""A shorter secret is recognised only as a whole text, since it is part of many by chance."""
_LAMBDA = b"<lambda>"
_CALLS = frozenset(("CALL", "CALL_KW", "CALL_FUNCTION_EX"))


class _UnstableValueError(Exception):
    """A value has no form that another process would give it too."""


def mark_of_values(values: Sequence[object], secrets: Mapping[str, str]) -> StepFingerprint:
    return StepFingerprint(b"", _digest([_form(each, secrets) for each in values]))


def mark_of_call(
    work: "partial[Any]", secrets: Mapping[str, str], *, is_named: bool
) -> StepFingerprint:
    """The code of a step that the program has named may be any."""
    code, args, keywords = work.func, work.args, work.keywords
    forms = [_form(each, secrets) for each in args]
    if keywords:
        following = list(takewhile(keywords.__contains__, _positions_of(code)[len(args) :]))
        forms += [_form(keywords[name], secrets) for name in following]
        others = sorted(keywords.keys() - following)
        forms += [f"{name}={_form(keywords[name], secrets)}" for name in others]
    if is_named:
        return StepFingerprint(b"", _digest(forms))
    if type(code) is not FunctionType:
        named = code if hasattr(code, "__qualname__") else type(code)
        name = _name(getattr(named, "__module__", None), named.__qualname__)
    elif code.__name__ == "<lambda>":
        name, texts = _lambda(code.__code__)
        forms += texts
    else:
        name = _name(code.__module__, code.__qualname__)
    return build(StepFingerprint, (name, _digest(forms)))


def is_same_code(stored: bytes, asked: bytes) -> bool:
    """Code may move to another module. It has not if the old one still has its own."""
    if stored == asked or not stored or not asked:
        return True
    (old, _, name), (new, _, other) = (each.decode().partition(":") for each in (stored, asked))
    if name != other:
        return False
    if "__main__" in (old, new):
        return True
    modules = [sys.modules.get(old), sys.modules.get(new)]
    kept: object = modules[0]
    for part in name.split("."):
        kept = inspect.getattr_static(kept, part, None)
    if kept is None or getattr(kept, "__module__", None) != old:
        return True
    files = [getattr(each, "__file__", None) for each in modules]
    return files[0] is not None and files[0] == files[1]


@lru_cache(maxsize=1024)
def _name(module: str | None, qualified: str) -> bytes:
    return cut(f"{module or ''}:{qualified.rpartition('<locals>.')[2]}", NAME_BYTES_MAX)


@lru_cache(maxsize=1024)
def _lambda(code: CodeType) -> tuple[bytes, list[str]]:
    """A lambda stands for the call in it: the name of what it calls first, and its literal texts.
    Versions of Python compile a comprehension in different ways, so with one nothing counts."""
    found = list(dis.get_instructions(code))
    names = {each.opname for each in found}
    if names.isdisjoint(_CALLS) or "GET_ITER" in names:
        return b"", []
    first, *rest = dropwhile(lambda each: not each.opname.startswith("LOAD_"), found)
    path = [first, *takewhile(lambda each: each.opname in ("LOAD_ATTR", "LOAD_METHOD"), rest)]
    is_called = len(path) > 1 or first.opname in ("LOAD_GLOBAL", "LOAD_DEREF")
    name = b":%b %b" % (_LAMBDA, cut(path[-1].argval, 200)) if is_called else b""
    constants = [each.argval for each in found if each.opname == "LOAD_CONST"]
    return name, [_form(each, {}) for each in constants if type(each) is str]


def _positions_of(code: Callable[..., object]) -> Sequence[str]:
    """The parameters that can be given by position."""
    if type(code) is FunctionType and not code.__dict__:
        return code.__code__.co_varnames[: code.__code__.co_argcount]
    if inspect.ismethod(code):
        return _positions_of(code.__func__)[1:]
    try:
        parameters = inspect.signature(code).parameters.values()
    except (TypeError, ValueError, NameError):
        return ()
    return [each.name for each in parameters if each.kind <= each.POSITIONAL_OR_KEYWORD]


def _digest(forms: Sequence[str]) -> bytes:
    return crc32(",".join(forms).encode("utf-8", "surrogatepass")).to_bytes(4)[:DIGEST_BYTES]


def _form(value: object, secrets: Mapping[str, str]) -> str:
    if type(value) is int:
        return hex(value)
    if type(value) is str and secrets is NO_SECRETS and len(value) < _TEXT_PER_VALUE:
        return f"{len(value)}'{value}"
    try:
        return _ArgumentSerializer(VALUES_MAX, secrets).form(value, 0)
    except Exception:  # Also what the properties and comparisons of the program's classes raise.
        return "?"


class _ArgumentSerializer:
    """Writes an argument as text. Values that are stored alike get the same one: a list and a
    tuple, a record and a dict, an enum and its value."""

    __slots__ = ("_left", "_secrets")

    def __init__(self, left: int, secrets: Mapping[str, str]) -> None:
        self._left = left
        self._secrets = secrets

    def form(self, value: Any, depth: int) -> str:
        self._left -= 1
        if isinstance(value, Enum):
            value = value.value
        if isinstance(value, str):
            return self._text(self._without_secrets(value) if self._secrets else value)
        if value is None or isinstance(value, bool):
            return str(value)
        if isinstance(value, int):
            return hex(value)
        if isinstance(value, float):
            return hex(int(value)) if value.is_integer() else value.hex()
        if isinstance(value, bytes | bytearray):
            return self._text(value)
        if depth > _DEPTH_MAX:
            return "..."
        return self._compound(value, depth + 1)

    def _compound(self, value: Any, depth: int) -> str:
        if isinstance(value, dict):
            return self._pairs(value, depth)
        if isinstance(value, list | tuple):
            items = takewhile(lambda _: self._left > 0, value)
            return f"[{len(value)} {','.join([self.form(each, depth) for each in items])}]"
        if isinstance(value, set | frozenset):
            return self._pairs(value, depth)
        if isinstance(value, date | time):
            return self._text(value.isoformat())
        if isinstance(value, timedelta):
            return self.form(value.total_seconds(), depth)
        kind: type = type(value)
        if kind.__module__ in ("uuid", "decimal"):
            return self._text(str(value))
        return self._pairs(_fields_of(value), depth)

    def _pairs(self, value: Any, depth: int) -> str:
        """Each key has its own share of the limit, so that their order does not matter."""
        if not value or len(value) > self._left:
            return f"{{{len(value)}}}"
        share, keys = self._left // len(value), []
        for key in value:
            walk = _ArgumentSerializer(share, self._secrets)
            keys.append((walk.form(key, depth), key))
            self._left -= share - walk._left
        keys.sort(key=lambda each: each[0])
        if not isinstance(value, dict):
            return f"{{{','.join([form for form, _ in keys])}}}"
        if len({form for form, _ in keys}) < len(keys):
            return f"{{{len(value)}}}"
        return f"{{{','.join([f'{form}:{self.form(value[key], depth)}' for form, key in keys])}}}"

    def _text(self, text: str | bytes | bytearray) -> str:
        size = len(text)
        if size < _TEXT_PER_VALUE and isinstance(text, str):
            return f"{size}'" + text
        half = min(TEXT_MAX, max(self._left, 1) * _TEXT_PER_VALUE) // 2
        self._left -= min(size, TEXT_MAX) // _TEXT_PER_VALUE
        digest = 0
        for part in (text,) if size <= 2 * half else (text[:half], text[-half:]):
            data = part.encode(errors="surrogatepass") if isinstance(part, str) else part
            digest = crc32(data, digest)
        return f"{size}#{digest}"

    def _without_secrets(self, text: str) -> str:
        """A secret may be rotated while a run waits, and no digest shall help to guess it."""
        for name, secret in self._secrets.items():
            if text == secret or len(secret) >= _SECRET_MIN:
                text = text.replace(secret, f"<{name}>")
        return text


def _fields_of(record: Any) -> dict[str, object]:
    """Without those at their default, so that a class can get another field, and without those
    that a factory or `__post_init__` may make anew in each replay, such as an id or a time."""
    kind = type(record)
    if dataclasses.is_dataclass(kind):
        fields = dataclasses.fields(kind)
        declared: dict[str, Any] = {it.name: it for it in fields if it.compare and it.init}
    elif hasattr(kind, "model_validate_json"):
        declared = kind.model_fields
    else:
        raise _UnstableValueError
    found = {}
    for name, field in declared.items():
        value, factory = getattr(record, name), field.default_factory
        if factory in (None, dataclasses.MISSING):
            if value != field.default:
                found[name] = value
        elif factory in (list, dict, set) and value:
            found[name] = value
    return found
