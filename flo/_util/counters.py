"""Values that may be counters, in the results of reads."""

from typing import TypeVar

from flo._codec.readable import Readable
from flo.wire.counters import number_of


class MayCount(Readable):
    """Base class of read results that adds `counter`, which does not affect equality or `repr`."""

    value: bytes
    _is_counter = False

    @property
    def counter(self) -> int | None:
        """The value as an integer if `incr` wrote it, otherwise None.

        Also None for decimal text, which `into(int)` reads, and for a counter that was last
        incremented before Flo 0.4.0.
        """
        return number_of(self.value) if self._is_counter else None

    def _data(self) -> bytes:
        return b"%d" % number_of(self.value) if self._is_counter else self.value


_C = TypeVar("_C", bound=MayCount)


def marked(result: _C, *, is_counter: bool) -> _C:
    """The result, with the mark of a counter if it is one."""
    if is_counter:
        result._is_counter = True
    return result
