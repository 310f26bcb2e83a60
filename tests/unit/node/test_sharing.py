"""Blocked takes and dequeues share a batch."""

import pytest

from flo.wire.messages.queue import QueueEnqueueBatch, QueueItem
from flo.wire.messages.run import ServedFunction
from tests.unit.node import queue_kit


def park(runs, limit=10, names=(b"f",), **fields):
    served = tuple(ServedFunction(name) for name in names)
    body = runs.taking(limit=limit, wait_ms=60_000)._replace(functions=served, **fields)
    answers = runs.cluster.start(body)
    runs.cluster.settle()
    return answers


def start_together(runs, names, parent_slot=1, **fields):
    runs.define(b"parent")
    posts = tuple(runs.starting(name, **fields) for name in names)
    runs.report(runs.held(b"parent", parent_slot), posts=posts)
    runs.advance(1)


def counts(takes):
    return [len(each.answer.tasks) if each.given else 0 for each in takes]


@pytest.mark.parametrize(
    ("limits", "count", "expected"),
    [
        ([10, 10, 10, 10], 8, [2, 2, 2, 2]),
        ([10, 10, 10, 10], 3, [1, 1, 1, 0]),
        ([10], 8, [8]),
        ([10, 10, 1], 9, [4, 4, 1]),
        ([9, 10], 3, [1, 2]),
        ([3, 5], 20, [3, 5]),
    ],
)
def test_the_processes_of_a_worker_share_runs(runs, limits, count, expected):
    runs.define()
    takes = [park(runs, limit) for limit in limits]
    start_together(runs, [b"f"] * count)
    assert counts(takes) == expected


@pytest.mark.parametrize("fields", [{"parent_slot": 0}, {"delay_ms": 500}])
def test_unlike_workers_share_runs_from_another_partition_or_a_timer(runs, fields):
    runs.define()
    takes = [park(runs, worker=name, labels=(name,)) for name in (b"a", b"b")]
    start_together(runs, [b"f"] * 8, **fields)
    assert counts(takes) == [4, 4]


def test_a_worker_that_cannot_take_them_has_no_share(runs):
    runs.define()
    takes = [park(runs, labels=labels) for labels in ((b"x",), (), (b"x",))]
    start_together(runs, [b"f"] * 8, labels=(b"x",))
    assert counts(takes) == [4, 0, 4]


def test_runs_of_several_functions_are_one_batch(runs):
    names = [b"f", b"g", b"h", b"i"]
    for name in names:
        runs.define(name)
    takes = [park(runs, names=names) for _ in range(2)]
    start_together(runs, names)
    assert counts(takes) == [2, 2]


def test_only_the_runs_within_a_limit_of_concurrency_count(runs):
    runs.rule(concurrency=4)
    takes = [park(runs) for _ in range(4)]
    start_together(runs, [b"f"] * 16)
    assert counts(takes) == [1, 1, 1, 1]


def test_dequeues_share_messages_in_order():
    cluster = queue_kit.queue_cluster()
    waits = [queue_kit.wait(cluster, node, count=10) for node in (1, 2, 1)]
    items = tuple(QueueItem(b"%d" % number) for number in range(5))
    cluster.run(QueueEnqueueBatch(queue_kit.NS, queue_kit.Q, items))
    assert [b"".join(queue_kit.taken(each.answer)) for each in waits] == [b"01", b"23", b"4"]
