"""Proposals whose entries are not applied yet."""

from collections import deque
from typing import Generic, TypeVar

from cluster.raft.types import InvariantBrokenError, LogPosition

T = TypeVar("T")


class PendingProposals(Generic[T]):
    """Maps positions of own proposals to their waiters, in log order.

    If leadership is lost, or another entry or a snapshot takes their place, the outcome is
    *unknown*, never failed: the entry may still be committed.
    """

    def __init__(self) -> None:
        self._waiting: deque[tuple[LogPosition, T]] = deque()

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def waiters(self) -> list[T]:
        return [waiter for _, waiter in self._waiting]

    def add(self, position: LogPosition, waiter: T) -> None:
        if self._waiting and self._waiting[-1][0].index >= position.index:
            raise InvariantBrokenError(f"proposals out of order at entry {position.index}")
        self._waiting.append((position, waiter))

    def take(self, index: int, term: int) -> T | None:
        """The waiter of the entry applied at `index`; None when it was not proposed here.

        The table is emptied when leadership ends, so an entry with another term, or a skipped one,
        is a broken invariant.
        """
        if not self._waiting or self._waiting[0][0].index > index:
            return None
        position, waiter = self._waiting.popleft()
        if position.term != term or position.index != index:
            raise InvariantBrokenError(
                f"the proposal at {position} was still pending when entry {index} was applied"
            )
        return waiter

    def peek(self, index: int) -> T | None:
        """The waiter of the entry at `index`, which stays in the table."""
        return next((waiter for at, waiter in self._waiting if at.index == index), None)

    def drop_all(self) -> list[T]:
        """Removes and returns all waiters; the outcome of their proposals is unknown."""
        waiters = self.waiters
        self._waiting.clear()
        return waiters
