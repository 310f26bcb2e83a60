"""The metrics by function: runs by state, the wait of the oldest ready run, and ends by outcome."""

from heapq import heappush, heappushpop
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.primitives.runs.functions import LINE_BYTES
from cluster.primitives.runs.record import CANCELLED, COMPLETED, read_run
from cluster.state.checksum import unseal
from cluster.state.store import Table
from flo.wire.run_terms import RunState

if TYPE_CHECKING:
    from cluster.monitor.records import Name
    from cluster.primitives.runs.functions import Function
    from cluster.state.store import ReadTransaction

FUNCTIONS_MAX = 500
"""Functions that have series of their own, in each metric of a node."""
_IDLE_S: Final = 3600.0
"""After so long without an end, a function may lose its counters to another one."""
_FIRSTS_MAX: Final = 16
"""Ready runs that are read for one function in one partition."""
_STATES: Final = len(RunState)
_OUTCOMES: Final = _STATES - COMPLETED
OTHERS: Final = (b"", b"")
"""Stands for the functions without counters of their own."""

Seen: TypeAlias = dict[tuple[int, bytes, int], int]
"""By partition, number of a run and its task: when it was first seen ready."""


class FunctionRunCounts:
    """What one survey has found in the `partitions` that the node led."""

    def __init__(self, before: Seen) -> None:
        self.partitions: set[int] = set()
        self.shown: list[tuple[int, Name, list[int]]] = []
        """Rank, name and numbers: the runs in each state, then the longest wait in ms."""
        self.omitted = 0
        self.seen: Seen = {}
        self._before = before
        self._unranked: dict[Name, list[int]] = {}

    def add(
        self, number: int, txn: "ReadTransaction", name: "Name", function: "Function", now_ms: int
    ) -> None:
        if not any(function.counts):
            return
        self.partitions.add(number)
        numbers = self._unranked.setdefault(name, [0] * (_STATES + 1))
        for state, count in enumerate(function.counts):
            numbers[state] += count
        for key in _first_runs(txn, function):
            numbers[_STATES] = max(numbers[_STATES], self._waited_ms(number, txn, key, now_ms))

    def _waited_ms(self, number: int, txn: "ReadTransaction", key: bytes, now_ms: int) -> int:
        run = read_run(txn, key)
        if run is None:
            return 0
        if run.change == 1:
            return now_ms - run.created_ms
        # A record does not say when a delay, a backoff or a wait has ended.
        place = (number, run.number, run.task)
        since_ms = self._before.get(place, now_ms)
        self.seen[place] = since_ms
        return now_ms - since_ms

    def rank_next(self) -> bool:
        """Decides whether one more function is shown; false when none is left."""
        if not self._unranked:
            return False
        name, numbers = self._unranked.popitem()
        rank = sum(numbers[:_STATES]) - numbers[COMPLETED] - numbers[CANCELLED]
        if len(self.shown) < FUNCTIONS_MAX:
            heappush(self.shown, (rank, name, numbers))
        else:
            heappushpop(self.shown, (rank, name, numbers))
            self.omitted += 1
        return True


def _first_runs(txn: "ReadTransaction", function: "Function") -> list[bytes]:
    """The key of the oldest run of each line and priority."""
    found: list[bytes] = []
    blocked = function.blocked_line()
    for line in function.lines:
        inverted_priority = 256 if line == blocked else 0
        while inverted_priority < 256 and len(found) < _FIRSTS_MAX:
            start, inverted_priority = line + bytes([inverted_priority]), 256
            for key, row in txn.scan(Table.LINES, start):
                if key.startswith(line):
                    found.append(unseal(Table.LINES, key, row))
                    inverted_priority = key[LINE_BYTES] + 1
                break
    return found


class FinishedRunCounts:
    """The runs that have ended while this node led their partition."""

    def __init__(self) -> None:
        self.totals: dict[Name, list[int]] = {OTHERS: [0] * _OUTCOMES}
        """By `RunState`, from `COMPLETED` on."""
        self._ended_at: dict[Name, float] = {}
        """The latest end of each function with counters, the longest ago first."""

    def add(self, name: "Name", state: int, count: int, now: float) -> None:
        if name not in self._ended_at and len(self._ended_at) >= FUNCTIONS_MAX:
            idle = next(iter(self._ended_at))
            if now - self._ended_at[idle] < _IDLE_S:
                self.totals[OTHERS][state - COMPLETED] += count
                return
            del self._ended_at[idle]
            del self.totals[idle]
        self._ended_at.pop(name, None)
        self._ended_at[name] = now
        self.totals.setdefault(name, [0] * _OUTCOMES)[state - COMPLETED] += count
