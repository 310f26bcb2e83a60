"""The record of a function, and the lines in which its ready runs stand.

A *line* holds the runs that the same workers may take. Its key is the function's number, the digest
of a demand, a version, and whether the runs are suspects or large. A row of LINES is `line +
inverted priority + number -> id`, and one of LISTED `function's number + inverted number -> id`.
While runs wait for their favourite worker, the digest of its name is mixed into that of the demand.

The ready runs of all functions of the engine stand in two lines without a function: `engine_line`.
"""

from __future__ import annotations

from functools import lru_cache
from hashlib import blake2b
from typing import Any, Final

from cluster.levels import ENGINE
from cluster.primitives.objects import object_key
from cluster.primitives.runs.record import LARGE, Run
from cluster.state.packing import pack, unpack
from flo.wire.messages.engine_terms import MARK
from flo.wire.messages.run_rules import (
    CancelOnEventRule,
    FunctionRunSettings,
    RunSchedulingRules,
    row_of_rules,
)
from flo.wire.run_terms import LABEL_SETS_MAX, READS_LARGE, CrashedRunFilter, RunState

LINE_BYTES: Final = 21
_INVERTED: Final = bytes(range(255, -1, -1))
_ACTION: Final = b"a"
"""The kind of a function that any worker may serve."""
_BLOCKED: Final = b"\xff" * 8 + bytes(5)
_SUSPECT: Final = 1
_LARGE: Final = 2
OF_LANES: Final = 4
"""Marks a line whose rows are the first runs of the queues of lanes; see `lanes.py`."""
_TOO: Final = int(CrashedRunFilter.TOO)
_ONLY: Final = int(CrashedRunFilter.ONLY)
_STATES: Final = len(RunState)
NO_RULES: Final = RunSchedulingRules()
_RULES_CANCEL_ON_AT: Final = 8
FUNCTIONS: Final = b"\x00f"
"""Begins each `function_key`."""
ENGINE_TOPIC: Final = b"\x00fengine"
"""That of takes which wait for runs of the engine."""
WORKER_TOPIC: Final = b"\x00w"
"""With a worker's name: that of its takes."""

# The stored record, which may end before either of the last two.
_NUMBER_AT: Final = 0
_SETTINGS_AT: Final = 1
_ABOUT_AT: Final = 2
_REVISION_AT: Final = 3
_DELETED_AT: Final = 4
_COUNTS_AT: Final = 5
_DEMANDS_AT: Final = 6
_LINES_AT: Final = 7
_RULES_AT: Final = 8
_PASSED_AT: Final = 9


