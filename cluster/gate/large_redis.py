"""Tells whether Redis clients have the limits of level 19."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import LARGE_REDIS, NEWEST, WRITE_MEMORY, release_of

if TYPE_CHECKING:
    from collections.abc import Callable

AFTER_UPGRADE: Final = (
    f"; the limit is higher after the upgrade of all nodes to Flo {release_of(LARGE_REDIS)}"
)
"""Ends a refusal below that level."""
_UNLIMITED_FROM_MIB: Final = 2048
_OTHER_WORK_MIB: Final = 448
_WRITE_MIB_MIN: Final = 384
"""Enough for the longest command that a small node accepts."""


def _newest() -> int:
    return NEWEST


class LargeRedisLimitsToggle:
    __slots__ = ("_is_allowed", "_limits_memory", "level", "memory_bytes")

    def __init__(self) -> None:
        self.level: Callable[[], int] = _newest
        """A level that all nodes know; a node sets it."""
        self.memory_bytes = _UNLIMITED_FROM_MIB << 20
        """The memory budget of the machine; a node sets it."""
        self._is_allowed = False
        self._limits_memory = False

    def is_allowed(self) -> bool:
        if not self._is_allowed:
            self._is_allowed = self.level() >= LARGE_REDIS
        return self._is_allowed

    def write_mib_max(self) -> int:
        """The memory limit that this node's writes carry; 0 for none."""
        mib = (self.memory_bytes + (1 << 19)) >> 20  # The shares of members were rounded down.
        if mib >= _UNLIMITED_FROM_MIB:
            return 0
        if not self._limits_memory:
            self._limits_memory = self.level() >= WRITE_MEMORY
        return max(mib - _OTHER_WORK_MIB, _WRITE_MIB_MIN) if self._limits_memory else 0
