"""Writes an argument of a step as text, its *form*, from which the step's digest is made.

Digests are stored, so a form must not change. It is the same in every process and with every
version of Python.
"""

import dataclasses
from collections.abc import Mapping, Sequence
from datetime import date, time, timedelta
from enum import Enum
from functools import lru_cache
from itertools import repeat
from operator import getitem, is_, itemgetter
from types import NoneType
from typing import Any, NamedTuple, TypeAlias
from zlib import crc32

from flo.functions.secret_types import NO_SECRETS

VALUES_MAX = 1000
"""So many values of one argument count. Of the rest only the length of its collections does."""
TEXT_MAX = 64 << 10
"""Of a longer str or bytes, the length and half as much of either end count."""
CHUNK_ITEMS = 32
"""So many neighbouring items of a list are cached together."""
HEAD_ITEMS = 4
"""The first chunk has fewer, since programs often put a new prompt before an old history."""
CACHED_VALUES_MAX = 8 * VALUES_MAX
_TEXT_PER_VALUE = 256
_DEPTH_MAX = 20
_SECRET_MIN = 8
"""A shorter secret is recognised only as a whole text, since it is part of many by chance."""
_SCALARS = frozenset((str, int, float, bool, bytes, NoneType))
_FIRST = itemgetter(0)

_Secrets: TypeAlias = tuple[tuple[str, str], ...]


class _UnstableValueError(Exception):
    """A value has no form that another process would give it too."""


class _Chunk:
    """The form of some items of a list, and every mutable place that it was read from.

    The places are compared by identity, since equal values such as 1 and True differ in form.
    """

    __slots__ = (
        "attributes",
        "collections",
        "cost",
        "form",
        "given",
        "holders",
        "is_cacheable",
        "items",
        "keys",
        "members",
        "names",
        "records",
        "sizes",
    )

    def __init__(self) -> None:
        self.items: Sequence[object] = ()
        self.form = ""
        self.given = 0
        """What was left of the limit before the items."""
        self.cost = 0
        self.is_cacheable = True
        self.collections: list[Any] = []
        self.sizes: list[int] = []
        self.holders: list[Any] = []
        self.keys: list[object] = []
        self.members: list[object] = []
        self.records: list[object] = []
        self.names: list[str] = []
        self.attributes: list[object] = []

    def watch(self, collection: Any) -> None:
        kind, size = type(collection), len(collection)
        if kind is dict and size <= VALUES_MAX:
            self.keys += collection
            self.members += collection.values()
        elif kind is list and size <= VALUES_MAX:
            self.keys += range(size)
            self.members += collection
        else:
            self.is_cacheable &= isinstance(collection, (tuple, frozenset))
            return
        self.holders += repeat(collection, size)
        self.collections.append(collection)
        self.sizes.append(size)

    def watch_field(self, record: object, name: str, value: object, *, is_left_out: bool) -> None:
        self.records.append(record)
        self.names.append(name)
        self.attributes.append(value)
        if is_left_out and type(value) not in _SCALARS and not isinstance(value, Enum):
            if type(value) in (list, dict, tuple) and not value:
                self.watch(value)
            else:
                self.is_cacheable = False

    def begins(self, items: Sequence[object], left: int) -> bool:
        """Whether writing these items would begin with its form. A form that leaves some of the
        limit does not depend on how much that was."""
        if left != self.given and self.cost >= min(left, self.given):
            return False
        if len(self.items) > len(items) or not all(map(is_, self.items, items)):
            return False
        try:
            return (
                list(map(len, self.collections)) == self.sizes
                and all(map(is_, map(getitem, self.holders, self.keys), self.members))
                and all(map(is_, map(getattr, self.records, self.names), self.attributes))
            )
        except (KeyError, AttributeError):
            return False


