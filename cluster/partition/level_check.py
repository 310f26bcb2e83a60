"""Refuses a command that the partition's feature level does not allow.

Clients do not retry this refusal. So the leader first makes a linearizable read, which shows that
it has not been replaced by a leader that raised the level.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.partition.reads import Waiter
from cluster.primitives.kv.queries import EXISTS
from cluster.state.commands import STATUS_AT

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.primitives.view import Result
    from cluster.raft.types import NodeId


class FeatureLevelCheckWaiter(Waiter):
    """Confirms leadership with a read, then refuses a command that needs a higher feature level.
    `refusal` repeats the level check, and returns None if the command is allowed by now."""

    def __init__(self, refusal: Callable[[], Result | None], waiter: Waiter) -> None:
        self._refusal = refusal
        self._waiter = waiter

    def confirm(self, read: Callable[[int, tuple[object, ...], Waiter], None]) -> None:
        read(EXISTS, (b"", b""), self)

    def on_result(self, result: Result) -> None:
        refusal = self._refusal() if result[STATUS_AT] == 0 else result
        if refusal is None:
            self.on_not_leader(0)  # The caller tries again.
        else:
            self._waiter.on_result(refusal)

    def on_not_leader(self, leader: NodeId) -> None:
        self._waiter.on_not_leader(leader)

    def on_unknown(self) -> None:
        self.on_not_leader(0)
