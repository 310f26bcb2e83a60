"""Tells whether Redis clients have the limits of level 19."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import LARGE_REDIS, NEWEST, release_of

if TYPE_CHECKING:
    from collections.abc import Callable

AFTER_UPGRADE: Final = (
    f"; the limit is higher after the upgrade of all nodes to Flo {release_of(LARGE_REDIS)}"
)
"""Ends a refusal below that level."""


def _newest() -> int:
    return NEWEST


class RedisLimitsSwitch:
    __slots__ = ("_is_allowed", "level")

    def __init__(self) -> None:
        self.level: Callable[[], int] = _newest
        """A level that all nodes know; a node sets it."""
        self._is_allowed = False

    def is_allowed(self) -> bool:
        if not self._is_allowed:
            self._is_allowed = self.level() >= LARGE_REDIS
        return self._is_allowed
