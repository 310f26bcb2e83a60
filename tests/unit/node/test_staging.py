"""A large transaction on its way into the logs of three simulated nodes, over slow links."""

from dataclasses import replace
from random import Random

import pytest

from cluster.gate.request import ClientRequest
from cluster.partition.staging import PART_BYTES
from cluster.protocols.resp.steps import PROTOCOL_LIMITS
from cluster.state.packing import pack
from cluster.state.store import Table
from cluster.storage.wal_config import WalConfig
from flo.wire.messages.redis import ATOMIC, DATABASES, TAG, TAGGED, RedisRead, RedisWrite
from flo.wire.routing import partition_of
from tests.simulation.node import RARE_THINGS
from tests.simulation.world import World
from tests.unit.node.heartbeats_kit import STEP_S, Idle

HOMES = {partition_of(name, TAG, 3): name for name in DATABASES}
VALUE = Random(0).randbytes(3 << 20)
LARGE = [(b"INCR", b"count"), (b"SET", b"a", VALUE), (b"SET", b"b", VALUE)]
LOOK = [(b"GET", b"count"), (b"STRLEN", b"a"), (b"STRLEN", b"b")]
NOTHING, ALL = (b"$-1\r\n", b":0\r\n", b":0\r\n"), (b"$1\r\n1\r\n", *[b":3145728\r\n"] * 2)


class Slow(Idle):
    """Each link carries `bytes_per_s`, and a message arrives when all of it has crossed."""

    def __init__(self, bytes_per_s):
        wal = WalConfig(segment_bytes=2 << 20, batch_bytes_max=1 << 20, groups_max=4)
        placed = ((1, 2, 3), (1, 2, 3), (1, 2, 3))
        setup = replace(RARE_THINGS, wal=wal, is_new_cluster=True, request_timeout_ms=4_500)
        self.world = World(1, 3, replicas=placed, setup=setup, log_bytes_max=1 << 30)
        self.nodes, self.bytes_per_s = self.world.nodes, bytes_per_s
        self.crossed = dict.fromkeys(self.world.links, 0)
        self.heal()
        self.run(3)

    def run(self, seconds):
        for _ in range(round(seconds / STEP_S)):
            self.world.clock.now += STEP_S
            for node in self.nodes.values():
                if node.runs:
                    node.tick()
                    node.run_callbacks()
            for pair, link in self.world.links.items():
                self.crossed[pair] += self.bytes_per_s * STEP_S
                while link.queue and len(link.queue[0]) <= self.crossed[pair]:
                    if not self.nodes[pair[1]].runs:
                        break
                    self.crossed[pair] -= len(link.queue[0])
                    self.world.deliver(*pair, 1)
                if not link.queue:
                    self.crossed[pair] = 0
            self.world.check()

    def start(self, node, partition, commands, kind=RedisWrite):
        answers = []
        body = kind(HOMES[partition], partition, TAGGED | ATOMIC, pack(commands))
        self.nodes[node].ask(ClientRequest(body, None, PROTOCOL_LIMITS), answers.append)
        return answers

    def wait(self, answers):
        """The seconds until the response."""
        begun = self.world.clock.now
        while not answers:
            assert self.world.clock.now < begun + 30
            self.run(STEP_S)
        return self.world.clock.now - begun

    def call(self, node, partition, commands, kind=RedisWrite):
        answers = self.start(node, partition, commands, kind)
        self.wait(answers)
        return answers[0].replies

    def staged(self, node):
        with self.nodes[node].partitions[0].replica.view() as (txn, _):
            return sum(key.startswith(b"staged") for key, _ in txn.scan(Table.META, b"staged"))

    def run_until_staged(self, node, count):
        until = self.world.clock.now + 5
        while self.staged(node) < count:
            assert self.world.clock.now < until
            self.run(STEP_S)


def test_a_degraded_leader_keeps_the_time_at_which_it_has_checked_the_batch():
    cluster = Slow(bytes_per_s=8 << 20)
    (leader,) = cluster.leaders()
    partition = cluster.nodes[leader].partitions[0]
    partition.replica.is_degraded = True
    answers = cluster.start(leader, 0, LARGE)
    cluster.run_until_staged(leader, 1)
    checked_ms = partition._commands.staging.stamp_ms
    cluster.wait(answers)
    assert partition.replica.stamp_ms == checked_ms


def test_a_slow_link_costs_no_election_no_timeout_and_others_one_window():
    cluster = Slow(bytes_per_s=1 << 20)
    (leader,), terms = cluster.leaders(), cluster.terms()
    cluster.call(leader, 1, [(b"INCR", b"other")])
    large, begun = cluster.start(leader, 0, LARGE), cluster.world.clock.now
    cluster.run(STEP_S)
    behind = cluster.start(leader, 0, [(b"INCR", b"behind")])
    while not large:
        other = cluster.start(leader, 1, [(b"INCR", b"other")])
        assert cluster.wait(other) < 5 * PART_BYTES / cluster.bytes_per_s
        assert other[0].replies
        assert cluster.call(leader, 0, LOOK, RedisRead) in (NOTHING, ALL)
    assert cluster.world.clock.now - begun > cluster.nodes[leader].dispatcher.timeout_s
    assert large[0].replies == (b":1\r\n", b"+OK\r\n", b"+OK\r\n")
    cluster.wait(behind)
    assert behind[0].replies == (b":1\r\n",)
    assert cluster.terms() == terms


@pytest.mark.parametrize("parts", [1, 10, 19])
def test_a_leader_that_is_lost_halfway_leaves_nothing_and_the_retry_runs_once(parts):
    cluster = Slow(bytes_per_s=40 << 20)
    (leader,) = cluster.leaders()
    handler = leader % 3 + 1
    large = cluster.start(handler, 0, LARGE)
    cluster.run_until_staged(leader, parts)
    cluster.nodes[leader].paused = True
    while not large:
        assert cluster.call(handler, 0, LOOK, RedisRead) in (NOTHING, ALL)
    assert large[0].replies == (b":1\r\n", b"+OK\r\n", b"+OK\r\n")
    cluster.heal()
    cluster.run(2)
    assert cluster.call(leader, 0, LOOK, RedisRead) == ALL
    assert [cluster.staged(node) for node in cluster.nodes] == [0, 0, 0]
    assert len({node.partitions[0].replica.digest() for node in cluster.nodes.values()}) == 1


def test_a_leader_may_pause_while_it_handles_a_large_request():
    cluster = Slow(bytes_per_s=40 << 20)
    (leader,), terms = cluster.leaders(), cluster.terms()
    cluster.call(leader, 0, LARGE)
    cluster.stall(leader, 0.8)
    assert cluster.terms() == terms


def test_the_next_leader_drops_the_parts_of_a_request_that_nobody_repeats():
    cluster = Slow(bytes_per_s=40 << 20)
    (leader,) = cluster.leaders()
    other = leader % 3 + 1
    cluster.start(leader, 0, LARGE)
    cluster.run_until_staged(other, 3)
    cluster.nodes[leader].paused = True
    cluster.run(2)
    assert cluster.call(other, 0, LOOK, RedisRead) == NOTHING
    assert not cluster.staged(other)
