"""Logs the elections and votes of a node's replicas.

When a node fails, many partitions do the same for the same reason, so equal events share a line.
At the level debug, each event has a line of its own, at once.
"""

import logging
from typing import TYPE_CHECKING, Final

from cluster.findings.rows import listed

if TYPE_CHECKING:
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.raft")

_COLLECT_S: Final = 0.1
"""How long an event is buffered, so that equal events of other partitions can share its log
line."""
_FLUSH_EVERY_S: Final = 1.0
"""The minimum interval between two batches of log lines while elections continue."""


class ElectionEventLogger:
    """Merges equal election events of several partitions into one log line. Call `tick` often, and
    `flush` at shutdown."""

    def __init__(self, clock: "Clock") -> None:
        self._clock = clock
        self._pending: dict[tuple[int, str], list[tuple[int, int]]] = {}
        """Election events that wait to be logged. Maps each (log level, event) to the (partition,
        term) pairs that will share one line."""
        self._flush_at = 0.0

    def add(self, partition: int, term: int, event: str, level: int = logging.INFO) -> None:
        if logger.isEnabledFor(logging.DEBUG):
            _write(level, event, [(partition, term)])
        elif logger.isEnabledFor(level):
            if not self._pending:
                self._flush_at = max(self._flush_at, self._clock.monotonic() + _COLLECT_S)
            self._pending.setdefault((level, event), []).append((partition, term))

    def tick(self) -> None:
        if self._pending and self._clock.monotonic() >= self._flush_at:
            self.flush()

    def flush(self) -> None:
        if self._pending:
            pending, self._pending = self._pending, {}
            self._flush_at = self._clock.monotonic() + _FLUSH_EVERY_S
            for (level, event), places in pending.items():
                _write(level, event, places)


def _write(level: int, event: str, places: list[tuple[int, int]]) -> None:
    partitions = sorted({partition for partition, _ in places})
    terms = sorted({term for _, term in places})
    logger.log(
        level,
        "%s, %s: %s",
        listed("partition", partitions),
        listed("term", terms),
        event,
        extra={"fields": {"partitions": partitions, "terms": terms}},
    )
