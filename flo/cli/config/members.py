"""The settings that say which cluster a node founds or joins: rows of `config_table.py`."""

from flo.cli.config.setting import Kind, Setting

PARTITIONS_MAX = 1024

MEMBERS = (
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
)
