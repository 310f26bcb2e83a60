"""Values that may be counters, in the results of reads."""

from typing import TypeVar

from flo.wire.counters import number_of


class MaybeCounter:
    """A result with a value that may be a counter.

    This is no field, so that results compare and print as they did before.
    """

    value: bytes
    _is_counter = False

    @property
    def counter(self) -> int | None:
        """The number, if `incr` has written the value; None for any other value.

        Values from before Flo 0.4.0 count as others until their next `incr`.
        """
        return number_of(self.value) if self._is_counter else None


_C = TypeVar("_C", bound=MaybeCounter)


def marked(result: _C, *, is_counter: bool) -> _C:
    """The result, with the mark of a counter if it is one."""
    if is_counter:
        result._is_counter = True
    return result
