"""Chooses the functions for which a worker asks, so that a backlog of one starves no other.

The cluster hands out runs by priority, and then by age. So after each *usual* take that leaves a
backlog, an *extra* take asks only for functions that have had no run in the present round. The
worker keeps such a run unless its priority is lower than that of the backlog.
"""

from collections.abc import Collection, Iterable
from typing import Generic, TypeVar

IDLE_S = 0.25
"""How long extra takes leave out a function that had no ready run."""
OUTRANKED_S = 1.0
"""The same for one whose runs had a lower priority."""
_PAUSE_PER_CHECK = 20
"""The pause after a check of priorities, in multiples of its duration; at most `IDLE_S`."""
_SHORT_TAKES_MAX = 16
"""Large runs fill a response before its limit, so this many short ones count as a backlog too."""

_Name = TypeVar("_Name")


class FunctionRoundRobin(Generic[_Name]):
    def __init__(self, names: Iterable[_Name]) -> None:
        self._resting_until = dict.fromkeys(names, 0.0)
        self._unserved: set[_Name] = set()
        """Those that have had no turn in this round."""
        self._backlog: Collection[_Name] = ()
        """The functions of the latest usual take."""
        self._short_takes = 0
        self._is_extra_due = False
        self._paused_until = 0.0

    def extra(self, now_s: float) -> set[_Name]:
        """The functions of the next take; none if that is a usual one."""
        if not self._is_extra_due or now_s < self._paused_until:
            return set()
        if not self._unserved:
            rested = (name for name, until in self._resting_until.items() if until <= now_s)
            self._unserved = {name for name in rested if name not in self._backlog}
        return set(self._unserved)

    def note_usual(self, served: Collection[_Name], *, is_full: bool) -> None:
        self._backlog = served
        self._unserved.difference_update(served)
        self._short_takes = self._short_takes + 1 if served and not is_full else 0
        self._is_extra_due = is_full or self._short_takes == _SHORT_TAKES_MAX
        self._short_takes %= _SHORT_TAKES_MAX

    def note_extra(
        self, served: Collection[_Name], taken_s: float, now_s: float, *, is_outranked: bool
    ) -> None:
        """`served` have had runs that the worker keeps. Their check has begun at `taken_s`."""
        self._is_extra_due = False
        self._paused_until = now_s + min(_PAUSE_PER_CHECK * (now_s - taken_s), IDLE_S)
        self._unserved.difference_update(served)
        if is_outranked or not served:
            until = now_s + (OUTRANKED_S if is_outranked else IDLE_S)
            self._resting_until.update(dict.fromkeys(self._unserved, until))
            self._unserved.clear()

    def note_given_back(self, name: _Name, *, was_extra: bool) -> None:
        """A run has found no free place, so the next take is of the same kind as its own."""
        self._is_extra_due = was_extra
        if was_extra:
            self._unserved.add(name)
            self._paused_until = 0.0
