"""Adaptive limits on the commands and reads that may wait in a partition.

A fixed number of commands would be too low for a fast machine, and too high for a slow one, where
clients would time out first. So each partition measures how long its commands take: the number (and
bytes) ahead of a command, divided by the time until it is done, gives the throughput, and the limit
is what gets done within `wait_s`. Reads have a limit of their own.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.config.node import Limits

_COMMANDS_FIRST, _COMMANDS_LEAST = 4096, 256
_BYTES_FIRST, _BYTES_LEAST = 4 << 20, 1 << 20
"""The initial and the minimum value of the adaptive limit on a partition's queued bytes. The pair
above does the same for the number of queued commands."""


class AdaptiveQueueLimit:
    """Limits on the number and bytes of a partition's waiting requests, adapted to its throughput.
    They never exceed `commands_max` and `bytes_max`."""

    __slots__ = ("_bytes", "_bytes_max", "_commands", "_commands_max", "_wait_s")

    def __init__(self, *, commands_max: int, bytes_max: int, wait_s: float) -> None:
        self._commands_max = commands_max
        self._bytes_max = bytes_max
        self._wait_s = wait_s
        self._commands = min(_COMMANDS_FIRST, commands_max)
        self._bytes = min(_BYTES_FIRST, bytes_max)

    @classmethod
    def of(cls, limits: "Limits") -> "AdaptiveQueueLimit":
        """Creates a queue limit from the node's settings."""
        return cls(
            commands_max=limits.partition_commands_max,
            bytes_max=limits.partition_bytes_max,
            wait_s=limits.partition_wait_s,
        )

    def allows(self, waiting: int, nbytes: int = 0) -> bool:
        """Whether another command may wait behind `waiting` others; `nbytes` includes the new
        one."""
        return not waiting or (waiting < self._commands and nbytes <= self._bytes)

    def done(self, waiting: int, nbytes: int, seconds: float) -> None:
        """Adjusts the limits: a command that was proposed when `waiting` commands of `nbytes` were
        unfinished took `seconds`."""
        share = self._wait_s / max(seconds, 0.001)
        most = max(_COMMANDS_LEAST, int(waiting * share))
        # The first commands of a flood are done before the other partitions compete for the
        # processor. So a high limit at most doubles what was really done.
        most = min(most, max(2 * waiting, _COMMANDS_FIRST))
        if share >= 1 and 2 * waiting <= self._commands:
            # A short queue proves that this much is possible, not that more is impossible: never
            # lower the limit here.
            most = max(self._commands, most)
        self._commands = min(most, self._commands_max)
        most = max(_BYTES_LEAST, int(nbytes * share))
        if share >= 1 and 2 * nbytes <= self._bytes:
            most = max(self._bytes, min(most, _BYTES_FIRST))
        self._bytes = min(most, self._bytes_max)
