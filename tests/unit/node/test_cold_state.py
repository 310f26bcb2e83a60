"""A node keeps its leaders while it waits for one page of its state after the other."""

from threading import Thread

import pytest

from cluster.partition.ticking import BUSY_MAX_S
from cluster.primitives.kv.layouts import PUT
from cluster.state.commands import encode_entry
from cluster.state.store import Table
from tests.support.memory_store import MemoryReadTransaction, MemoryWriteTransaction
from tests.unit.node.heartbeats_kit import STEP_S, Idle

ROWS = 400


class Cold(Idle):
    """Time passes for the other nodes while the `slow` one accesses rows."""

    def __init__(self):
        super().__init__()
        self.slow = None
        self.rows = 0

    def access(self):
        if self.slow is not None:
            node, self.slow = self.slow, None
            self.rows += 1
            node.paused = True
            self.run(STEP_S * (self.rows % 4 == 0))
            node.paused, self.slow = False, node

    def slowly(self, node, work):
        self.slow = node
        work()
        self.slow = None

    def propose(self, count):
        node = self.nodes[1]
        puts = [(PUT, 0, 0, 0, b"n", b"%d" % key, b"", 0, 0, None) for key in range(count)]
        for first in range(0, count, 40):
            node.group.propose(encode_entry(0, puts[first : first + 40]))
        node.turns.request(node.partition)


@pytest.fixture
def cold(monkeypatch):
    cold = Cold()

    def delayed(method):
        return lambda *arguments: cold.access() or method(*arguments)

    def delayed_rows(method):
        return lambda *arguments: (cold.access() or row for row in method(*arguments))

    for kind, name, delay in (
        (MemoryReadTransaction, "get", delayed),
        (MemoryReadTransaction, "scan", delayed_rows),
        (MemoryWriteTransaction, "put", delayed),
    ):
        monkeypatch.setattr(kind, name, delay(getattr(kind, name)))
    return cold


def get(node, count=ROWS):
    node.partition.read_applied(lambda txn: [txn.get(Table.KV, b"key") for _ in range(count)])


def scan(node):
    node.partition.read_applied(lambda txn: list(txn.scan(Table.KV, b"")))


def store(node):
    node.partition.flush()


@pytest.mark.parametrize("work", [get, scan, store])
def test_a_leader_stays_during_two_seconds_of_slow_rows(cold, monkeypatch, work):
    node, terms = cold.nodes[1], cold.terms()
    monkeypatch.setattr(node.partition.replica, "unflushed_bytes_max", 1 << 20)
    node.parts.storing._flushed_at[0] = cold.world.clock.now
    cold.propose(ROWS)
    cold.run(0.2)
    if work is not store:
        store(node)
    cold.slowly(node, lambda: work(node))
    assert cold.rows >= ROWS
    cold.run(2)
    assert cold.terms() == terms


def test_a_leader_stays_while_the_follower_that_it_needs_is_slow(cold):
    cold.nodes[3].paused = True
    cold.run(2)
    terms = cold.terms()
    cold.propose(1)
    cold.slowly(cold.nodes[2], lambda: get(cold.nodes[2]))
    cold.run(2)
    assert cold.terms() == terms


def test_a_node_that_stays_busy_is_replaced(cold):
    cold.slowly(cold.nodes[1], lambda: get(cold.nodes[1], round(4 * (BUSY_MAX_S + 1) / STEP_S)))
    assert set(cold.leaders()) - {1}


def test_another_thread_sends_nothing(cold):
    cold.world.clock.now += 1
    thread = Thread(target=get, args=[cold.nodes[1]])
    thread.start()
    thread.join()
    assert not any(link.queue for link in cold.world.links.values())
