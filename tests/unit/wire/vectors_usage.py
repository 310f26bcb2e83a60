"""What `own_usage.jsonl` says in our own types."""

from flo.wire.messages import usage

EXAMPLES = {
    "queue.limit": (usage.QueueSetLimits(b"shop", b"mail", 9, None), usage.SetLimitsResult(9, 0)),
    "queue.usage": (usage.QueueUsageRead(b"shop", b"mail"), usage.QueueUsageResult(2, 70, 9, 0)),
    "namespace.limit": (usage.NamespaceSetLimit(b"shop", 1, 4096), usage.SetLimitsResult(0, 4096)),
    "namespace.usage": (
        usage.NamespaceUsageRead(1, b"", 7),
        usage.PartitionUsage(8, 7, 1000, (usage.NamespaceUsageEntry(b"shop", 4096, 1, 2, 3, 4),)),
    ),
}
