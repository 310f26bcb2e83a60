"""Combines the results of several partitions into one response."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.gate.refusals import SCANS_FULL, refusal_of, values_too_long
from cluster.primitives.view import bytes_in
from cluster.state.commands import STATUS_AT
from cluster.util.byte_budget import LARGE_BYTES
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.operation import Answer
    from cluster.routing.calls import Outcome
    from cluster.util.byte_budget import ByteBudget


class ResultGatherer:
    """Waits for a result of each partition; the first refusal answers the whole request.

    `budget` is the byte budget for results that are kept until the last partition has answered.
    """

    def __init__(
        self,
        count: int,
        budget: ByteBudget,
        gathered: Callable[[dict[int, tuple[object, ...]]], None],
        refused: Callable[[Answer], None],
    ) -> None:
        self._asks_nobody = count == 0
        self._missing = count
        self._budget = budget
        self._held_bytes = 0
        self._gathered = gathered
        self._refused = refused
        self._results: dict[int, tuple[object, ...]] = {}

    def start(self) -> None:
        """Call this after all `slot` calls: with no partition at all, it answers at once."""
        if self._asks_nobody:
            self._gathered({})

    def slot(self, partition: int) -> Callable[[Outcome], None]:
        """Returns the callback for the result of a partition."""

        def done(outcome: Outcome) -> None:
            if self._missing <= 0:
                return
            refusal = outcome if isinstance(outcome, Refusal) else None
            if refusal is None and not isinstance(outcome, Refusal) and outcome[STATUS_AT] != 0:
                refusal = refusal_of(outcome)
            nbytes = bytes_in(outcome)
            if refusal is None and not self._budget.has(nbytes):
                is_alone = self._budget.taken == self._held_bytes and nbytes > LARGE_BYTES
                refusal = values_too_long(self._budget.bytes_max) if is_alone else SCANS_FULL
            if refusal is not None:
                self._missing = 0
                self._end()
                self._refused(refusal)
            elif not isinstance(outcome, Refusal):
                self._results[partition] = outcome
                self._budget.take(nbytes)
                self._held_bytes += nbytes
                self._missing -= 1
                if not self._missing:
                    results = self._results
                    self._end()  # First: a scan may ask the partitions again.
                    self._gathered(results)

        return done

    def replace(self, partition: int, result: tuple[object, ...]) -> None:
        """Puts a shorter result in the place of one that is kept."""
        if partition in self._results:
            freed = bytes_in(self._results[partition]) - bytes_in(result)
            self._results[partition] = result
            self._budget.give(freed)
            self._held_bytes -= freed

    def _end(self) -> None:
        self._results = {}
        self._budget.give(self._held_bytes)
        self._held_bytes = 0
