"""Models the cost of an operation: cost = command + entry / batch + byte * bytes + turn /
outstanding.

Each command and each log entry has a fixed cost, and so has each byte that is sent, written and
stored. Concurrent operations share the turns of the nodes, with their messages and syncs, whatever
their partition.
"""

from collections.abc import Sequence
from typing import NamedTuple


class CostSample(NamedTuple):
    """One measured row."""

    batch: float
    """Commands in one log entry."""
    outstanding: int
    value_bytes: int
    cost_ms: float
    """CPU time of all nodes for one operation."""


class CpuCosts(NamedTuple):
    """In milliseconds of CPU time of all nodes."""

    command: float
    entry: float
    byte: float
    turn: float = 0.0
    """0 if the rows do not separate turns from entries: with a single partition they are the
    same."""

    def of(self, batch: float, outstanding: float, value_bytes: float) -> float:
        """The cost of one operation."""
        return self.command + self.entry / batch + self.byte * value_bytes + self.turn / outstanding

    def error(self, seen: CostSample) -> float:
        """The relative error of the prediction; positive if it is too high."""
        return self.of(seen.batch, seen.outstanding, seen.value_bytes) / seen.cost_ms - 1


class CannotFitError(ValueError):
    """The rows do not separate the costs; the message says what is missing."""


def fit(seen: Sequence[CostSample]) -> CpuCosts:
    """Fits the costs by least squares of the relative errors. Raises CannotFitError.

    Relative, so that cheap operations count as much as those with large values.
    """
    rows = [
        [value / each.cost_ms for value in _factors(each.batch, each.value_bytes, each.outstanding)]
        for each in seen
    ]
    found = _least_squares(rows) or _least_squares([row[:-1] for row in rows])
    if found is None:
        raise CannotFitError(
            "the cost model needs results with different batch sizes and value sizes"
        )
    return CpuCosts(*found)


def _factors(batch: float, value_bytes: float, outstanding: float) -> tuple[float, ...]:
    """The factors of the costs, in their order."""
    return 1.0, 1 / batch, value_bytes, 1 / outstanding


_ALIKE = 1e-4
"""Threshold for the share of a column that earlier ones do not predict."""


def _least_squares(rows: list[list[float]]) -> list[float] | None:
    """Coefficients of the columns for results closest to 1 in each row, by the normal equations.

    None if earlier columns nearly predict another one.
    """
    columns = [list(column) for column in zip(*rows, strict=True)]
    if not columns:
        return None
    # Their magnitudes differ greatly, so scale each column by its length, and undo this at the end.
    lengths = [sum(value**2 for value in column) ** 0.5 for column in columns]
    scaled = [
        [value / length for value in column]
        for column, length in zip(columns, lengths, strict=True)
    ]
    equations = [[*(_product(one, other) for other in scaled), sum(one)] for one in scaled]
    for at, own in enumerate(equations):
        if own[at] < _ALIKE:
            return None
        for number, row in enumerate(equations):
            if number != at:
                factor = row[at] / own[at]
                equations[number] = [
                    value - factor * each for value, each in zip(row, own, strict=True)
                ]
    return [
        row[-1] / row[at] / length
        for at, (row, length) in enumerate(zip(equations, lengths, strict=True))
    ]


def _product(one: list[float], other: list[float]) -> float:
    return sum(left * right for left, right in zip(one, other, strict=True))
