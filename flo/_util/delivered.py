"""Messages and records that know where they can be acknowledged."""

from collections.abc import Iterable
from typing import TypeAlias

from flo._codec.readable import Readable

Origin: TypeAlias = tuple[bytes, ...]
"""Namespace and queue; or namespace, stream, group and consumer."""


class Delivered(Readable):
    """Base class of messages and records. Copies and pickles leave out where they came from."""

    __slots__ = ("_origin",)

    _origin: Origin

    def __getstate__(self) -> object:
        return vars(self)


def set_origin(delivered: Iterable[Delivered], *origin: bytes) -> None:
    for each in delivered:
        each._origin = origin
