"""All settings: each row defines the name in `flo.toml`, the environment variable and the flag.

This imports nothing of the server, so that client commands start fast. A test compares the rows
with `cluster.config`, and `make generate` writes them into docs/reference/settings.md.
"""

from flo._util.durations import TIMEOUT_MS_MAX
from flo.cli.config.setting import COUNT_MAX, Setting, ValueType

CONFIG_FLAG, CONFIG_ENVIRONMENT = "--config", "FLO_CONFIG"
"""They name the configuration file, and are no settings themselves."""
KEY_ENVIRONMENT = "FLO_KEY"
"""Holds the API key, which is no setting: it must not be printed, nor stand in the file."""
PARTITIONS_MAX = 1024
PROCESSES_MAX = 32

_NODE = (
    Setting(
        "node",
        "id",
        ValueType.WHOLE,
        None,
        "Id of this node.",
        unset="derived from the host name, or 1 for a single node",
        flag="--id",
        metavar="N",
        most=65_535,
        variable="FLO_NODE_ID",
        parameter="node_id",
    ),
    Setting(
        "node",
        "listen",
        ValueType.TEXT,
        "127.0.0.1:9000",
        "Address to listen on for clients.",
        flag="--listen",
        metavar="H:P",
    ),
    Setting(
        "node",
        "advertise",
        ValueType.TEXT,
        None,
        "Address that this node advertises to clients.",
        unset="as listen",
        flag="--advertise",
        metavar="H:P",
    ),
    Setting(
        "node",
        "peer_listen",
        ValueType.TEXT,
        None,
        "Address to listen on for other nodes.",
        unset="from the cluster setting, else client port + 500",
        flag="--peer-listen",
        metavar="H:P",
    ),
    Setting(
        "node",
        "ironflow_port",
        ValueType.WHOLE,
        None,
        "Port for Ironflow's SDKs, on the same host as the client address; 0 disables it.",
        unset="port + 123",
        flag="--ironflow-port",
        metavar="PORT",
        least=0,
        most=65_535,
    ),
    Setting(
        "node",
        "data_dir",
        ValueType.TEXT,
        "flo-data",
        "Data directory.",
        flag="--data-dir",
        metavar="DIR",
    ),
    Setting(
        "node",
        "cluster",
        ValueType.LIST,
        None,
        "Peer addresses of the initial nodes, as H:P,H:P or 1=H:P@ZONE,2=H:P.",
        unset="a single-node cluster",
        flag="--cluster",
        metavar="NODES",
        parameter="members",
    ),
    Setting(
        "node",
        "join",
        ValueType.LIST,
        None,
        "Peer addresses of nodes of a running cluster, which a new node joins.",
        unset="none",
        flag="--join",
        metavar="H:P,...",
    ),
    Setting(
        "node",
        "zone",
        ValueType.TEXT,
        None,
        "Zone of this node, such as a rack; replicas are kept in different zones.",
        unset="from the cluster setting",
        flag="--zone",
        metavar="NAME",
    ),
    Setting(
        "node",
        "processes",
        ValueType.WHOLE,
        1,
        "Number of cluster members to run on this machine, one process each; half the core count "
        "is enough. They use consecutive client and peer ports.",
        flag="--processes",
        metavar="N",
        most=PROCESSES_MAX,
    ),
    Setting(
        "node",
        "partitions",
        ValueType.WHOLE,
        8,
        "Number of partitions of a new cluster; an existing data directory keeps its own.",
        flag="--partitions",
        metavar="N",
        most=PARTITIONS_MAX,
        parameter="partition_count",
    ),
    Setting(
        "node",
        "replication",
        ValueType.WHOLE,
        None,
        "Replicas of each partition in a new cluster; `flo cluster set` changes it later.",
        unset="3, or the node count if lower",
        flag="--replication",
        metavar="N",
        most=65_535,
    ),
    Setting(
        "node",
        "secret_file",
        ValueType.TEXT,
        None,
        "File with the cluster's secret.",
        unset="local peers only",
        flag="--secret-file",
        metavar="FILE",
    ),
    Setting(
        "node",
        "encryption_key_file",
        ValueType.TEXT,
        None,
        "File with the key that encrypts the secrets of functions.",
        unset="derived from the cluster's secret",
        flag="--encryption-key-file",
        metavar="FILE",
    ),
    Setting(
        "node",
        "request_timeout_ms",
        ValueType.MILLISECONDS,
        4_500,
        "Timeout for requests whose client does not set one.",
        most=TIMEOUT_MS_MAX,
    ),
    Setting(
        "node",
        "election_timeout_ms",
        ValueType.MILLISECONDS,
        500,
        "Minimum election timeout; measured network and disk sync latencies are added to it.",
        flag="--election-timeout",
        metavar="MS",
        least=500,
        most=30_000,
    ),
    Setting(
        "node",
        "level_wait_s",
        ValueType.SECONDS,
        3_600.0,
        "How long a rollback to the previous release stays possible after all nodes are upgraded.",
        flag="--level-wait",
        metavar="S",
        least=0,
        most=31_536_000,
    ),
    Setting(
        "node",
        "log_format",
        ValueType.TEXT,
        "text",
        "Log format on stderr: text, or json for one object per line.",
        flag="--log-format",
        metavar="FORMAT",
        choices=("text", "json"),
    ),
    Setting(
        "node",
        "log_level",
        ValueType.TEXT,
        "info",
        "The lowest level to log: debug, info, warning or error.",
        flag="--log-level",
        metavar="LEVEL",
        choices=("debug", "info", "warning", "error"),
        ignores_case=True,
    ),
    Setting(
        "node",
        "dialect_listen",
        ValueType.LIST,
        None,
        "Extra listen addresses for upstream SDKs that use another protocol dialect, for example "
        "flo-js 127.0.0.1:9010.",
        unset="none",
        flag="--dialect-listen",
        metavar="LIST",
    ),
    Setting(
        "node",
        "v1_append",
        ValueType.TEXT,
        "raw",
        "How appends of v1 clients are stored: raw, or auto to unpack batches of flo-python 0.1.1.",
        choices=("raw", "auto"),
    ),
    Setting(
        "node",
        "v1_assignment",
        ValueType.TEXT,
        "caller",
        "Task format for v1 protocol workers: caller for flo-go, or plain for flo-js.",
        choices=("caller", "plain"),
    ),
)


