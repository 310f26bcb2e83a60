"""The table of metrics. Dashboards and alerts name them and their labels, so these never change."""

from typing import Literal, NamedTuple, TypeAlias


class Metric(NamedTuple):
    name: str
    kind: Literal["counter", "gauge", "histogram", "summary"]
    labels: tuple[str, ...]
    help: str


Series: TypeAlias = tuple[tuple[str, ...], tuple[float, ...]]
"""The values of the labels, and the numbers: one; count and sum of a summary; the buckets of a
histogram, each without the lower ones, and its sum."""

_PROTOCOL, _PARTITION, _NODE = ("door",), ("partition",), ("node",)
_QUEUE = ("namespace", "queue")
_GROUP = ("namespace", "stream", "group")

METRICS: tuple[Metric, ...] = (
    Metric(
        "flo_requests_total",
        "counter",
        ("door", "operation", "outcome"),
        "Client requests that this node has completed",
    ),
    Metric(
        "flo_request_duration_seconds",
        "histogram",
        ("door", "operation"),
        "Time from reading a request to its response, excluding requests that may block",
    ),
    Metric(
        "flo_refused_total",
        "counter",
        ("reason",),
        "Connections and requests that the cluster refused, by reason",
    ),
    Metric("flo_connections", "gauge", _PROTOCOL, "Open client connections"),
    Metric(
        "flo_unanswered_requests",
        "gauge",
        _PROTOCOL,
        "Requests whose responses have not been written yet",
    ),
    Metric("flo_waiting_requests", "gauge", _PROTOCOL, "Blocked requests, which wait for data"),
    Metric(
        "flo_unsent_bytes", "gauge", _PROTOCOL, "Size of the responses that clients have not read"
    ),
    Metric(
        "flo_published_dropped_total",
        "counter",
        ("reason",),
        "Redis Pub/Sub messages dropped because a node or a subscriber was too slow",
    ),
    Metric(
        "flo_event_loop_delay_seconds",
        "histogram",
        (),
        "Event loop lag: how late the node's periodic timer fires",
    ),
    Metric("flo_raft_leader", "gauge", _PARTITION, "1 if this node leads the partition, else 0"),
    Metric("flo_raft_term", "gauge", _PARTITION, "The Raft term"),
    Metric(
        "flo_raft_commit_index",
        "gauge",
        _PARTITION,
        "Index of the last log entry that this replica knows to be committed",
    ),
    Metric(
        "flo_raft_applied_index",
        "gauge",
        _PARTITION,
        "Index of the last log entry that this replica has applied",
    ),
    Metric(
        "flo_raft_elections_total",
        "counter",
        _PARTITION,
        "Elections that this replica has started",
    ),
    Metric(
        "flo_raft_spare_voters",
        "gauge",
        _PARTITION,
        "How many more voters can fail without losing the quorum; negative if it is lost",
    ),
    Metric(
        "flo_partition_commands_total", "counter", _PARTITION, "Commands that this replica applied"
    ),
    Metric(
        "flo_redis_unconfirmed_elements_total",
        "counter",
        ("outcome",),
        "Elements of unconfirmed Redis pops that this node's replicas returned to their keys, or "
        "dropped because the key was flushed, expired or of another type",
    ),
    Metric("flo_partition_reads_total", "counter", _PARTITION, "Reads that this replica answered"),
    Metric(
        "flo_partition_wait_seconds",
        "summary",
        _PARTITION,
        "Time from proposing a command to applying it, at the leader",
    ),
    Metric(
        "flo_partition_posts",
        "gauge",
        _PARTITION,
        "Run and outbox messages awaiting delivery to another partition, reported by the leader",
    ),
    Metric("flo_state_bytes", "gauge", _PARTITION, "Size of the state on disk"),
    Metric(
        "flo_state_live_bytes",
        "gauge",
        _PARTITION,
        "Bytes of the state file that hold data, excluding free pages",
    ),
    Metric(
        "flo_copy_progress_ratio",
        "gauge",
        ("partition", "node"),
        "Progress of a snapshot transfer from this leader to a follower",
    ),
    Metric("flo_peer_connected", "gauge", _NODE, "1 if this node is connected to the peer, else 0"),
    Metric(
        "flo_peer_handshake_failures_total",
        "counter",
        ("reason",),
        "Peer connections that closed before the handshake completed",
    ),
    Metric(
        "flo_peer_clock_offset_seconds",
        "gauge",
        _NODE,
        "How far the peer's clock is ahead of this node's",
    ),
    Metric("flo_log_sync_duration_seconds", "histogram", (), "Time to write and sync the log"),
    Metric("flo_memory_budget_bytes", "gauge", (), "This node's share of `memory_bytes_max`"),
    Metric(
        "flo_memory_used_bytes",
        "gauge",
        ("use",),
        "Memory counted against this node's budget, by use: `requests`, `calls`, `building`, "
        "`sending` and `unread`",
    ),
    Metric("flo_memory_anonymous_bytes", "gauge", (), "Resident memory without mapped files"),
    Metric(
        "flo_memory_refused_total",
        "counter",
        (),
        "Reads that this leader refused because they would exceed its memory budget",
    ),
    Metric("flo_log_bytes", "gauge", (), "Size of the log's segments in use"),
    Metric("flo_snapshot_bytes", "gauge", (), "Size of the newest snapshots"),
    Metric("flo_disk_free_bytes", "gauge", (), "Free space on the disk of the data directory"),
    Metric(
        "flo_queue_messages",
        "gauge",
        ("namespace", "queue", "state"),
        "Messages in a queue, reported by its leader",
    ),
    Metric("flo_queue_bytes", "gauge", _QUEUE, "Payload bytes of a queue, without dead letters"),
    Metric("flo_queue_limit_messages", "gauge", _QUEUE, "A queue's limit of messages, if any"),
    Metric("flo_queue_limit_bytes", "gauge", _QUEUE, "A queue's limit of bytes, if any"),
    Metric(
        "flo_namespace_bytes",
        "gauge",
        ("namespace",),
        "Size of a namespace in the partitions that this node leads; only for namespaces with a "
        "limit and the 1,000 largest",
    ),
    Metric(
        "flo_namespace_limit_bytes", "gauge", ("namespace",), "A namespace's size limit, if any"
    ),
    Metric(
        "flo_group_lag_records",
        "gauge",
        _GROUP,
        "Records that a consumer group has not read, reported by its leader",
    ),
    Metric(
        "flo_group_pending_records",
        "gauge",
        _GROUP,
        "Records that a consumer group has read and not acknowledged, reported by its leader",
    ),
    Metric(
        "flo_group_dead_records",
        "gauge",
        _GROUP,
        "Dead letters of a consumer group, reported by its leader",
    ),
    Metric(
        "flo_metrics_omitted",
        "gauge",
        ("kind",),
        "Objects without their own metrics: queues and groups beyond this node's 1,000 largest, "
        "and functions beyond 500",
    ),
    Metric("flo_runs", "gauge", ("state",), "Runs in the partitions that this node leads"),
    Metric(
        "flo_function_runs",
        "gauge",
        ("namespace", "function", "state"),
        "Runs of a function in the partitions that this node leads",
    ),
    Metric(
        "flo_function_oldest_ready_seconds",
        "gauge",
        ("namespace", "function"),
        "How long a function's oldest ready run has waited for a worker, in the partitions that "
        "this node leads; 0 if there is none",
    ),
    Metric(
        "flo_function_ends_total",
        "counter",
        ("namespace", "function", "outcome"),
        "Runs of a function that ended while this node led their partition",
    ),
    Metric(
        "flo_findings",
        "gauge",
        ("code", "severity"),
        "Current `flo doctor` findings that this node sees in the cluster, by code",
    ),
    Metric(
        "flo_engine_down",
        "gauge",
        (),
        "1 if the engine process is needed and does not respond, else 0",
    ),
    Metric("flo_engine_restarts_total", "counter", (), "Restarts of the engine process"),
    Metric(
        "flo_certificate_expiry_timestamp_seconds",
        "gauge",
        (),
        "When the certificate in use expires; only with TLS",
    ),
    Metric(
        "flo_backup_last_cut_timestamp_seconds",
        "gauge",
        (),
        "The time of the last restore point that a backup has stored, if there is one",
    ),
    Metric("flo_ready", "gauge", (), "1 if /ready answers with 200, else 0"),
    Metric("flo_level", "gauge", (), "The lowest feature level of this node's replicas"),
    Metric("flo_build_info", "gauge", ("version", "build"), "Always 1"),
)
