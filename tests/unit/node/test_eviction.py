"""Which Redis connections an isolated node closes."""

from unittest.mock import Mock

from cluster.control.topology import CONTROL
from cluster.protocols.resp.eviction import evict_clients
from cluster.raft.timing import LatencyTracker
from cluster.routing.isolation import START_S, Isolation
from cluster.routing.reachability import Reachability
from cluster.routing.routes import RelayRoutes
from tests.unit.node.resp_kit import Connection
from tests.unit.node.small_cluster import SmallCluster


def is_closed(*commands, replicas=(1, 2, 3)):
    """At node 1, which reaches no other."""
    send = Connection(SmallCluster())
    send.abort, send.address = Mock(return_value=None), lambda _end: "127.0.0.1:9000"
    send(*commands)
    groups = {CONTROL: (1, 2, 3), **dict.fromkeys(range(4), replicas)}
    reach = Reachability(1, groups, lambda _node: False, RelayRoutes(1, lambda *_: True))
    now = send.cluster.clock.monotonic()
    isolation = Isolation(reach, LatencyTracker(), 0.5, now)
    for tick in range(round(10 * (START_S + 5))):
        isolation.tick(now + tick / 10)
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
    assert not is_closed("BRPOP jobs 0", replicas=(1,))
    assert is_closed("SUBSCRIBE news", replicas=(1,))
