"""Limits the unanswered requests of all clients of one node."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from cluster.gate import refusals
from cluster.gate.counts import RequestStats
from cluster.gate.gate import AccessGate
from cluster.gate.large_redis import LargeRedisLimitsToggle
from cluster.util.byte_budget import LARGE_BYTES, ByteBudget
from cluster.util.memory_budget import MemoryBudget

if TYPE_CHECKING:
    from flo.wire.status import Refusal


class AdmissionLimits(Protocol):
    """The part of `cluster.config.node.Limits` that `AdmissionControl` uses."""

    @property
    def calls_max(self) -> int: ...

    @property
    def waiting_max(self) -> int: ...

    @property
    def calls_bytes_max(self) -> int: ...

    @property
    def answers_bytes_max(self) -> int: ...


class AdmissionControl:
    """One per node, shared by all protocols and the in-process client."""

    __slots__ = (
        "_calls_max",
        "_waiting_max",
        "blocked",
        "calls",
        "counts",
        "gate",
        "gathered",
        "large_redis",
        "memory",
        "unread",
        "writes",
    )

    def __init__(
        self,
        limits: AdmissionLimits,
        gate: AccessGate | None = None,
        memory: MemoryBudget | None = None,
    ) -> None:
        self.memory = memory or MemoryBudget(limits.answers_bytes_max)
        self._calls_max, self._waiting_max = limits.calls_max, limits.waiting_max
        self.gate = gate or AccessGate()
        """Who gets in at all."""
        self.calls = 0
        """Unanswered calls: one for each partition that a request needs."""
        self.blocked = 0
        """Blocked calls among them. They may take minutes, so a lower limit leaves room for
        others."""
        self.writes = ByteBudget(limits.calls_bytes_max)
        """Byte budget for arguments of unanswered writes, and of large reads."""
        self.gathered = ByteBudget(limits.answers_bytes_max)
        """Byte budget for results of some partitions, kept until the others have answered."""
        self.unread = self.memory.unread
        """Byte budget for responses that clients have not read."""
        self.large_redis = LargeRedisLimitsToggle()
        self.counts = RequestStats()
        """Answered requests, for metrics."""

    def admit(self, write_bytes: int, *, blocks: bool) -> Refusal | None:
        """Counts one more call until `release`, or returns why it is refused."""
        writes = self.writes
        is_large = write_bytes > LARGE_BYTES
        if is_large:
            if not writes.has_large(write_bytes):
                return refusals.WRITES_FULL
        elif writes.taken + write_bytes > writes.bytes_max:
            return refusals.WRITES_FULL
        if self.calls >= self._calls_max:
            return refusals.TOO_MANY_CALLS
        if blocks:
            if self.blocked >= self._waiting_max:
                return refusals.TOO_MANY_BLOCKED
            self.blocked += 1
        self.calls += 1
        if is_large:
            writes.large_taken += write_bytes
        else:
            writes.taken += write_bytes
        return None

    def release(self, write_bytes: int, *, blocked: bool) -> None:
        """Stops counting a call that has ended."""
        self.calls -= 1
        self.blocked -= blocked
        if write_bytes > LARGE_BYTES:
            self.writes.large_taken -= write_bytes
        else:
            self.writes.taken -= write_bytes
