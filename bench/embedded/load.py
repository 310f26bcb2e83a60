"""The load that both systems get."""

from collections.abc import Callable, Iterator
from itertools import cycle
from time import perf_counter

IN_FLIGHT = 64
VALUE = bytes(128)
KEYS = [f"key-{number}" for number in range(1000)]


class Stopwatch:
    """Hands out keys for `seconds`."""

    def __init__(self, seconds: float) -> None:
        self._keys = cycle(KEYS)
        self._count = 0
        self._began = perf_counter()
        self._until = self._began + seconds

    def __iter__(self) -> Iterator[str]:
        while not self._count or perf_counter() < self._until:
            self._count += 1
            yield next(self._keys)

    def rate(self) -> float:
        """Puts per second, once all are acknowledged."""
        return self._count / (perf_counter() - self._began)


def one_caller(put: Callable[[str, bytes], object], seconds: float) -> float:
    """Puts per second of a blocking `put`."""
    stopwatch = Stopwatch(seconds)
    for key in stopwatch:
        put(key, VALUE)
    return stopwatch.rate()
