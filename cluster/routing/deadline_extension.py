"""Calls wait beyond their deadline for a partition whose leader says that it is at long work,
and for a node with which a large request or reply is being exchanged."""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING, Final

from cluster.partition.script_rounds import LONG_WAIT_S
from cluster.routing.calls import Call

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.partition.reads import Waiter
    from cluster.raft.types import NodeId
    from cluster.routing.partitions import LocalPartition

EXTENSION_MAX_S: Final = 120.0
_NOTICES_PER_TIMEOUT: Final = 8


class DeadlineExtension:
    """`tell` sends the notice for a partition to all other nodes, with its `long_work_cause`."""

    def __init__(
        self,
        partitions: Mapping[int, LocalPartition],
        tell: Callable[[int, tuple[Waiter, int] | None], None],
        timeout_s: float,
    ) -> None:
        self._partitions = partitions
        self._tell = tell
        self._timeout_s = timeout_s
        self.on_sign: Callable[[], None] | None = None
        """Called at each sign of long work or of a transfer."""
        self.on_cause: Callable[[Call, int, float], None] | None = None
        """Called with a call of this node that is the long work, the position of the running
        command in it, and the time."""
        self._look_at = 0.0
        self._heard_at: dict[int, float] = {}
        self._transferred_at: dict[NodeId, float] = {}

    def tick(self, now: float) -> None:
        if now < self._look_at:
            return
        self._look_at = now + min(0.5, self._timeout_s / _NOTICES_PER_TIMEOUT)
        for number, partition in self._partitions.items():
            if partition.leads_long_work:
                self.hear(number, now)
                cause = partition.long_work_cause()
                self._tell(number, cause)
                if cause is not None and isinstance(cause[0], Call):
                    self.note_cause(cause[0], cause[1], now)

    def note_cause(self, call: Call, position: int, now: float) -> None:
        if self.on_cause is not None:
            self.on_cause(call, position, now)

    def has_delayed(self, partition: int, since: float, now: float) -> bool:
        """Whether a command that came at `since` has had a long wait behind long work."""
        return now - since > LONG_WAIT_S and self._heard_at.get(partition, -inf) >= since

    def hear(self, partition: int, now: float) -> None:
        self._heard_at[partition] = now
        if self.on_sign is not None:
            self.on_sign()

    def note_transfer(self, node: NodeId, now: float) -> None:
        self._transferred_at[node] = now
        if self.on_sign is not None:
            self.on_sign()

    def deadline_of(self, call: Call) -> float:
        """For a call whose deadline has passed. One that its client has set is final."""
        heard_at = self._heard_at.get(call.partition, -inf)
        if call.in_progress:
            heard_at = max(heard_at, self._transferred_at.get(call.forwarded_to, -inf))
        if heard_at == -inf or call.alone_until != inf:
            return 0.0
        call.extended_until = call.extended_until or call.deadline + EXTENSION_MAX_S
        return min(heard_at + self._timeout_s, call.extended_until)
