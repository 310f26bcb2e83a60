"""Shapes of messages that travel as msgpack, where a named tuple is an array of its fields.

A shape checks what was unpacked, and makes the typed value of it. The server uses the same shapes
for the fields of commands.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING, Any, cast

from flo.wire.errors import LocalProtocolError, ProtocolError, refused
from flo.wire.limits import check_length, check_range
from flo.wire.status import Reason
from flo.wire.tuples import build

if TYPE_CHECKING:
    from collections.abc import Callable


@cache
def _msgpack() -> tuple[Callable[[object], bytes], Callable[..., object]]:
    """Imports msgpack late: clients of keys, queues and streams need no other package than Flo."""
    import msgpack  # type: ignore[import-untyped]  # it ships no type information

    # A new packer allocates 256 KiB. Threads can share that of the C extension: it holds the GIL.
    can_share = msgpack.Packer.__module__ != "msgpack.fallback"
    packs = msgpack.Packer().pack if can_share else msgpack.packb
    return packs, msgpack.unpackb


def pack(value: object) -> bytes:
    """Raises `LocalProtocolError`."""
    try:
        return _msgpack()[0](value)
    except (TypeError, ValueError, OverflowError) as error:
        raise LocalProtocolError(
            f"a message field cannot be encoded as msgpack: {error}"
        ) from error


def unpack(packed: bytes) -> object:
    """Arrays become tuples. Raises `ProtocolError`."""
    try:
        return _msgpack()[1](packed, use_list=False)
    except (TypeError, ValueError) as error:
        raise refused(
            Reason.MALFORMED, f"the payload of {len(packed)} bytes is not valid msgpack"
        ) from error


def _wrong(field: str, wanted: str) -> ProtocolError:
    return refused(Reason.MALFORMED, f"{field} must be {wanted}")


def items_of(value: object, field: str) -> tuple[object, ...]:
    """The items of an array. Raises `ProtocolError`."""
    if isinstance(value, tuple):
        return cast("tuple[object, ...]", value)
    if isinstance(value, list):
        return tuple(value)
    raise _wrong(field, "a list")


class Shape:
    """Allows anything; subclasses allow less."""

    def read(self, value: object, field: str) -> object:
        """The typed value. Raises a `ProtocolError` that names the field."""
        return value

    def allows(self, value: object) -> bool:
        try:
            self.read(value, "")
        except ProtocolError:
            return False
        return True


class Int(Shape):
    def __init__(self, least: int, most: int) -> None:
        self.least = least
        self.most = most

    def read(self, value: object, field: str) -> object:
        if type(value) is not int:
            raise _wrong(field, "an integer")
        if not self.least <= value <= self.most:
            check_range(field, value, least=self.least, most=self.most)
        return value


class Bool(Shape):
    def read(self, value: object, field: str) -> object:
        if type(value) is not bool:
            raise _wrong(field, "true or false")
        return value


class Blob(Shape):
    def __init__(self, least: int, most: int) -> None:
        self.least = least
        self.most = most

    def read(self, value: object, field: str) -> object:
        if type(value) is not bytes:
            raise _wrong(field, "bytes")
        if not self.least <= len(value) <= self.most:
            check_length(field, value, self.most)
            raise refused(
                Reason.MALFORMED, f"{field} of {len(value)} bytes: at least {self.least} required"
            )
        return value


class OptionalShape(Shape):
    """A shape, or the value that stands for its absence."""

    def __init__(self, shape: Shape, absent: bytes | None = None) -> None:
        self.shape = shape
        self.absent = absent

    def read(self, value: object, field: str) -> object:
        return value if value == self.absent else self.shape.read(value, field)


class ListShape(Shape):
    def __init__(self, shape: Shape, most: int, *, least: int = 0) -> None:
        self.shape = shape
        self.most = most
        self.least = least

    def read(self, value: object, field: str) -> object:
        items = items_of(value, field)
        if not self.least <= len(items) <= self.most:
            check_range(f"number of {field}", len(items), least=self.least, most=self.most)
        return tuple([self.shape.read(item, field) for item in items]) if items else ()


class PairShape(Shape):
    def __init__(self, first: Shape, second: Shape) -> None:
        self.first = first
        self.second = second

    def read(self, value: object, field: str) -> object:
        items = items_of(value, field)
        if len(items) != 2:
            raise _wrong(field, "a list of 2 fields")
        return self.first.read(items[0], field), self.second.read(items[1], field)


class BlobPairs(Shape):
    """At most `most` names with values, which have at most `bytes_max` bytes together."""

    def __init__(self, most: int, bytes_max: int) -> None:
        self.pairs = ListShape(PairShape(Blob(1, bytes_max), Blob(0, bytes_max)), most)
        self.bytes_max = bytes_max

    def read(self, value: object, field: str) -> object:
        pairs: Any = self.pairs.read(value, field)
        size: int = sum([len(pair[0]) + len(pair[1]) for pair in pairs])
        check_range(f"bytes of {field}", size, least=0, most=self.bytes_max)
        return pairs


class NamedTupleShape(Shape):
    """A named tuple, with a shape for each field. The last `later` fields may all be missing,
    or only the last `latest` of them."""

    def __init__(
        self,
        of: type[tuple[object, ...]],
        *first: Shape,
        later: int = 0,
        latest: int = 0,
        **named: Shape,
    ) -> None:
        """The shapes in `named` follow `first`, with the names and the order of their fields."""
        kind, shapes = of, first + tuple(named.values())
        self.kind = kind
        self._latest = latest
        self.shapes = shapes
        self.names: tuple[str, ...] = cast("Any", kind)._fields
        assert len(shapes) == len(self.names), f"the fields of {kind} do not match its wire schema"
        assert tuple(named) == self.names[len(first) :], f"{kind} has the fields {self.names}"
        self.defaults = tuple(
            [cast("Any", kind)._field_defaults[name] for name in self.names[len(shapes) - later :]]
        )

    def read(self, value: object, field: str) -> object:
        items, shapes, names = items_of(value, field), self.shapes, self.names
        missing = len(shapes) - len(items)
        if missing and missing != len(self.defaults) and missing != self._latest:
            raise _wrong(field, f"a list of {len(shapes)} fields")
        fields = [shapes[at].read(items[at], names[at]) for at in range(len(items))]
        if missing:
            fields += self.defaults[-missing:]
        return build(self.kind, tuple(fields))


class Answer(Shape):
    """A named tuple that a node has made. Only `nested` fields are looked at, and fields that a
    later release has appended are left out. The last `later` fields may be missing."""

    def __init__(self, kind: type[tuple[object, ...]], later: int = 0, **nested: Shape) -> None:
        names: tuple[str, ...] = cast("Any", kind)._fields
        self.kind = kind
        self.length = len(names)
        self.least = len(names) - later
        self.defaults = [cast("Any", kind)._field_defaults[name] for name in names[self.least :]]
        self.nested = [(names.index(name), name, shape) for name, shape in nested.items()]

    def read(self, value: object, field: str) -> object:
        items = items_of(value, field)
        if len(items) == self.length and not self.nested:
            return build(self.kind, items)
        fields = list(items[: self.length])
        if len(fields) < self.length:
            if len(fields) < self.least:
                raise _wrong(field, f"a list of {self.length} fields")
            fields += self.defaults[len(fields) - self.least :]
        for at, name, shape in self.nested:
            fields[at] = shape.read(fields[at], name)
        return build(self.kind, tuple(fields))
