"""All settings: each row defines the name in `flo.toml`, the environment variable and the flag.

This imports nothing of the server, so that client commands start fast. A test compares the rows
with `cluster.config` and with docs/configuration.md.
"""

from flo._rpc.caller import TIMEOUT_MS_MAX
from flo.cli.config.setting import COUNT_MAX, Kind, Setting

CONFIG_FLAG, CONFIG_ENVIRONMENT = "--config", "FLO_CONFIG"
"""They name the configuration file, and are no settings themselves."""
KEY_ENVIRONMENT = "FLO_KEY"
"""Holds the API key, which is no setting: it must not be printed, nor stand in the file."""
PARTITIONS_MAX = 1024

_NODE = (
    Setting(
        "node",
        "id",
        Kind.WHOLE,
        None,
        "Id of this node.",
        unset="by host name, or 1 if alone",
        flag="--id",
        metavar="N",
        most=65_535,
        variable="FLO_NODE_ID",
        parameter="node_id",
    ),
    Setting(
        "node",
        "listen",
        Kind.TEXT,
        "127.0.0.1:9000",
        "Address for clients.",
        flag="--listen",
        metavar="H:P",
    ),
    Setting(
        "node",
        "advertise",
        Kind.TEXT,
        None,
        "Address of this node that clients are given.",
        unset="as listen",
        flag="--advertise",
        metavar="H:P",
    ),
    Setting(
        "node",
        "peer_listen",
        Kind.TEXT,
        None,
        "Address for other nodes.",
        unset="as cluster says, else port + 500",
        flag="--peer-listen",
        metavar="H:P",
    ),
    Setting(
        "node",
        "ironflow_port",
        Kind.WHOLE,
        None,
        "Port for Ironflow's SDKs, on the host of listen; 0 for none.",
        unset="port + 123",
        flag="--ironflow-port",
        metavar="PORT",
        least=0,
        most=65_535,
    ),
    Setting(
        "node",
        "data_dir",
        Kind.TEXT,
        "flo-data",
        "Data directory.",
        flag="--data-dir",
        metavar="DIR",
    ),
    Setting(
        "node",
        "cluster",
        Kind.LIST,
        None,
        "Peer addresses of the founding nodes, as H:P,H:P or 1=H:P@ZONE,2=H:P.",
        unset="this node alone",
        flag="--cluster",
        metavar="NODES",
        parameter="members",
    ),
    Setting(
        "node",
        "join",
        Kind.LIST,
        None,
        "Peer addresses of nodes of a running cluster, which a new node joins.",
        unset="none",
        flag="--join",
        metavar="H:P,...",
    ),
    Setting(
        "node",
        "zone",
        Kind.TEXT,
        None,
        "Zone of this node, such as a rack; replicas are kept in different zones.",
        unset="as cluster says",
        flag="--zone",
        metavar="NAME",
    ),
    Setting(
        "node",
        "partitions",
        Kind.WHOLE,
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
        Kind.WHOLE,
        None,
        "Replicas of each partition at the founding; `flo cluster set` changes it later.",
        unset="3, or all",
        flag="--replication",
        metavar="N",
        most=65_535,
    ),
    Setting(
        "node",
        "secret_file",
        Kind.TEXT,
        None,
        "File with the cluster's secret.",
        unset="local peers only",
        flag="--secret-file",
        metavar="FILE",
    ),
    Setting(
        "node",
        "encryption_key_file",
        Kind.TEXT,
        None,
        "File with the key that encrypts the secrets of functions.",
        unset="from the cluster's secret",
        flag="--encryption-key-file",
        metavar="FILE",
    ),
    Setting(
        "node",
        "request_timeout_ms",
        Kind.MILLISECONDS,
        4_500,
        "Time limit of requests whose client sets none.",
        most=TIMEOUT_MS_MAX,
    ),
    Setting(
        "node",
        "election_timeout_ms",
        Kind.MILLISECONDS,
        500,
        "Least election timeout; measured round trips and syncs are added to it.",
        flag="--election-timeout",
        metavar="MS",
        least=500,
        most=30_000,
    ),
    Setting(
        "node",
        "level_wait_s",
        Kind.SECONDS,
        3_600.0,
        "After an upgrade, how long the former release can be started again on the same data.",
        flag="--level-wait",
        metavar="S",
        least=0,
        most=31_536_000,
    ),
    Setting(
        "node",
        "log_format",
        Kind.TEXT,
        "text",
        "Form of the log on stderr: text, or json for an object on each line.",
        flag="--log-format",
        metavar="FORMAT",
        choices=("text", "json"),
    ),
    Setting(
        "node",
        "v1_append",
        Kind.TEXT,
        "raw",
        "How appends of v1 clients are stored: raw, or auto to unpack batches of flo-python 0.1.1.",
        choices=("raw", "auto"),
    ),
    Setting(
        "node",
        "v1_assignment",
        Kind.TEXT,
        "caller",
        "How v1 workers get tasks: caller for flo-go, or plain for flo-js.",
        choices=("caller", "plain"),
    ),
)


