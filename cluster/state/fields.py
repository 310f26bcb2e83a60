"""Types and ranges of command fields, for validation in one place."""

from __future__ import annotations

from typing import Final, NamedTuple, Protocol, TypeAlias, cast

from cluster.state.commands import CODE_AT, NESTED_ARGUMENTS_AT


class Field(Protocol):
    """The validator of one field of a command."""

    def allows(self, value: object) -> bool:
        """Whether a command with this value may be written to the log."""
        ...


class Number(NamedTuple):
    """An integer from `least` to `most`, both included."""

    least: int
    most: int
    optional: bool = False

    def allows(self, value: object) -> bool:
        if value is None:
            return self.optional
        return type(value) is int and self.least <= value <= self.most


class Bytes(NamedTuple):
    """A byte string of at most `most` bytes."""

    most: int
    optional: bool = False

    def allows(self, value: object) -> bool:
        if value is None:
            return self.optional
        return type(value) is bytes and len(value) <= self.most


class Flag(NamedTuple):
    """A boolean field."""

    def allows(self, value: object) -> bool:
        return type(value) is bool


class ListOf(NamedTuple):
    """A list of at most `most` items; each is a list or tuple with exactly these fields."""

    fields: tuple[Field, ...]
    most: int

    def allows(self, value: object) -> bool:
        if not isinstance(value, (list, tuple)):
            return False
        items = cast("list[object] | tuple[object, ...]", value)
        return len(items) <= self.most and all(is_row(item, self.fields) for item in items)


class SequenceOf(NamedTuple):
    """A list or tuple of at most `most` values that `field` allows."""

    field: Field
    most: int

    def allows(self, value: object) -> bool:
        if not isinstance(value, (list, tuple)):
            return False
        items = cast("list[object] | tuple[object, ...]", value)
        return len(items) <= self.most and all(self.field.allows(item) for item in items)


class CommandListField(NamedTuple):
    """Validates a list of at most `most` nested commands. Each is an operation code and its
    arguments, without the session fields."""

    layouts: dict[object, tuple[Field, ...]]
    most: int

    def allows(self, value: object) -> bool:
        if not isinstance(value, (list, tuple)):
            return False
        commands = cast("list[object] | tuple[object, ...]", value)
        return len(commands) <= self.most and all(map(self._allows_one, commands))

    def _allows_one(self, command: object) -> bool:
        if not isinstance(command, (list, tuple)) or not command:
            return False
        fields = cast("list[object] | tuple[object, ...]", command)
        layout = self.layouts.get(fields[CODE_AT]) if type(fields[CODE_AT]) is int else None
        return layout is not None and is_row(fields[NESTED_ARGUMENTS_AT:], layout)


def is_row(value: object, fields: tuple[Field, ...]) -> bool:
    """Whether `value` is a list or tuple whose items match `fields`."""
    if not isinstance(value, (list, tuple)):
        return False
    items = cast("list[object] | tuple[object, ...]", value)
    if len(items) != len(fields):
        return False
    for at, field in enumerate(fields):  # noqa: SIM110 - a generator takes twice as long
        if not field.allows(items[at]):
            return False
    return True


Layout: TypeAlias = tuple[Field, ...]
"""The fields of one command."""

U8 = Number(0, 2**8 - 1)
U16 = Number(0, 2**16 - 1)
U32 = Number(0, 2**32 - 1)
U64 = Number(0, 2**64 - 1)
I64 = Number(-(2**63), 2**63 - 1)
OPTIONAL_U64 = Number(0, 2**64 - 1, optional=True)
FLAG = Flag()
ANY_BYTES = Bytes(1 << 62)
"""A byte string of any length. Reads use it for names, since an overlong name just finds
nothing."""
ANY_INT = Number(-(2**63), 2**64 - 1)
NAME = Bytes(4096)
VALUE = Bytes(1 << 31)
HEAD: Layout = (U64, U64, U64, U64)
"""The layout of every command's first fields: operation code, session id, sequence number, and the
lowest sequence number that the client still waits for (floor)."""

# A row as the scan of a table yields it.
ROW_KEY_AT: Final = 0
ROW_VALUE_AT: Final = 1
