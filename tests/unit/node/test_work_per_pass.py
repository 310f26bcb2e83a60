"""The work of one pass of the event loop is bounded, so that ticks and node heartbeats stay on
time.

The tests count work. Their clock stands still, so no time limit helps.
"""

from collections import deque
from concurrent.futures import Future

import pytest

from cluster.membership.inbox import PASS_MESSAGES, WAITING_MAX, PeerMessageQueue
from cluster.partition.turn import LOOP_SYNC_BYTES_MAX
from cluster.primitives.kv.layouts import PUT
from cluster.routing.forwarding import FORWARD
from cluster.storage.wal_config import WalConfig
from flo.wire.messages.core import KvPut
from tests.unit.node.small_cluster import SmallCluster

PEERS = (2, 3, 4, 5)
CALLS = 2000
"""Of each peer, which may have twice as many in progress."""


def forwarded_puts(count):
    arguments = [b"ns", b"key", b"value", 0, 0, None]
    return [[FORWARD, 0, number, 1, PUT, [0, 0, 0], arguments] for number in range(count)]


def run_pass(callbacks):
    """As the event loop does: what is scheduled meanwhile runs after the next timers."""
    for _ in range(len(callbacks)):
        callbacks.popleft()()


@pytest.fixture
def cluster():
    wal = WalConfig(segment_bytes=16 << 20, groups_max=8)
    return SmallCluster(owners=(1,), nodes=(1, *PEERS), wal_config=wal)


def test_a_flood_of_all_peers_is_taken_and_applied_in_bounded_passes(cluster):
    node = cluster.nodes[1]
    partition = node.partitions[0]
    for peer in PEERS:
        node.parts._handler.on_messages(peer, forwarded_puts(CALLS))
    taken, applied = 0, partition.commands_applied
    while node.callbacks:
        taken_now = len(cluster.on_wire) + partition.unanswered
        assert taken_now - taken <= PASS_MESSAGES
        assert partition.commands_applied - applied <= PASS_MESSAGES
        taken, applied = taken_now, partition.commands_applied
        run_pass(node.callbacks)
    for peer in PEERS:
        answered = [message[2] for _, to, message in cluster.on_wire if to == peer]
        assert sorted(answered) == list(range(CALLS))


def test_calls_of_a_lost_link_are_not_answered_over_the_next_one(cluster):
    node = cluster.nodes[1]
    node.parts._handler.on_messages(2, forwarded_puts(PASS_MESSAGES + 1))
    node.parts._handler.on_disconnected(2)
    while node.callbacks:
        run_pass(node.callbacks)
    assert not cluster.on_wire


@pytest.mark.parametrize(("count", "is_on_loop"), [(1, True), (3, False)])
def test_much_data_is_not_synced_on_the_loop(cluster, monkeypatch, count, is_on_loop):
    node, jobs = cluster.nodes[1], []
    cluster.run(KvPut(b"ns", b"key", b"opens a session"))

    def submit(job, *arguments):
        jobs.append((future := Future(), job, arguments))
        return future

    monkeypatch.setattr(node.turns._executor, "submit", submit)
    value = bytes(LOOP_SYNC_BYTES_MAX * 2 // 5)
    started = [cluster.start(KvPut(b"ns", b"key", value)) for _ in range(count)]
    cluster.settle()
    assert not node.turns.policy.in_thread
    assert [bool(each.given) for each in started] == [is_on_loop] * count
    for future, job, arguments in jobs:
        future.set_result(job(*arguments))
    cluster.settle()
    assert all(each.given for each in started)


class Handled:
    def __init__(self):
        self.messages, self.callbacks = [], deque()
        self.inbox = PeerMessageQueue(self._handle, self.callbacks.append)

    def _handle(self, node, message):
        self.messages.append((node, message[0]))
        if message[0] == "bug":
            raise RuntimeError

    def add(self, node, numbers):
        self.inbox.add(node, [[each] for each in numbers])


def test_each_peer_keeps_its_order_and_none_waits_for_the_backlog_of_another():
    handled = Handled()
    handled.add(2, range(3 * PASS_MESSAGES))
    handled.add(2, [3 * PASS_MESSAGES])
    handled.add(3, range(PASS_MESSAGES))
    handled.add(4, [0])
    run_pass(handled.callbacks)
    assert (4, 0) in handled.messages
    while handled.callbacks:
        run_pass(handled.callbacks)
    assert [n for node, n in handled.messages if node == 2] == list(range(3 * PASS_MESSAGES + 1))


def test_without_a_backlog_no_message_is_postponed():
    handled = Handled()
    for _ in range(3):
        handled.add(2, range(PASS_MESSAGES))
        handled.inbox.tick()
    assert len(handled.messages) == 3 * PASS_MESSAGES
    assert not handled.callbacks


def test_the_backlog_is_bounded():
    handled = Handled()
    handled.add(2, range(WAITING_MAX + 2))
    assert handled.messages == [(2, 0), (2, 1)]


def test_a_message_that_raises_holds_up_no_others():
    handled = Handled()
    handled.add(2, ["bug", *range(PASS_MESSAGES)])
    with pytest.raises(RuntimeError):
        run_pass(handled.callbacks)
    run_pass(handled.callbacks)
    assert len(handled.messages) == PASS_MESSAGES + 1
