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

_DOOR, _PARTITION, _NODE = ("door",), ("partition",), ("node",)
_QUEUE = ("namespace", "queue")
_GROUP = ("namespace", "stream", "group")

METRICS: tuple[Metric, ...] = (
    Metric(
        "flo_requests_total",
        "counter",
        ("door", "operation", "outcome"),
        "Answered requests of this node's clients",
    ),
    Metric(
        "flo_request_duration_seconds",
        "histogram",
        ("door", "operation"),
        "Time from reading a request to its answer, without requests that may block",
    ),
    Metric(
        "flo_refused_total",
        "counter",
        ("reason",),
        "Connections and requests that the cluster could not take",
    ),
    Metric("flo_connections", "gauge", _DOOR, "Open client connections"),
    Metric("flo_unanswered_requests", "gauge", _DOOR, "Requests whose answers are not written yet"),
    Metric("flo_waiting_requests", "gauge", _DOOR, "Blocked requests, which wait for data"),
    Metric("flo_unsent_bytes", "gauge", _DOOR, "Answers that clients have not read"),
    Metric(
        "flo_published_dropped_total",
        "counter",
        ("reason",),
        "Messages of Redis clients that a node or a subscriber was too slow for",
    ),
    Metric("flo_event_loop_delay_seconds", "histogram", (), "By how much the node's timer is late"),
    Metric("flo_raft_leader", "gauge", _PARTITION, "1 if this node leads the partition, else 0"),
    Metric("flo_raft_term", "gauge", _PARTITION, "The Raft term"),
    Metric(
        "flo_raft_commit_index", "gauge", _PARTITION, "The last entry known here to be committed"
    ),
    Metric("flo_raft_applied_index", "gauge", _PARTITION, "The last entry applied here"),
    Metric(
        "flo_raft_elections_total",
        "counter",
        _PARTITION,
        "How often this replica stood for election",
    ),
    Metric(
        "flo_raft_spare_voters",
        "gauge",
        _PARTITION,
        "How many more voters may fail; negative if too many have",
    ),
    Metric(
        "flo_partition_commands_total", "counter", _PARTITION, "Commands that this replica applied"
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
        "Writes of runs and outboxes that wait for another partition, at the leader",
    ),
    Metric("flo_state_bytes", "gauge", _PARTITION, "Size of the state on disk"),
    Metric("flo_state_live_bytes", "gauge", _PARTITION, "The part of the state that holds data"),
    Metric(
        "flo_copy_progress_ratio",
        "gauge",
        ("partition", "node"),
        "How much of a snapshot a follower has, while this leader sends one",
    ),
    Metric(
        "flo_peer_connected", "gauge", _NODE, "1 if this node is connected to the other, else 0"
    ),
    Metric(
        "flo_peer_handshake_failures_total",
        "counter",
        ("reason",),
        "Connections of the peer network that ended before both sides had accepted each other",
    ),
    Metric(
        "flo_peer_clock_offset_seconds",
        "gauge",
        _NODE,
        "By how much the other node's clock is ahead",
    ),
    Metric("flo_log_sync_duration_seconds", "histogram", (), "Time to write and sync the log"),
    Metric("flo_memory_budget_bytes", "gauge", (), "This node's share of `memory_bytes_max`"),
    Metric(
        "flo_memory_used_bytes",
        "gauge",
        ("use",),
        "What counts towards it: `requests`, `calls`, `building`, `sending` and `unread`",
    ),
    Metric("flo_memory_anonymous_bytes", "gauge", (), "Resident memory without mapped files"),
    Metric("flo_memory_refused_total", "counter", (), "Reads that this leader refused for memory"),
    Metric("flo_log_bytes", "gauge", (), "Size of the log's segments in use"),
    Metric("flo_snapshot_bytes", "gauge", (), "Size of the newest snapshots"),
    Metric("flo_disk_free_bytes", "gauge", (), "Free space on the disk of the data directory"),
    Metric(
        "flo_queue_messages",
        "gauge",
        ("namespace", "queue", "state"),
        "Messages in a queue, at its leader",
    ),
    Metric("flo_queue_bytes", "gauge", _QUEUE, "Payload bytes of a queue, without dead letters"),
    Metric("flo_queue_limit_messages", "gauge", _QUEUE, "A queue's limit of messages, if any"),
    Metric("flo_queue_limit_bytes", "gauge", _QUEUE, "A queue's limit of bytes, if any"),
    Metric(
        "flo_namespace_bytes",
        "gauge",
        ("namespace",),
        "Size in the partitions that this node leads, of limited namespaces and the 1,000 largest",
    ),
    Metric("flo_namespace_limit_bytes", "gauge", ("namespace",), "A namespace's limit, if any"),
    Metric(
        "flo_group_lag_records", "gauge", _GROUP, "Records that a group has not read, at its leader"
    ),
    Metric(
        "flo_group_pending_records",
        "gauge",
        _GROUP,
        "Records that a group has read and not acknowledged, at its leader",
    ),
    Metric("flo_group_dead_records", "gauge", _GROUP, "Dead letters of a group, at its leader"),
    Metric(
        "flo_metrics_omitted",
        "gauge",
        ("kind",),
        "Queues and groups beyond the 1,000 largest of this node, and functions beyond 500",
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
        "How long its oldest ready run there has waited for a worker; 0 if it has none",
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
        "How many findings of a code this node sees in the cluster",
    ),
    Metric("flo_engine_down", "gauge", (), "1 if the engine is needed and does not answer, else 0"),
    Metric("flo_engine_restarts_total", "counter", (), "How often the engine was started again"),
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
    Metric("flo_level", "gauge", (), "The lowest level of this node's replicas"),
    Metric("flo_build_info", "gauge", ("version", "build"), "Always 1"),
)
