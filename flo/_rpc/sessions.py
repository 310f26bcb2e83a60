"""Sessions, which make it safe to retry writes.

A write carries its session, a sequence number, and the floor: the lowest unanswered sequence
number. Replicas keep the results from the floor on, so a repeated write gets the first one's
result, and one below the floor never runs.
"""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import count
from time import monotonic

# Limit on the results that replicas keep for one session. Beyond it a new session is opened, as one
# long call would hold the floor, and with it all later results.
WINDOW_MAX = 32_768
_NEVER_GIVEN = (1 << 63) - 1
# Replicas forget a session after ten idle minutes, and a take may block for five without using it.
_EXCLUSIVE_S = 240.0


class Session:
    """One session of one partition. Threads share it without a lock: only the one that has ended
    the floor's write, or has removed it from `_ended`, raises the floor."""

    __slots__ = ("_ended", "_sequences", "floor", "latest", "session_id")

    def __init__(self, session_id: int) -> None:
        self.session_id = session_id
        self.floor = 1
        self.latest = 0
        self._sequences = count(1)
        self._ended: dict[int, bool] = {}

    def begin(self) -> int:
        """Returns the sequence number of a new write; it is unanswered until `end`."""
        sequence = self.latest = next(self._sequences)
        return sequence

    def end(self, sequence: int) -> None:
        """Marks a write as finished, whatever its outcome."""
        ended = self._ended
        if sequence == self.floor:
            self.floor = sequence + 1
        else:
            ended[sequence] = True
        while ended and ended.pop(floor := self.floor, False):
            self.floor = floor + 1


class PartitionSessions:
    """The current session of each partition, opened when it is first needed.

    `open_session` registers a session and returns its id. It gets the partition and the deadline of
    the call that needs it.
    """

    def __init__(self, open_session: Callable[[int, float], Awaitable[int]]) -> None:
        self._open = open_session
        self._current: dict[int | None, Session] = {}
        self._locks: dict[int, asyncio.Lock] = {}
        self._exclusive: dict[Session, float] = {}
        """Sessions of blocking takes, and until when each may be used."""
        self._idle: dict[int, list[Session]] = {}

    def current(self, partition: int | None) -> Session | None:
        """The current session, unless there is none, or its oldest unanswered call holds too many
        results."""
        session = self._current.get(partition)
        if session is None or session.latest + 1 - session.floor >= WINDOW_MAX:
            return None
        return session

    async def obtain(self, partition: int, deadline: float) -> Session:
        """The session to use. Concurrent callers open only one. Raises the errors of
        `open_session`."""
        async with self._locks.setdefault(partition, asyncio.Lock()):
            session = self.current(partition)
            if session is None:
                session = Session(await self._open(partition, deadline))
                self._current[partition] = session
            return session

    def borrow(self, partition: int) -> Session | None:
        """A session that no other call uses until `put_back`; None if one must be opened."""
        idle = self._idle.get(partition)
        while idle:
            session = idle.pop()
            if monotonic() < self._exclusive[session]:
                return session
            del self._exclusive[session]
        return None

    def add_exclusive(self, session_id: int) -> Session:
        """Borrows one that has just been opened."""
        session = Session(session_id)
        self._exclusive[session] = monotonic() + _EXCLUSIVE_S
        return session

    def put_back(self, partition: int, session: Session) -> None:
        if session in self._exclusive:
            self._idle.setdefault(partition, []).append(session)

    def discard(self, partition: int, session: Session) -> None:
        """Removes a session that the cluster does not know (any more)."""
        if self._current.get(partition) is session:
            self._current.pop(partition, None)
        self._exclusive.pop(session, None)

    def discard_all(self) -> None:
        """Removes all sessions after the number of partitions has changed."""
        self._current.clear()
        self._exclusive.clear()
        self._idle.clear()

    def invalidate_all(self) -> None:
        """Removes all sessions after a change of the cluster, where their ids may be those of other
        clients. A write that is in progress is told that its session is unknown."""
        for session in (*self._current.values(), *self._exclusive):
            session.session_id = _NEVER_GIVEN
        self.discard_all()
