"""Configurations as bytes: in entries, in states, and in the news between nodes."""

from contextlib import suppress
from random import Random

import pytest

from cluster.membership.configuration_gossip import CONFIGURATIONS, ConfigurationGossip
from cluster.partition.replica import Replica
from cluster.primitives.table import new_machine
from cluster.raft.configuration import (
    NUMBER_BITS,
    Configuration,
    ReplicaId,
    decode_configuration,
    encode_configuration,
)
from cluster.raft.messages import MalformedMessageError
from cluster.state.errors import CorruptState
from cluster.state.machine import CONFIGURATION_KEY
from cluster.state.store import Table
from cluster.storage.records import CONFIGURATION_KIND, RaftLogEntry
from tests.support.memory_store import MemoryStore
from tests.unit.node.kit import Calls

ONE = Configuration((ReplicaId(2, 0),), (ReplicaId(3, 5),), plan=7, term=1, entry=1)


def any_configuration(rng: Random) -> Configuration:
    nodes = rng.sample(range(1, 1 << 16), rng.randint(1, 9))
    ids = tuple(ReplicaId(node, rng.getrandbits(NUMBER_BITS)) for node in nodes)
    count = rng.randint(1, len(ids))
    return Configuration(ids[:count], ids[count:], *(rng.getrandbits(62) for _ in range(3)))


def test_layout_stays() -> None:
    assert encode_configuration(ONE) == bytes.fromhex(
        "0100000000000000 0100000000000000 0700000000000000 0100 0100"
        "0200 0000000000000000 0300 0500000000000000"
    )


def test_configurations_come_back_and_damaged_ones_raise_only_value_errors() -> None:
    rng = Random(1)
    for _ in range(300):
        configuration = any_configuration(rng)
        data = encode_configuration(configuration)
        assert decode_configuration(data) == configuration
        at = rng.randrange(len(data))
        with pytest.raises(ValueError, match="a Raft configuration"):
            decode_configuration(data[:at])
        damaged = data[:at] + rng.randbytes(1) + data[at + 1 :]
        with suppress(ValueError):
            assert encode_configuration(decode_configuration(damaged)) == damaged


@pytest.mark.parametrize("voters", [(), (ReplicaId(1, 0), ReplicaId(1, 1))])
def test_voters_are_on_different_nodes(voters: tuple[ReplicaId, ...]) -> None:
    with pytest.raises(ValueError, match="voters"):
        decode_configuration(encode_configuration(Configuration(voters)))


def test_state_keeps_the_last_one_and_is_not_opened_if_that_is_damaged() -> None:
    store = MemoryStore()
    replica = Replica(store, new_machine())
    assert replica.configuration is None
    replica.apply([RaftLogEntry(1, 1, bytes([CONFIGURATION_KIND]) + encode_configuration(ONE))], 1)
    replica.flush()
    replica.abandon()
    again = Replica(store, new_machine())
    assert again.configuration == ONE
    again.abandon()
    with store.write() as txn:
        txn.put(Table.META, CONFIGURATION_KEY, b"damaged row")
    with pytest.raises(CorruptState):
        Replica(store, new_machine())


def test_news_in_any_order_leave_the_newest_and_a_bad_message_changes_nothing() -> None:
    rng, topology = Random(2), Calls().topology
    news, newest = ConfigurationGossip(topology), topology.configurations[0]
    junk: list[list[object]] = [[0], [0, b"short"], [0, "text"], [True, encode_configuration(ONE)]]
    for _ in range(200):
        told = any_configuration(rng)
        message: list[object] = [CONFIGURATIONS, 0, encode_configuration(told)]
        with pytest.raises(MalformedMessageError):
            news.hear(message + rng.choice(junk))
        assert topology.configurations[0] == newest
        news.hear([*message, 999, message[2]])
        newest = max(newest, told, key=lambda each: (each.term, each.entry))
        assert topology.configurations[0] == newest
        assert topology.groups[0] == tuple(each.node for each in newest.voters)
    assert 999 not in topology.configurations