class Function:
    def __init__(self, number: bytes, settings: FunctionRunSettings, about: bytes) -> None:
        self.number = number
        self.settings = settings
        self.about = about
        self.rules = NO_RULES
        self.revision = 1
        self.deleted = False
        self.counts = [0] * _STATES
        self.demands: dict[bytes, tuple[tuple[bytes, ...], int]] = {}
        """By digest: the labels, and how many unfinished runs ask for them."""
        self.lines: dict[bytes, int] = {}
        """The lengths of the lines that are not empty. The row of a lane counts its ready runs."""
        self.passed = 0
        """How often takes have passed over the lane whose turn it is; see `turns.py`."""

    def encode(self) -> bytes:
        defined = (self.number, self.settings, self.about, self.revision, self.deleted)
        ruled: tuple[object, ...] = () if self.rules is NO_RULES else (row_of_rules(self.rules),)
        if self.passed:
            ruled = (*ruled, self.passed)
        return pack((*defined, self.counts, self.demands, self.lines, *ruled))

    def add_demand(self, labels: tuple[bytes, ...], version: int, level: int) -> bytes:
        """Counts an unfinished run, and returns its demand; nothing if there are too many."""
        if self.rules.engine:
            labels, version = (), 0
        elif labels and level >= ENGINE:
            labels = tuple([each for each in labels if not each.startswith(MARK)])
        demand = _demand_of(labels, version)
        known = self.demands.get(demand)
        if known is None and len(self.demands) >= LABEL_SETS_MAX:
            return b""
        self.demands[demand] = (labels, 1 if known is None else known[1] + 1)
        return demand

    def remove_demand(self, demand: bytes) -> None:
        labels, count = self.demands[demand]
        if count == 1:
            del self.demands[demand]
        else:
            self.demands[demand] = (labels, count - 1)

    def line_of(self, run: Run) -> bytes:
        demand = _mixed(run.demand, run.favourite) if run.due_ms else run.demand
        flags = (_LARGE if run.size_class == LARGE else 0) | (_SUSPECT if run.suspect else 0)
        return self.number + demand + (run.version << 8 | flags).to_bytes(5, "big")

    def lines_for(
        self, worker: bytes, labels: set[bytes], version: int | None, suspects: int, cache: bytes
    ) -> list[bytes]:
        """The lines with runs for a worker, or for the cache of its process."""
        found: list[bytes] = []
        for line in self.lines:
            demand = self.demands.get(line[8:16]) or self.demands.get(_mixed(line[8:16], worker))
            if demand is None and cache:
                demand = self.demands.get(_mixed(line[8:16], cache))
            if (
                demand is not None
                and (suspects == _TOO or bool(line[20] & _SUSPECT) == (suspects == _ONLY))
                and (not line[20] & _LARGE or READS_LARGE in labels)
                and (version is None or version_of(line) <= version)
                and labels.issuperset(demand[0])
            ):
                found.append(line)
        return found

    def blocked_line(self) -> bytes:
        """No demand has its digest, so no take finds it."""
        return self.number + _BLOCKED

    def blocked_key(self, position: int) -> bytes:
        return self.blocked_line() + position.to_bytes(8, "big")

    def listed_key(self, number: bytes) -> bytes:
        return self.number + number.translate(_INVERTED)


@lru_cache(maxsize=256)
def _demand_of(labels: tuple[bytes, ...], version: int) -> bytes:
    return blake2b(pack((labels, version)), digest_size=8).digest()


def _mixed(demand: bytes, worker: bytes) -> bytes:
    """Mixing the same worker in again gives the demand back."""
    mask = int.from_bytes(blake2b(worker, digest_size=8).digest(), "big")
    return (int.from_bytes(demand, "big") ^ mask).to_bytes(8, "big")


def decode_function(body: bytes) -> Function:
    row: Any = unpack(body)
    function = Function(row[_NUMBER_AT], FunctionRunSettings(*row[_SETTINGS_AT]), row[_ABOUT_AT])
    function.revision, function.deleted = row[_REVISION_AT], row[_DELETED_AT]
    function.counts = list(row[_COUNTS_AT])
    function.demands, function.lines = row[_DEMANDS_AT], row[_LINES_AT]
    if len(row) > _RULES_AT:
        function.rules = rules_of(row[_RULES_AT])
        function.passed = row[_PASSED_AT] if len(row) > _PASSED_AT else 0
    return function


def rules_of(row: tuple[Any, ...]) -> RunSchedulingRules:
    """Rules as a command or a record has them."""
    rules = RunSchedulingRules(*row)._replace(
        cancel_on=tuple([CancelOnEventRule(*each) for each in row[_RULES_CANCEL_ON_AT]])
    )
    return NO_RULES if rules == NO_RULES else rules


def engine_line(*, suspect: bool) -> bytes:
    return int(suspect).to_bytes(LINE_BYTES, "big")


@lru_cache(maxsize=1024)
def function_key(namespace: bytes, name: bytes) -> bytes:
    """The full key of a function's record, and the topic of takes that wait for its runs."""
    return object_key(b"f", namespace, _ACTION + name)


def line_key(line: bytes, run: Run) -> bytes:
    return line + _INVERTED[run.priority : run.priority + 1] + run.number


def version_of(line: bytes) -> int:
    return int.from_bytes(line[16:20], "big")
