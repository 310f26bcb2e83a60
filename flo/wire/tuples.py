"""Makes named tuples without their constructors, which are interpreted in every build."""

from collections.abc import Callable
from typing import Any, Final, TypeVar

_T = TypeVar("_T")
_new: Final[Any] = tuple.__new__

build: Final[Callable[[type[_T], tuple[Any, ...]], _T]] = _new
"""`build(Value, (1, b"", False))` is `Value(1, b"")`, in a quarter of the time.

It takes every field, also those with a default, and checks nothing. So it is only for messages that
most requests make.
"""
