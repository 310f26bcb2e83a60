"""Spares optimistic transactions conflicts, and keeps them from starving each other.

Calls of one client that have met at a key queue for it. Clients cannot see each other, and the one
that has just committed is the first to know the new value, so it would win every time. Hence it
pauses: for as long as it has recently lost to others, and briefly after a long series.

Nothing here is needed for correctness, which the commit's conditions ensure.
"""

import asyncio
from collections import deque
from collections.abc import Collection, Iterable
from random import SystemRandom
from time import monotonic

BACKOFF_MAX_S = 0.1
_BACKOFF_FIRST, _BACKOFF_LAST = 0.125, 4
"""The longest backoff, in durations of the attempt that failed. It grows by one with each loss."""
_PAUSE_MAX_S = 0.5
_PAUSE_KEPT = 0.75
SERIES_MAX = 32
_SERIES_PAUSE_ATTEMPTS = 3
HOLD_S = 1.0
"""The queue moves on without an attempt that takes so much longer than the one before it."""
_READERS_MAX = 8
"""After so many turns without a write, a key no longer counts as contended."""
_KEYS_KEPT = 2048

_uniform = SystemRandom().uniform


class _KeyQueue:
    __slots__ = ("ended_at", "not_before", "pause_s", "readers", "series", "turns")

    def __init__(self) -> None:
        self.turns: deque[Turn] = deque()
        self.readers = 0
        self.not_before = 0.0
        self.pause_s = 0.0
        self.series = 0
        """Commits that have followed each other without a gap."""
        self.ended_at = 0.0

    def holds_up(self, now: float) -> bool:
        return (bool(self.turns) and self.readers < _READERS_MAX) or self.not_before > now

    def note_commit(self, now: float, took_s: float, lost_s: float) -> None:
        self.readers = 0
        gap_s = now - took_s - self.ended_at
        self.series = self.series + 1 if gap_s < took_s else 1
        earlier_s = self.pause_s if gap_s < 2 * _PAUSE_MAX_S else 0.0
        self.pause_s = min(_PAUSE_KEPT * earlier_s + lost_s / 2, _PAUSE_MAX_S)
        pause_s = self.pause_s * _uniform(0.5, 1.0) if self.pause_s > took_s / 4 else 0.0
        if self.series >= SERIES_MAX:
            self.series = 0
            pause_s = max(pause_s, min(_SERIES_PAUSE_ATTEMPTS * took_s, BACKOFF_MAX_S))
        self.ended_at, self.not_before = now, now + pause_s


class KeyContention:
    """The queues of one client, by namespace and key."""

    def __init__(self) -> None:
        self.queues: dict[tuple[bytes, bytes], _KeyQueue] = {}
        self._prune_at = _KEYS_KEPT

    def new_turn(self, namespace: bytes) -> "Turn":
        if len(self.queues) > self._prune_at:
            now = monotonic()
            self.queues = {
                name: each
                for name, each in self.queues.items()
                if each.turns or each.not_before > now
            }
            self._prune_at = _KEYS_KEPT + 2 * len(self.queues)
        return Turn(self, namespace)

    def queue_of(self, namespace: bytes, key: bytes) -> _KeyQueue:
        queue = self.queues.get((namespace, key))
        if queue is None:
            queue = self.queues[namespace, key] = _KeyQueue()
        return queue


class Turn:
    """The place of one call. It enters all its queues at once, so none can deadlock."""

    now = staticmethod(monotonic)

    def __init__(self, contention: KeyContention, namespace: bytes) -> None:
        self._contention = contention
        self._namespace = namespace
        self._queues: dict[bytes, _KeyQueue] = {}
        self._is_first: asyncio.Event | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._not_before = 0.0
        self._took_s = 0.0
        self._losses = 0
        self._lost_s = 0.0
        """Spent on attempts that failed although it was their turn: lost to other clients."""
        self.must_wait = False

    def enter_if_contended(self, keys: Iterable[bytes]) -> None:
        """Called before a read. A call that has a place waits for no further key."""
        if not self._queues:
            queues, now = self._contention.queues, monotonic()
            contended = [
                key
                for key in keys
                if (queue := queues.get((self._namespace, key))) and queue.holds_up(now)
            ]
            if contended:
                self._enter(contended)

    def note_conflict(self, keys: set[bytes], took_s: float) -> None:
        """Prepares the next attempt. `keys` are those that the failed one may have met others
        at."""
        self._took_s = took_s
        if keys <= self._queues.keys():
            self._losses += 1
            self._lost_s += min(took_s, BACKOFF_MAX_S)
        else:
            keys = keys | self._queues.keys()
            self.leave()
            self._enter(keys)
        for queue in self._queues.values():
            queue.readers = 0
        longest_s = took_s * min(_BACKOFF_FIRST + self._losses, _BACKOFF_LAST)
        self._not_before = monotonic() + _uniform(0, min(longest_s, BACKOFF_MAX_S))
        self.must_wait = True

    def note_commit(self, keys: Collection[bytes], took_s: float) -> None:
        """`keys` are those that it has read and written."""
        now = monotonic()
        for key in keys:
            self._contention.queue_of(self._namespace, key).note_commit(now, took_s, self._lost_s)

    async def wait(self, left_s: float) -> bool:
        """Returns whether the turn has come in time."""
        try:
            async with asyncio.timeout(left_s):
                if self._is_first is not None:
                    await self._is_first.wait()
                times = [each.not_before for each in self._queues.values()]
                pause_s = max([self._not_before, *times]) - monotonic()
                if pause_s > 0:
                    await asyncio.sleep(pause_s)
        except TimeoutError:
            return False
        self.must_wait = False
        self._cancel_timer()
        if self._queues:
            hold_s = HOLD_S + self._took_s
            self._timer = asyncio.get_running_loop().call_later(hold_s, self.leave)
        return True

    def leave(self) -> None:
        if not self._queues:
            return
        self._cancel_timer()
        queues, self._queues = self._queues.values(), {}
        for queue in queues:
            queue.turns.remove(self)
            queue.readers += 1
        self._wake_if_first()  # A read that the function has left behind may still wait.
        for queue in queues:
            if queue.turns:
                queue.turns[0]._wake_if_first()

    def _enter(self, keys: Iterable[bytes]) -> None:
        self._queues = {key: self._contention.queue_of(self._namespace, key) for key in keys}
        for queue in self._queues.values():
            queue.turns.append(self)
        self._is_first, self.must_wait = asyncio.Event(), True
        self._wake_if_first()

    def _wake_if_first(self) -> None:
        if self._is_first and all(each.turns[0] is self for each in self._queues.values()):
            self._is_first.set()

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
