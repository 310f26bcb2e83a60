"""The configuration of a node whose data directory is tested."""

from pathlib import Path

from cluster.config.node import NodeConfig
from cluster.util.addresses import Address, parse_members


def config(
    data_dir: Path,
    *,
    node_id: int = 1,
    members: str = "1=a:1,2=b:1,3=c:1",
    partition_count: int = 4,
    repair: bool = False,
) -> NodeConfig:
    return NodeConfig(
        node_id=node_id,
        listen=Address("127.0.0.1", 0),
        peer_listen=Address("127.0.0.1", 0),
        data_dir=data_dir,
        members=parse_members(members),
        partition_count=partition_count,
        replication=2,
        repair=repair,
    )
