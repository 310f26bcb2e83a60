"""Wakes a leader for state machine timers that are due before the next tick, such as a short sleep.

A rate limiter built on a queue measures the interval between two dequeues, so every delay lowers
its rate. A blocked dequeue is therefore proposed in the same entry as the timer that makes its
message available.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, TypeAlias

from cluster.state.timers import OPENING, SOON, SOON_MS

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.partition.partition import Partition
    from cluster.partition.turn import WalSyncAndSendLoop

CallLater: TypeAlias = "Callable[[float, Callable[[], None]], object]"


class WakeupTimer:
    """Sets event loop timers for one partition, so that its leader proposes an entry as soon as a
    state machine timer is due."""

    def __init__(
        self, partition: Partition, turns: WalSyncAndSendLoop, call_later: CallLater
    ) -> None:
        self._partition = partition
        self._turns = turns
        self._call_later = call_later
        self._is_set = False
        partition.waiting.watchers[SOON] = self._set
        partition.waiting.watchers[OPENING] = self._set_openings

    def _set_openings(self) -> None:
        openings = self._partition.replica.openings
        if self._partition.group.is_leader:
            for (at_ms, topic), count in openings.items():
                self._set_opening(at_ms, topic, count)
        openings.clear()

    def _set_opening(self, at_ms: int, topic: bytes, count: int) -> None:
        left_ms = max(0, at_ms - self._partition.stamps.now_ms())
        self._call_later(left_ms / 1000, partial(self._open, at_ms, topic, count))

    def _open(self, at_ms: int, topic: bytes, count: int) -> None:
        partition = self._partition
        if not partition.group.is_leader or partition.replica.timers_due_ms > at_ms:
            return
        if partition.stamps.now_ms() < at_ms:
            self._set_opening(at_ms, topic, count)
        elif partition.schedule_time_entry(is_urgent=True):
            partition.waiting.wake_early({topic: count})
            self._turns.request(partition)

    def _set(self) -> None:
        # Without blocked calls nobody would notice the delay; only a leader has any.
        if not self._is_set and len(self._partition.waiting) and self._left_ms() < SOON_MS:
            self._is_set = True
            self._call_later(max(0, self._left_ms()) / 1000, self._fire)

    def _fire(self) -> None:
        self._is_set = False
        if self._left_ms() > 0:
            self._set()
        else:
            self._partition.schedule_time_entry()
            self._turns.request(self._partition)

    def _left_ms(self) -> int:
        return self._partition.replica.timers_due_ms - self._partition.stamps.now_ms()