def _limit(name: str, kind: Kind, default: float, text: str) -> Setting:
    least = 0.001 if kind is Kind.SECONDS else 1
    most = 86_400 if kind is Kind.SECONDS else COUNT_MAX
    return Setting("limits", name, kind, default, text, least=least, most=most)


_KIB, _MIB = 1 << 10, 1 << 20

_LIMITS = (
    _limit("value_bytes_max", Kind.BYTES, 1 * _MIB, "Size of the largest value."),
    _limit(
        "batch_bytes_max",
        Kind.BYTES,
        1 * _MIB,
        "Size of a log entry with several commands; a larger command has one of its own.",
    ),
    _limit("batch_commands_max", Kind.WHOLE, 1_024, "Commands per log entry."),
    _limit(
        "partition_wait_s",
        Kind.SECONDS,
        1.0,
        "Longest queueing time in a partition; requests that would wait longer are refused.",
    ),
    _limit(
        "partition_commands_max",
        Kind.WHOLE,
        65_536,
        "Queued commands per partition; the same number again for reads.",
    ),
    _limit(
        "partition_bytes_max",
        Kind.BYTES,
        64 * _MIB,
        "Byte budget for queued commands per partition.",
    ),
    _limit(
        "partition_waiting_max",
        Kind.WHOLE,
        10_000,
        "Blocked calls per partition, such as blocking dequeues.",
    ),
    _limit(
        "connection_requests_max",
        Kind.WHOLE,
        4_096,
        "Unanswered requests per connection; no more are read until some are answered.",
    ),
    _limit(
        "connection_unsent_bytes_max",
        Kind.BYTES,
        64 * _MIB,
        "Byte budget for unread answers per connection; above it reads are refused.",
    ),
    _limit(
        "connection_stall_s",
        Kind.SECONDS,
        30.0,
        "How long a client may leave answers unread before it is disconnected.",
    ),
    _limit(
        "connection_close_s",
        Kind.SECONDS,
        2.0,
        "How long a stopping node waits for clients to read their last answers.",
    ),
    _limit("connections_max", Kind.WHOLE, 10_000, "Client connections per node."),
    _limit(
        "requests_bytes_max",
        Kind.BYTES,
        64 * _MIB,
        "Byte budget for incomplete and queued requests of all clients; above it they take turns.",
    ),
    _limit(
        "answers_bytes_max",
        Kind.BYTES,
        128 * _MIB,
        "Byte budget for unread answers of all clients; above it reads are refused.",
    ),
    _limit(
        "calls_bytes_max",
        Kind.BYTES,
        128 * _MIB,
        "Byte budget for unanswered writes of this node; the same again for its partitions.",
    ),
    _limit("calls_max", Kind.WHOLE, 50_000, "Unanswered calls per node."),
    _limit(
        "waiting_max",
        Kind.WHOLE,
        25_000,
        "Blocked calls per node; keep it well below `calls_max`.",
    ),
    _limit(
        "peer_calls_max",
        Kind.WHOLE,
        4_096,
        "Unanswered calls to one other node, without blocked ones.",
    ),
    _limit(
        "takeover_wait_s",
        Kind.SECONDS,
        10.0,
        "How long a node must have been away before another data directory may take its id.",
    ),
    _limit(
        "apply_bytes_per_turn",
        Kind.BYTES,
        256 * _KIB,
        "Bytes that a partition applies before the next one has its turn.",
    ),
    _limit(
        "log_bytes_max",
        Kind.BYTES,
        256 * _MIB,
        "Log size above which it is compacted, or half the size of the states if that is more."
        " Fast writes raise it to at most four times the states, if the disk has room.",
    ),
    _limit("scan_page_bytes_max", Kind.BYTES, 200_000, "Size of a page of a scan."),
    _limit("answer_bytes_max", Kind.BYTES, 8 * _MIB, "Size of the values in one answer."),
)

_WAL = (
    Setting(
        "wal",
        "segment_bytes",
        Kind.BYTES,
        32 * _MIB,
        "Size of a new log segment. Larger ones mean fewer switches, and more to read at a start.",
        least=8 * _MIB,
        most=1 << 30,
    ),
    Setting(
        "wal",
        "tail_bytes",
        Kind.BYTES,
        4 * _MIB,
        "Memory for the newest log entries of each partition, three times as much while they are"
        " not applied; older ones are read from disk.",
        least=0,
    ),
    Setting(
        "wal",
        "warn_bytes",
        Kind.BYTES,
        10 << 30,
        "Log size above which a warning is logged, once.",
    ),
)

