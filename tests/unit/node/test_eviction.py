"""Which Redis connections an isolated node closes."""

from unittest.mock import Mock

from cluster.protocols.resp.eviction import evict_clients
from cluster.routing.isolation import ALL_PARTITIONS
from tests.unit.node.resp_kit import Connection
from tests.unit.node.small_cluster import SmallCluster


def is_closed(*commands, lost=(ALL_PARTITIONS, 0, 1, 2, 3)):
    send = Connection(SmallCluster())
    send.abort, send.address = Mock(), lambda _end: "127.0.0.1:9000"
    send(*commands)
    isolation = Mock(ends=lambda _opened_at, partition: partition in lost)
    evict_clients(send.handler._client.server, isolation)
    return send.abort.called


def test_all_but_the_connections_to_a_sentinel():
    assert is_closed()
    assert is_closed("BRPOP jobs 0")
    assert is_closed("SUBSCRIBE news")
    assert is_closed("SENTINEL MYID", "BRPOP jobs 0")
    assert not is_closed("SENTINEL MYID")
    assert not is_closed("SUBSCRIBE +switch-master")


def test_only_subscribers_if_the_database_is_in_reach():
    assert not is_closed("BRPOP jobs 0", lost=[ALL_PARTITIONS])
    assert is_closed("SUBSCRIBE news", lost=[ALL_PARTITIONS])
