"""`[redis] confirm_pops` at protocol handlers without sockets. Node 2 can fail or be cut off."""

from collections import Counter
from random import Random

import pytest

from cluster.levels import CONFIRMED_POPS, NEWEST
from cluster.primitives.redis.replies import bulks
from cluster.primitives.redis.running import homes
from cluster.protocols.resp.confirmations import PopConfirmer
from cluster.storage.wal_config import WalConfig
from tests.unit.node.resp_kit import Connection
from tests.unit.node.small_cluster import SmallCluster
from tests.unit.state.redis_bench import words_of

RETURN_S = 8
"""Lease and grace period; an idle partition may notice the end of each a second late."""


class Cluster(SmallCluster):
    def __init__(self):
        self.held = None
        """The messages between the nodes, while their link is cut."""
        super().__init__(owners=(1, 1, 1, 1), wal_config=WalConfig(segment_bytes=8 << 20))
        self.rng, self.level = Random(0), NEWEST
        self.restart()
        self.direct = Connection(self)

    def step(self):
        while self.held is not None and self.on_wire:
            self.held.append(self.on_wire.popleft())
        return super().step() or bool(self.on_wire)

    def cut(self):
        self.held = self.held or []

    def heal(self):
        self.on_wire.extend(self.held or ())
        self.held = None

    def restart(self):
        """The new process of node 2 knows nothing of the former one's pops."""
        node = self.nodes[2]
        if hasattr(self, "confirmer"):
            node.dispatcher.on_tick.remove(self.confirmer._tick)
        self.confirmer = PopConfirmer(
            node.dispatcher, lambda: self.level, self.rng, node.callbacks.append
        )

    def wait(self, seconds):
        for _ in range(round(4 * seconds)):
            self.tick(0.25)

    def left(self):
        return self.direct("LRANGE q 0 -1")


class Worker(Connection):
    """Its machine acknowledges every reply, unless it `is_deaf`."""

    def __init__(self, cluster):
        super().__init__(cluster, 2)
        self.handler._client.server.confirmer = cluster.confirmer
        self.output, self.unread, self.is_deaf = 0, 0, False

    def send(self, *commands):
        data = b"".join(bulks(words_of(each)) for each in commands)
        self.handler.note_input(len(data))
        self._run(data)
        return self

    def close(self, *, is_orderly):
        self.is_gone = True
        if is_orderly:
            self.handler.note_input(0)
        self.handler.note_close(is_lost=True, has_more=False)
        if self.call is not None:
            self.call.stop_waiting()
        self.cluster.settle()

    def unread_input(self):
        return None if self.is_gone else self.unread

    def output_bytes(self):
        return self.output

    def acknowledged_bytes(self):
        return 0 if self.is_deaf else self.output

    def _note(self, reply):
        self.output += len(reply)
        super()._note(reply)


@pytest.fixture
def cluster():
    cluster = Cluster()
    cluster.direct("RPUSH q a b")
    return cluster


def test_an_unconfirmed_pop_goes_to_a_waiter_after_a_restart(cluster):
    worker = Worker(cluster)
    assert worker("BLPOP q 0", "BLPOP q 0") == [b"q", b"b"]
    waiter = Connection(cluster)("BLPOP q 0")
    cluster.restart()
    cluster.wait(RETURN_S)
    assert (waiter.replies, cluster.left()) == ([[b"q", b"b"]], [])


def test_a_silent_client_of_a_live_node_keeps_its_element_and_an_idle_node_is_quiet(cluster):
    worker = Worker(cluster)
    worker("BLPOP q 0")
    cluster.wait(20)
    assert cluster.left() == [b"b"]
    worker("PING")
    cluster.wait(RETURN_S)
    partition = cluster.nodes[1].partitions[homes(4)[b"redis0"]]
    applied = partition.commands_applied
    cluster.wait(3)
    assert (partition.commands_applied, cluster.left()) == (applied, [b"b"])


@pytest.mark.parametrize("how", ["in one piece", "unread", "unacknowledged"])
def test_commands_that_were_sent_before_the_reply_confirm_nothing(cluster, how):
    worker = Worker(cluster)
    if how == "in one piece":
        worker.send("BLPOP q 0", "PING")
    else:
        worker.unread = len(bulks([b"PING"])) * (how == "unread")
        worker.is_deaf = how == "unacknowledged"
        worker("BLPOP q 0", "PING")
    cluster.settle()
    assert worker.replies == [[b"q", b"a"], b"PONG"]
    cluster.restart()
    cluster.wait(RETURN_S)
    assert cluster.left() == [b"a", b"b"]


def test_pops_of_a_transaction_and_plain_ones_are_final(cluster):
    Worker(cluster)("MULTI", "BLPOP q 0", "EXEC")
    Worker(cluster)("LPOP q")
    cluster.restart()
    cluster.wait(RETURN_S)
    assert cluster.left() == []


def test_a_lower_level_pops_as_before_and_warns_once(cluster, caplog):
    cluster.level = CONFIRMED_POPS - 1
    assert Worker(cluster)("BLPOP q 0", "BLPOP q 0") == [b"q", b"b"]
    cluster.restart()
    cluster.wait(RETURN_S)
    assert cluster.left() == []
    assert caplog.text.count("confirm_pops has no effect") == 1


def test_a_pop_that_runs_after_its_node_gave_it_up_returns_although_the_node_is_busy(cluster):
    worker, other = Worker(cluster), Worker(cluster)
    cluster.direct("RPUSH other 1 2")
    worker("BLPOP other 0", "PING")
    cluster.cut()
    worker("BLPOP q 0.1")
    late, cluster.held = cluster.held[:1], None
    cluster.clock.advance(0.2)
    worker.call.expire()
    cluster.settle()
    assert worker.replies[-1] is None
    cluster.on_wire.extend(late)
    other("BLPOP other 0")
    assert cluster.left() == [b"b"]
    cluster.wait(RETURN_S)
    assert (cluster.left(), cluster.direct("LLEN other")) == ([b"a", b"b"], 0)


@pytest.mark.parametrize("seed", range(6))
def test_no_element_is_lost_and_only_faults_repeat_one(seed):
    cluster, rng, has_faults = Cluster(), Random(seed), seed > 0
    workers, seen, pushed = [Worker(cluster) for _ in range(4)], Counter(), []
    for number in range(200):
        at, roll = rng.randrange(4), rng.random() * (1 if has_faults else 0.85)
        worker = workers[at]
        if roll < 0.3:
            pushed.append(b"%d" % number)
            cluster.direct(f"LPUSH q {number}")
        elif roll < 0.7 and not worker.handler.awaited:
            seen.update(each[1] for each in worker.replies if isinstance(each, list))
            worker.replies.clear()
            worker("BRPOP q 1")
        elif roll < 0.85:
            cluster.wait(rng.choice([0.25, 0.25, 3]))
        elif roll < 0.9:  # Replies that it has not read are lost with the connection.
            worker.close(is_orderly=False)
            workers[at] = Worker(cluster)
        elif roll < 0.93:
            for each in workers:
                if each.call is not None:
                    each.call.cancel()
            cluster.restart()
            workers = [Worker(cluster) for _ in workers]
        else:
            rng.choice([cluster.cut, cluster.heal, cluster.heal])()
    cluster.heal()
    cluster.wait(8)
    for worker in workers:
        seen.update(each[1] for each in worker.replies if isinstance(each, list))
        worker.close(is_orderly=True)
    cluster.wait(RETURN_S)
    seen.update(cluster.left())
    assert seen.keys() == set(pushed)
    assert has_faults or seen == Counter(pushed)