def _limit(name: str, kind: ValueType, default: float, text: str) -> Setting:
    least = 0.001 if kind is ValueType.SECONDS else 1
    most = 86_400 if kind is ValueType.SECONDS else COUNT_MAX
    return Setting("limits", name, kind, default, text, least=least, most=most)


_KIB, _MIB = 1 << 10, 1 << 20

_LIMITS = (
    Setting(
        "limits",
        "memory_bytes_max",
        ValueType.BYTES,
        2 << 30,
        "Memory budget. The default is lowered to fit a smaller cgroup or machine. The defaults "
        "of `requests_bytes_max`, `answers_bytes_max` and `calls_bytes_max` scale with it.",
        least=256 * _MIB,
    ),
    _limit(
        "value_bytes_max",
        ValueType.BYTES,
        1 * _MIB,
        "Maximum size of a value. If this is not set, Redis clients may store up to 16 MiB.",
    ),
    _limit(
        "batch_bytes_max",
        ValueType.BYTES,
        1 * _MIB,
        "Maximum size of a log entry that batches commands; a larger command gets its own entry.",
    ),
    _limit("batch_commands_max", ValueType.WHOLE, 1_024, "Maximum commands per log entry."),
    _limit(
        "partition_wait_s",
        ValueType.SECONDS,
        1.0,
        "Longest queueing time in a partition; requests that would wait longer are refused.",
    ),
    _limit(
        "partition_commands_max",
        ValueType.WHOLE,
        65_536,
        "Maximum queued commands per partition; reads have a separate limit of the same size.",
    ),
    _limit(
        "partition_bytes_max",
        ValueType.BYTES,
        64 * _MIB,
        "Byte budget for queued commands per partition.",
    ),
    _limit(
        "partition_waiting_max",
        ValueType.WHOLE,
        10_000,
        "Maximum blocked calls per partition, such as blocking dequeues.",
    ),
    _limit(
        "connection_requests_max",
        ValueType.WHOLE,
        4_096,
        "Maximum in-flight requests per connection; at the limit the node stops reading from it.",
    ),
    _limit(
        "connection_unsent_bytes_max",
        ValueType.BYTES,
        64 * _MIB,
        "Byte budget for unread responses per connection; above it reads are refused.",
    ),
    _limit(
        "connection_stall_s",
        ValueType.SECONDS,
        30.0,
        "How long a client may leave responses unread before it is disconnected.",
    ),
    _limit(
        "connection_close_s",
        ValueType.SECONDS,
        2.0,
        "How long a stopping node waits for clients to read their last responses.",
    ),
    _limit("connections_max", ValueType.WHOLE, 10_000, "Maximum client connections per node."),
    _limit(
        "requests_bytes_max",
        ValueType.BYTES,
        64 * _MIB,
        "Byte budget for incomplete and queued requests of all clients; above it connections are "
        "read in turn.",
    ),
    _limit(
        "answers_bytes_max",
        ValueType.BYTES,
        128 * _MIB,
        "Byte budget for unread responses of all clients; above it reads are refused.",
    ),
    _limit(
        "calls_bytes_max",
        ValueType.BYTES,
        128 * _MIB,
        "Byte budget for this node's in-flight writes; its partitions have a separate budget of "
        "the same size.",
    ),
    _limit("calls_max", ValueType.WHOLE, 50_000, "Maximum in-flight calls per node."),
    _limit(
        "waiting_max",
        ValueType.WHOLE,
        25_000,
        "Maximum blocked calls per node; keep it well below `calls_max`.",
    ),
    _limit(
        "peer_calls_max",
        ValueType.WHOLE,
        4_096,
        "Maximum in-flight calls to one other node, not counting blocked calls.",
    ),
    _limit(
        "takeover_wait_s",
        ValueType.SECONDS,
        10.0,
        "How long a node must be unreachable before a node with another data directory may take "
        "over its id.",
    ),
    _limit(
        "apply_bytes_per_turn",
        ValueType.BYTES,
        256 * _KIB,
        "Bytes of log entries that a partition applies before it yields to the next partition.",
    ),
    _limit(
        "log_bytes_max",
        ValueType.BYTES,
        256 * _MIB,
        "Log size that triggers compaction. The log may grow to half the size of the stored "
        "state while an unreachable node or a backup needs it, or with fewer than three replicas.",
    ),
    _limit(
        "scan_page_bytes_max", ValueType.BYTES, 200_000, "Maximum size of one page of scan results."
    ),
    _limit(
        "answer_bytes_max",
        ValueType.BYTES,
        8 * _MIB,
        "Maximum total size of the values in one response.",
    ),
)

