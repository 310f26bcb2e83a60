"""Keeps the replies of some partitions to one command until the others have answered."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.gate.refusals import SCANS_FULL, values_too_long
from flo.wire.messages.redis import LARGE_REPLY_BYTES_MAX, RedisReplies

if TYPE_CHECKING:
    from cluster.protocols.resp.steps import Outcome
    from cluster.util.byte_budget import ByteBudget
    from flo.wire.status import Refusal

_UNCOUNTED_BYTES: Final = 64 << 10


class PartialReplies:
    """A read that finds no capacity drops its replies, unless it was the first to have any."""

    __slots__ = ("_budget", "_is_first", "_nbytes", "_outcomes", "_refusal")

    def __init__(self, budget: ByteBudget) -> None:
        self._budget = budget
        self._outcomes: dict[int, Outcome] = {}
        self._nbytes = 0
        self._is_first = False
        self._refusal: Refusal | None = None

    def add(self, place: int, outcome: Outcome, *, is_counted: bool) -> None:
        self._outcomes[place] = outcome = self._refusal or outcome
        nbytes = sum(map(len, outcome.replies)) if isinstance(outcome, RedisReplies) else 0
        if not is_counted or nbytes <= _UNCOUNTED_BYTES:
            return
        budget = self._budget
        self._is_first = self._is_first or budget.large_taken == self._nbytes
        self._nbytes += nbytes
        budget.large_taken += nbytes
        if self._nbytes > LARGE_REPLY_BYTES_MAX + _UNCOUNTED_BYTES:
            self._refuse(values_too_long(LARGE_REPLY_BYTES_MAX))
        elif budget.large_taken > budget.bytes_max and not self._is_first:
            self._refuse(SCANS_FULL)

    def take(self) -> list[Outcome]:
        outcomes, self._outcomes, self._refusal = self._outcomes, {}, None
        self.release()
        return [outcomes[each] for each in range(len(outcomes))]

    def _refuse(self, refusal: Refusal) -> None:
        self._refusal, self._outcomes = refusal, dict.fromkeys(self._outcomes, refusal)
        self.release()

    def release(self) -> None:
        self._budget.large_taken -= self._nbytes
        self._nbytes, self._is_first = 0, False