class FormCache:
    """The chunks that one replay has used lately, by depth, position and the id of the first item.
    An agent passes nearly the same list to each of its steps."""

    __slots__ = ("_cost", "chunks", "secrets")

    def __init__(self) -> None:
        self.chunks: dict[tuple[int, int, int], _Chunk] = {}
        self.secrets: _Secrets = ()
        self._cost = 0

    def take(self, key: tuple[int, int, int]) -> _Chunk | None:
        chunk = self.chunks.pop(key, None)
        if chunk is not None:
            self._cost -= chunk.cost
        return chunk

    def add(self, key: tuple[int, int, int], chunk: _Chunk) -> None:
        self._cost += chunk.cost
        self.chunks[key] = chunk
        while self._cost > CACHED_VALUES_MAX:
            self.take(next(iter(self.chunks)))

    def clear(self) -> None:
        self.chunks.clear()
        self._cost = 0


def form_of(value: object, secrets: Mapping[str, str], cache: FormCache | None = None) -> str:
    if type(value) is int:
        return hex(value)
    if type(value) is str and secrets is NO_SECRETS and len(value) < _TEXT_PER_VALUE:
        return f"{len(value)}'{value}"
    pairs = () if secrets is NO_SECRETS else tuple(secrets.items())
    if cache is not None and cache.secrets != pairs:
        cache.clear()
        cache.secrets = pairs
    try:
        return _ArgumentSerializer(VALUES_MAX, pairs, cache).form(value, 0)
    except Exception:  # Also what the properties and comparisons of the program's classes raise.
        return "?"


