"""Limits that an operator sets, and what queues and namespaces use. A limit of 0 is none."""

from typing import NamedTuple, TypeAlias


class QueueSetLimits(NamedTuple):
    """None leaves a limit as it is."""

    namespace: bytes
    queue: bytes
    max_messages: int | None
    max_bytes: int | None


class NamespaceSetLimit(NamedTuple):
    """Tells one partition the limit for all partitions together."""

    namespace: bytes
    partition: int
    max_bytes: int


class SetLimitsResult(NamedTuple):
    max_messages: int
    max_bytes: int


class QueueUsageRead(NamedTuple):
    namespace: bytes
    queue: bytes


class QueueUsageResult(NamedTuple):
    messages: int
    payload_bytes: int | None
    """None until the messages from below level 20 are counted."""
    max_messages: int
    max_bytes: int


class NamespaceUsageRead(NamedTuple):
    partition: int
    name: bytes
    """Empty for all that the caller may read."""
    least_index: int
    """If the sums are older than this log entry, the leader renews them soon."""


class NamespaceUsageEntry(NamedTuple):
    name: bytes
    max_bytes: int
    key_bytes: int
    queue_bytes: int
    stream_bytes: int
    run_bytes: int


class PartitionUsage(NamedTuple):
    applied_index: int
    counted_index: int
    """The last log entry that the sums are sure to include; 0 before the first count."""
    counted_at_ms: int
    namespaces: tuple[NamespaceUsageEntry, ...]


UsageBody: TypeAlias = QueueSetLimits | NamespaceSetLimit | QueueUsageRead | NamespaceUsageRead
UsageResult: TypeAlias = SetLimitsResult | QueueUsageResult | PartitionUsage