_DATABASES = Setting(
    "redis",
    "databases",
    Kind.NUMBERED,
    None,
    "Namespaces that Redis clients get with `SELECT`, by number.",
    unset="redis0 to redis15",
    parameter="redis_databases",
)

_ACCESS = (
    Setting(
        "node",
        "access",
        Kind.TEXT,
        "optional",
        "When clients need a key: optional, once one is created, or required, from the start.",
        flag="--access",
        metavar="WHEN",
        choices=("optional", "required"),
    ),
    Setting(
        "node",
        "open",
        Kind.SWITCH,
        False,
        "The network is private: do not warn that clients need no key.",
        flag="--open",
        parameter="is_open",
    ),
    Setting(
        "node",
        "trusted_networks",
        Kind.LIST,
        None,
        "Networks whose clients of Flo's protocol need no key, as 10.1.0.0/16 write shop.",
        unset="none",
        flag="--trusted-networks",
        metavar="NETS",
    ),
    Setting(
        "node",
        "plain_listen",
        Kind.TEXT,
        None,
        "With TLS, a second address without it, for Flo's protocol alone.",
        unset="none",
        flag="--plain-listen",
        metavar="H:P",
    ),
)

_TLS = (
    Setting(
        "tls",
        "certificate",
        Kind.TEXT,
        None,
        "PEM file with the certificate and its chain; clients then need TLS.",
        unset="no TLS",
        flag="--tls-certificate",
        metavar="FILE",
    ),
    Setting(
        "tls",
        "key",
        Kind.TEXT,
        None,
        "PEM file with the certificate's private key, without a password.",
        unset="no TLS",
        flag="--tls-key",
        metavar="FILE",
    ),
    Setting(
        "tls",
        "client_ca",
        Kind.TEXT,
        None,
        "PEM file with authorities; clients then need a certificate from one of them.",
        unset="none",
        flag="--tls-client-ca",
        metavar="FILE",
    ),
)

_HTTP = (
    Setting(
        "http",
        "origins",
        Kind.LIST,
        None,
        "Other sites whose pages may use this node, as https://shop.example.",
        unset="none",
    ),
    Setting(
        "http",
        "hosts",
        Kind.LIST,
        None,
        "Further names of this node in the Host header, such as that of a load balancer.",
        unset="none",
    ),
    Setting(
        "http", "requests_max", Kind.WHOLE, 1_024, "Requests at once, without those that wait."
    ),
    Setting("http", "address_requests_max", Kind.WHOLE, 256, "The same for one client address."),
)

_CLIENT = (
    Setting(
        "client",
        "host",
        Kind.LIST,
        "localhost:9000",
        "Node to connect to, or several.",
        flag="--host",
        metavar="HOST:PORT",
    ),
    Setting(
        "client",
        "namespace",
        Kind.TEXT,
        "default",
        "Namespace of keys, queues and streams.",
        flag="--namespace",
        metavar="NAME",
    ),
    Setting(
        "client",
        "timeout_ms",
        Kind.MILLISECONDS,
        5_000,
        "Time limit of each request.",
        flag="--timeout",
        metavar="MS",
        most=TIMEOUT_MS_MAX,
    ),
    Setting(
        "client",
        "format",
        Kind.TEXT,
        "text",
        "Output format of results and errors.",
        flag="--format",
        metavar="text|json",
        choices=("text", "json"),
    ),
    Setting(
        "client",
        "key_file",
        Kind.TEXT,
        None,
        "File with the API key.",
        unset="none",
        flag="--key-file",
        metavar="FILE",
    ),
    Setting("client", "tls", Kind.SWITCH, False, "Connect with TLS.", flag="--tls"),
    Setting(
        "client",
        "tls_ca",
        Kind.TEXT,
        None,
        "PEM file with the authorities to trust; implies TLS.",
        unset="the system's",
        flag="--tls-ca",
        metavar="FILE",
    ),
    Setting(
        "client",
        "tls_cert",
        Kind.TEXT,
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
        Kind.TEXT,
        None,
        "PEM file with that certificate's private key.",
        unset="in the certificate's file",
        flag="--tls-key",
        metavar="FILE",
        variable="FLO_CLIENT_CERT_KEY",
    ),
)

SETTINGS = (*_NODE, *_ACCESS, *_TLS, *_LIMITS, *_WAL, _DATABASES, *_HTTP, *_CLIENT)
TABLES = ("node", "tls", "limits", "wal", "redis", "http", "client")
