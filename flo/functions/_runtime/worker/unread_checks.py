"""Decides which ended runs a worker checks for unread messages.

A check is a read, which adds a sixth to the cost of a short run. So the runs of functions that get
no messages are only sampled.
"""

from collections.abc import Callable
from time import monotonic

SAMPLES_PER_S = 5
"""For each function."""


class UnreadMessageChecks:
    def __init__(self, clock: Callable[[], float] = monotonic) -> None:
        self._clock = clock
        self._expected: set[bytes] = set()
        self._second = 0
        self._samples: dict[bytes, int] = {}

    def expect(self, function: bytes) -> None:
        """A run of the function has asked for a message, or has left one unread."""
        self._expected.add(function)

    def admits(self, function: bytes) -> bool:
        if function in self._expected:
            return True
        if (second := int(self._clock())) != self._second:
            self._second = second
            self._samples.clear()
        count = self._samples[function] = self._samples.get(function, 0) + 1
        return count <= SAMPLES_PER_S