class _ArgumentSerializer:
    """Values that are stored alike get the same form: a list and a tuple, a record and a dict, an
    enum and its value."""

    __slots__ = ("_cache", "_chunk", "_left", "_secrets")

    def __init__(self, left: int, secrets: _Secrets, cache: FormCache | None = None) -> None:
        self._left = left
        self._secrets = secrets
        self._cache = cache
        self._chunk: _Chunk | None = None
        """The one that is being written."""

    def form(self, value: Any, depth: int) -> str:
        self._left -= 1
        kind = type(value)
        if kind is str:
            if self._secrets:
                value = self._without_secrets(value)
            size = len(value)
            return f"{size}'{value}" if size < _TEXT_PER_VALUE else self._text(value)
        if kind is int:
            return hex(value)
        if (kind is dict or kind is list) and depth <= _DEPTH_MAX:
            if self._chunk is not None:
                self._chunk.watch(value)
            return self._pairs(value, depth + 1) if kind is dict else self._list(value, depth + 1)
        return self._other(value, depth)

    def _other(self, value: Any, depth: int) -> str:
        if isinstance(value, Enum):
            value = value.value
        if isinstance(value, str):
            return self._text(self._without_secrets(value))
        if value is None or isinstance(value, bool):
            return str(value)
        if isinstance(value, int):
            return hex(value)
        if isinstance(value, float):
            return hex(int(value)) if value.is_integer() else value.hex()
        if isinstance(value, (bytes, bytearray)):
            if type(value) is not bytes:
                self._forbid_caching()
            return self._text(value)
        if depth > _DEPTH_MAX:
            return "..."
        return self._compound(value, depth + 1)

    def _compound(self, value: Any, depth: int) -> str:
        if isinstance(value, (dict, list, tuple, set, frozenset)):
            if self._chunk is not None:
                self._chunk.watch(value)
            if isinstance(value, (list, tuple)):
                return self._list(value, depth)
            return self._pairs(value, depth)
        if isinstance(value, (date, time)):
            return self._text(value.isoformat())
        if isinstance(value, timedelta):
            return self.form(value.total_seconds(), depth)
        kind: type = type(value)
        if kind.__module__ in ("uuid", "decimal"):
            return self._text(str(value))
        return self._pairs(self._fields(value), depth)

    def _list(self, value: Sequence[object], depth: int) -> str:
        cache, size = self._cache, len(value)
        if size <= HEAD_ITEMS or cache is None or self._chunk or type(value) not in (list, tuple):
            return f"[{size} {','.join(self._items(value, depth))}]"
        forms, at = [], 0
        while self._left > 0 and at < size:
            end = at + CHUNK_ITEMS if at else HEAD_ITEMS
            forms.append(self._cached(cache, value[at:end], depth, at))
            at = end
        return f"[{size} {','.join(forms)}]"

    def _items(self, items: Sequence[object], depth: int) -> list[str]:
        forms = []
        for each in items:
            if self._left <= 0:
                break
            forms.append(self.form(each, depth))
        return forms

    def _cached(self, cache: FormCache, items: Sequence[object], depth: int, at: int) -> str:
        key, left = (depth, at, id(items[0])), self._left
        chunk = cache.take(key)
        if chunk is None or not chunk.begins(items, left):
            chunk = _Chunk()
        self._left -= chunk.cost
        if (done := len(chunk.items)) < len(items) and self._left > 0:
            self._chunk = chunk
            forms = self._items(items[done:], depth)
            self._chunk = None
            chunk.form = ",".join([chunk.form, *forms] if done else forms)
            chunk.items = items[: done + len(forms)]
            chunk.given, chunk.cost = left, left - self._left
        if chunk.is_cacheable:
            cache.add(key, chunk)
        return chunk.form

    def _forbid_caching(self) -> None:
        if self._chunk is not None:
            self._chunk.is_cacheable = False

    def _pairs(self, value: Any, depth: int) -> str:
        """Each key has its own share of the limit, so that their order does not matter."""
        size = len(value)
        if not value:
            return f"{{{size}}}"
        if size > self._left:
            self._forbid_caching()
            return f"{{{size}}}"
        share, keys, may_repeat = self._left // size, [], False
        for key in value:
            is_short = type(key) is str and len(key) < _TEXT_PER_VALUE
            if is_short and not (self._secrets and self._without_secrets(key) != key):
                keys.append((f"{len(key)}'{key}", key))
                self._left -= 1
            else:
                walk = _ArgumentSerializer(share, self._secrets)
                keys.append((walk.form(key, depth), key))
                self._left -= share - walk._left
                may_repeat = True
                self._forbid_caching()
        keys.sort(key=_FIRST)
        if not isinstance(value, dict):
            return f"{{{','.join(map(_FIRST, keys))}}}"
        if may_repeat and len(set(map(_FIRST, keys))) < len(keys):
            return f"{{{size}}}"
        return f"{{{','.join([f'{form}:{self.form(value[key], depth)}' for form, key in keys])}}}"

    def _fields(self, record: object) -> dict[str, object]:
        """Without those at their default, so that a class can get another field."""
        found, chunk = {}, self._chunk
        kind: Any = type(record)
        fields, has_plain_defaults = _fields_of(kind)
        if not has_plain_defaults:
            self._forbid_caching()
        for name, default, factory in fields:
            value = getattr(record, name)
            if factory is None:
                counts = bool(value != default)
            elif factory in (list, dict, set):
                counts = bool(value)
            else:
                continue  # It may be new in each replay, such as an id or a time.
            if counts:
                found[name] = value
            if chunk is not None:
                chunk.watch_field(record, name, value, is_left_out=not counts)
        return found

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
        for name, secret in self._secrets:
            if text == secret or len(secret) >= _SECRET_MIN:
                text = text.replace(secret, f"<{name}>")
        return text


class _Field(NamedTuple):
    name: str
    default: object
    factory: object


@lru_cache(maxsize=1024)
def _fields_of(kind: Any) -> tuple[list[_Field], bool]:
    """Without those that `__post_init__` makes. Also says whether no default has parts, which a
    value could come to equal by a change that its form does not show."""
    if dataclasses.is_dataclass(kind):
        fields = dataclasses.fields(kind)
        declared: dict[str, Any] = {it.name: it for it in fields if it.compare and it.init}
    elif hasattr(kind, "model_validate_json"):
        declared = kind.model_fields
    else:
        raise _UnstableValueError
    found = []
    for name, field in declared.items():
        factory = None if field.default_factory is dataclasses.MISSING else field.default_factory
        found.append(_Field(name, field.default, factory))
    return found, not any(_has_parts(each.default) for each in found)


def _has_parts(value: object) -> bool:
    if isinstance(value, (dict, list, tuple, set, frozenset)):
        return bool(value)
    return dataclasses.is_dataclass(value) or hasattr(value, "model_validate_json")
