"""What real nodes tell Sentinel clients."""

import redis

from cluster.testing import EmbeddedCluster
from cluster.util.addresses import parse_address


def test_a_client_finds_a_master_at_every_node():
    with EmbeddedCluster() as nodes:
        for each in nodes.endpoints.split(","):
            with redis.Sentinel([parse_address(each)], 2, socket_timeout=30) as sentinel:
                with sentinel.master_for("mymaster", db=11) as master:
                    assert master.set("a", each)
                    assert master.role()[0] == b"master"
                with sentinel.slave_for("mymaster", db=11) as replica:
                    assert replica.get("a") == each.encode()
