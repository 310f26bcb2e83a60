"""Work that is in progress when a cluster is frozen."""

from cluster.gate.refusals import FROZEN
from cluster.levels import FREEZES
from cluster.primitives.runs import posts
from flo.wire.messages.core import KvIncr
from flo.wire.messages.member import ClusterFreeze
from flo.wire.messages.queue import QueueDequeue, QueueEnqueue, QueuePeek
from flo.wire.messages.stream import StreamAppend, StreamItem, StreamTrim
from flo.wire.routing import partition_of
from tests.unit.node.run_kit import NS

KEYS = {partition_of(NS, b"k%d" % number, 4): b"k%d" % number for number in range(40)}


def test_a_post_arrives_and_the_dequeue_that_it_wakes_is_refused(runs):
    task, blocked = runs.held(), runs.cluster.start(QueueDequeue(NS, KEYS[0], wait_ms=60_000))
    runs.cluster.settle()
    runs.partition(0).log_too_long = True
    runs.report(task, posts=(QueueEnqueue(NS, KEYS[0], b"m"),))
    runs.partition(0).log_too_long = False
    assert runs.ask(ClusterFreeze(True, 1)) == (1, (), "")
    runs.advance(1)
    runs.advance(1)
    assert blocked.answer == FROZEN
    assert len(runs.ask(QueuePeek(NS, KEYS[0], 5)).messages) == 1
    assert runs.partition(1).read_applied(posts.read_targets) == []


def test_a_partial_freeze_is_completed_and_no_late_order_undoes_it(runs):
    runs.partition(1).log_too_long = True
    assert runs.ask(ClusterFreeze(True, 1)).others == (1,)
    runs.partition(1).log_too_long = False
    assert runs.ask(ClusterFreeze(True, 2)) == (2, (), "")
    assert runs.ask(ClusterFreeze(False, 2)) == (2, (0, 1, 2, 3), "")
    assert [runs.ask(KvIncr(NS, key)) for key in KEYS.values()] == [FROZEN] * 4


def test_it_needs_its_level(runs):
    runs.partition(0).replica._machine.context.level = FREEZES - 1
    state = runs.ask(ClusterFreeze(True, 1))
    assert state.others == (0,)
    assert "0.15.0" in state.problem
    assert not runs.partition(0).replica.refuses_writes


def test_a_trim_may_only_count(runs):
    runs.ask(StreamAppend(NS, b"s", (StreamItem(b"r"),) * 3))
    runs.ask(ClusterFreeze(True, 1))
    assert runs.ask(StreamTrim(NS, b"s", max_len=1)) == FROZEN
    assert runs.ask(StreamTrim(NS, b"s", max_len=1, dry_run=True)).removed == 2
