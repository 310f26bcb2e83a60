"""The view of a partition that a read gets: a consistent state, and the current time."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeAlias, cast

from cluster.levels import FIRST
from cluster.state.timers import NEVER_MS
from cluster.state.yield_points import NO_YIELD_POINTS

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.primitives.usage.meter import UsageMeter
    from cluster.primitives.usage.quotas import Quotas
    from cluster.state.recent import RecentKeyChanges
    from cluster.state.store import ReadTransaction

Result: TypeAlias = tuple[object, ...]
"""`(0, ...)` for success, `(reason, ...)` for a refusal. Arguments and results are plain tuples,
since nodes forward them unchanged to and from the leader."""


class ClockBehindError(Exception):
    """A key or timer is due by the leader's clock, but not yet by the applied time.

    All replicas must see it expire at the same place in the log, so an entry with the current time
    is committed first, and the read runs again.
    """


class ReadView:
    """A consistent view of a partition's state. With `now_ms` None, reads use the applied time.

    No timer is due before `timers_due_ms`. `level` is that of the partition, and `recent` has the
    latest changes of its keys.
    """

    __slots__ = (
        "_now_ms",
        "_recent",
        "_stamp_ms",
        "_timers_due_ms",
        "_txn",
        "applied_index",
        "level",
        "meter",
        "partition",
        "partition_count",
        "quotas",
        "yield_points",
    )

    def __init__(
        self,
        txn: ReadTransaction,
        stamp_ms: int,
        now_ms: int | None,
        timers_due_ms: int = NEVER_MS,
        *,
        level: int = FIRST,
        recent: RecentKeyChanges | None = None,
    ) -> None:
        self._txn = txn
        self._recent = recent
        self.level = level
        self.partition = 0
        self.partition_count = 1
        self.applied_index = 0
        self.meter: UsageMeter | None = None
        self.quotas: Quotas | None = None
        self.yield_points = NO_YIELD_POINTS
        """Where a read that may be long counts its steps."""
        self._timers_due_ms = timers_due_ms
        self._stamp_ms = stamp_ms
        self._now_ms = stamp_ms if now_ms is None else now_ms

    @property
    def txn(self) -> ReadTransaction:
        return self._txn

    @property
    def recent(self) -> RecentKeyChanges:
        assert self._recent is not None, "this read view does not track recent changes"
        return self._recent

    @property
    def stamp_ms(self) -> int:
        """The applied time: that of the last applied entry."""
        return self._stamp_ms

    @property
    def now_ms(self) -> int:
        """The current time by the leader's clock, or the applied time."""
        return self._now_ms

    def check_timers(self) -> None:
        """Raises `ClockBehindError` when a delay or lease has ended that the state still shows.

        An entry runs a limited number of timers. If some are left, the read shows the state without
        them.
        """
        if self._stamp_ms < self._timers_due_ms <= self._now_ms:
            raise ClockBehindError

    def check_time(self, expires_at_ms: int) -> None:
        """Raises `ClockBehindError` when this time has passed but the state does not know it
        yet."""
        if 0 < expires_at_ms <= self._now_ms:
            raise ClockBehindError


def bytes_in(found: object) -> int:
    """Approximate size of a result: its keys and values, at any depth."""
    if type(found) is bytes:
        return len(found)
    size = 0
    if isinstance(found, (tuple, list)):
        for each in cast("Sequence[object]", found):
            size += bytes_in(each)
    return size