_WAL = (
    Setting(
        "wal",
        "segment_bytes",
        ValueType.BYTES,
        32 * _MIB,
        "Size of a new log segment. Larger segments rotate less often, but take longer to read "
        "at startup. The default shrinks on a volume below 2 GiB, and otherwise "
        "begins with one segment of 2 MiB.",
        least=8 * _MIB,
        most=1 << 30,
    ),
    Setting(
        "wal",
        "tail_bytes",
        ValueType.BYTES,
        4 * _MIB,
        "Cache size for each partition's newest log entries; unapplied entries may use three "
        "times as much. Older entries are read from disk.",
        least=0,
    ),
    Setting(
        "wal",
        "warn_bytes",
        ValueType.BYTES,
        10 << 30,
        "Log size above which a warning is logged, once.",
    ),
)

_DATABASES = Setting(
    "redis",
    "databases",
    ValueType.NUMBERED,
    None,
    "Maps the Redis database numbers of `SELECT` to namespaces.",
    unset="redis0 to redis15",
    parameter="redis_databases",
)
_MASTER_NAME = Setting(
    "redis",
    "master_name",
    ValueType.TEXT,
    "mymaster",
    "Master name that Redis Sentinel clients ask for.",
    parameter="redis_master_name",
)
_CONFIRM_POPS = Setting(
    "redis",
    "confirm_pops",
    ValueType.SWITCH,
    False,
    "Return the element of a blocking pop to its list if the client's node fails before the "
    "connection's next command. Jobs may then run twice, but are not lost on their way.",
    parameter="redis_confirm_pops",
)
_REDIS = (_DATABASES, _MASTER_NAME, _CONFIRM_POPS)

_ACCESS = (
    Setting(
        "node",
        "access",
        ValueType.TEXT,
        "optional",
        "When clients need an API key: optional (once the first key is created) or required "
        "(always).",
        flag="--access",
        metavar="WHEN",
        choices=("optional", "required"),
    ),
    Setting(
        "node",
        "open",
        ValueType.SWITCH,
        False,
        "Declare the network private, which silences the warning that clients need no API key.",
        flag="--open",
        parameter="is_open",
    ),
    Setting(
        "node",
        "trusted_networks",
        ValueType.LIST,
        None,
        "Networks from which Flo protocol clients need no API key, with permission and "
        "namespace, for example 10.1.0.0/16 write shop.",
        unset="none",
        flag="--trusted-networks",
        metavar="NETS",
    ),
    Setting(
        "node",
        "plain_listen",
        ValueType.TEXT,
        None,
        "Extra unencrypted listen address when TLS is enabled; it serves only Flo's protocol.",
        unset="none",
        flag="--plain-listen",
        metavar="H:P",
    ),
)

