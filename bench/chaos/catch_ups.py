"""Measures how long replicas that were cut off take to catch up. The failover bound excludes it."""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress

from bench.chaos.inspection import Document, status_of

_POLL_S = 0.1


class CatchUpMeter:
    """A catch-up begins when the partition has a leader, and ends when all nodes have applied what
    was committed at the first reading. One that never ends has no span, and so excuses nothing."""

    def __init__(self) -> None:
        self.spans: dict[int, tuple[float, float]] = {}
        """By partition."""
        self._targets: dict[int, int] = {}
        self._began_s: dict[int, float] = {}

    async def watch(self, ports: Sequence[int], now_s: Callable[[], float]) -> None:
        """Returns when no replica is behind."""
        while True:
            with suppress(OSError, RuntimeError):
                if not self.add([await status_of(port) for port in ports], now_s()):
                    return
            await asyncio.sleep(_POLL_S)

    def add(self, statuses: Sequence[Document], now_s: float) -> bool:
        """Takes one reading of all nodes. Returns whether a replica is still behind."""
        replicas: defaultdict[int, list[Document]] = defaultdict(list)
        for status in statuses:
            for row in status["partitions"]:
                replicas[row["partition"]].append(row)
        is_behind = False
        for partition, rows in replicas.items():
            target = self._targets.setdefault(partition, max(row["commit_index"] for row in rows))
            if len(rows) < len(statuses) or any(row["applied_index"] < target for row in rows):
                is_behind = True
                if any(row["role"] == "leader" for row in rows):
                    self._began_s.setdefault(partition, now_s)
            elif partition in self._began_s:
                self.spans.setdefault(partition, (self._began_s[partition], now_s))
        return is_behind
