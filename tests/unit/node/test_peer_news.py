"""What nodes tell each other of addresses: a changed one reaches nodes that do not know it."""

import pytest

from cluster.config.node import NodeConfig
from cluster.control.topology import Topology
from cluster.membership.gossip import NEWS, PeerGossip
from cluster.raft.messages import MalformedMessageError
from cluster.raft.timing import LatencyTracker
from cluster.raft.types import NodeId
from cluster.upkeep.clocks import PeerClocks
from cluster.util.addresses import Address
from tests.unit.node.kit import ManualClock, founding_of, packed_and_back

MEMBERS = "1=127.0.0.1:9501,2=127.0.0.1:9502,3=127.0.0.1:9503"
MOVED = Address("127.0.0.2", 9601)


class Told:
    """A node's news."""

    def __init__(self, node_id: NodeId, **settings: str) -> None:
        config = NodeConfig(
            "unused",
            node_id=node_id,
            listen=settings.get("listen", f"127.0.0.1:900{node_id}"),
            members=settings.get("members", MEMBERS),
        )
        self.topology = Topology(config, founding_of(((1, 2, 3),), [1, 2, 3]))
        self.clocks = PeerClocks(ManualClock())
        self.news = PeerGossip(self.topology, self.clocks, ManualClock(), LatencyTracker())

    def tell(self, other: "Told") -> None:
        message = packed_and_back(self.news.tell())
        other.news.hear(self.topology.node_id, message)


def test_a_new_address_goes_from_node_to_node() -> None:
    members = MEMBERS.replace("127.0.0.1:9501", str(MOVED))
    moved = Told(1, members=members, listen="127.0.0.2:9001")
    second, third = Told(2), Told(3)
    moved.tell(third)
    assert third.topology.addresses_of(1) == (Address("127.0.0.1", 9501), MOVED)
    third.tell(second)
    assert second.topology.addresses_of(1) == (Address("127.0.0.1", 9501), MOVED)
    assert second.topology.addresses_of(2) == (Address("127.0.0.1", 9502),)
    assert third.clocks.offsets_ms == {1: 0}


@pytest.mark.parametrize(
    "message",
    [
        [NEWS],
        [NEWS, "noon", []],
        [NEWS, 1, [7]],
        [NEWS, 1, [[1, "a:1"]]],
        [NEWS, 1, [[1, ["nowhere"]]]],
        [NEWS, 1, [], "timing"],
    ],
)
def test_malformed_news_are_refused(message: list[object]) -> None:
    with pytest.raises(MalformedMessageError):
        Told(2).news.hear(1, message)


def test_addresses_are_kept_of_members_only() -> None:
    told = Told(2)
    told.news.hear(1, [NEWS, 1, [[9, ["a:1"]], [2, ["a:1"]], [3, ["a:1", "b:1", "c:1"]]]])
    assert told.topology.addresses_of(9) == ()
    assert told.topology.addresses_of(2) == (Address("127.0.0.1", 9502),)
    assert told.topology.addresses_of(3)[1:] == (Address("a", 1), Address("b", 1))