_TLS = (
    Setting(
        "tls",
        "certificate",
        ValueType.TEXT,
        None,
        "PEM file with the certificate and its chain; clients then need TLS.",
        unset="no TLS",
        flag="--tls-certificate",
        metavar="FILE",
    ),
    Setting(
        "tls",
        "key",
        ValueType.TEXT,
        None,
        "PEM file with the certificate's private key, without a password.",
        unset="no TLS",
        flag="--tls-key",
        metavar="FILE",
    ),
    Setting(
        "tls",
        "client_ca",
        ValueType.TEXT,
        None,
        "PEM file with CA certificates; clients must then present a certificate signed by one of "
        "them.",
        unset="none",
        flag="--tls-client-ca",
        metavar="FILE",
    ),
)

_HTTP = (
    Setting(
        "http",
        "origins",
        ValueType.LIST,
        None,
        "Origins whose web pages may call this node (CORS), for example https://shop.example.",
        unset="none",
    ),
    Setting(
        "http",
        "hosts",
        ValueType.LIST,
        None,
        "Additional host names to accept in the Host header, such as a load balancer's.",
        unset="none",
    ),
    Setting(
        "http",
        "requests_max",
        ValueType.WHOLE,
        1_024,
        "Maximum concurrent HTTP requests, not counting those that wait for data.",
    ),
    Setting(
        "http",
        "address_requests_max",
        ValueType.WHOLE,
        256,
        "Maximum concurrent HTTP requests from one client address.",
    ),
)

_CLIENT = (
    Setting(
        "client",
        "host",
        ValueType.LIST,
        "localhost:9000",
        "Node to connect to, or a comma-separated list of nodes.",
        flag="--host",
        metavar="HOST:PORT",
    ),
    Setting(
        "client",
        "embedded",
        ValueType.TEXT,
        None,
        "Data directory to open instead of connecting to a host; its node is started if necessary.",
        unset="none",
        flag="--embedded",
        metavar="DIR",
    ),
    Setting(
        "client",
        "cluster_identity",
        ValueType.TEXT,
        None,
        "Use only nodes of the cluster with this identity.",
        unset="the identity that most hosts report",
        flag="--cluster-identity",
        metavar="HEX",
    ),
    Setting(
        "client",
        "namespace",
        ValueType.TEXT,
        "default",
        "Namespace of keys, queues and streams.",
        flag="--namespace",
        metavar="NAME",
    ),
    Setting(
        "client",
        "timeout_ms",
        ValueType.MILLISECONDS,
        5_000,
        "Time limit of each request.",
        flag="--timeout",
        metavar="MS",
        most=TIMEOUT_MS_MAX,
    ),
    Setting(
        "client",
        "format",
        ValueType.TEXT,
        "text",
        "Output format of results and errors.",
        flag="--format",
        metavar="text|json",
        choices=("text", "json"),
    ),
    Setting(
        "client",
        "key_file",
        ValueType.TEXT,
        None,
        "File with the API key.",
        unset="none",
        flag="--key-file",
        metavar="FILE",
    ),
    Setting("client", "tls", ValueType.SWITCH, False, "Connect with TLS.", flag="--tls"),
    Setting(
        "client",
        "tls_ca",
        ValueType.TEXT,
        None,
        "PEM file with the CA certificates to trust; implies TLS.",
        unset="the system's",
        flag="--tls-ca",
        metavar="FILE",
    ),
    Setting(
        "client",
        "tls_cert",
        ValueType.TEXT,
        None,
        "PEM file with the client's certificate; implies TLS.",
        unset="none",
        flag="--tls-cert",
        metavar="FILE",
        variable="FLO_CLIENT_CERT",
    ),
    Setting(
        "client",
        "tls_key",
        ValueType.TEXT,
        None,
        "PEM file with the client certificate's private key.",
        unset="in the certificate's file",
        flag="--tls-key",
        metavar="FILE",
        variable="FLO_CLIENT_CERT_KEY",
    ),
)

SETTINGS = (*_NODE, *_ACCESS, *_TLS, *_LIMITS, *_WAL, *_REDIS, *_HTTP, *_CLIENT)
TABLES = ("node", "tls", "limits", "wal", "redis", "http", "client")
