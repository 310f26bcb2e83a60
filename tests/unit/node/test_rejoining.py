"""No run waits for ever for a post that a partition has lost by returning to older data."""

import pytest

from cluster.primitives.runs.layouts import DELIVER, FORGET
from cluster.state.renumbering import RENUMBER_ENTRY, VERSIONS_APART
from cluster.storage.records import RENUMBER_KIND
from flo.wire import KvIncr
from flo.wire.routing import partition_of
from flo.wire.run_terms import UNDELIVERED, WARNING, NextRunAction, StepKind, StepStatus
from tests.unit.node.run_kit import NS, call, done, receive


def lose_posts(runs, source, target, count=1):
    """The target skips the next posts, and so is like an older copy that never had them."""
    number = runs.partition(source).replica._machine.context.last_id + count
    args = (source, [number], [(FORGET, NS, b"nothing", bytes(16))])
    runs.cluster.nodes[1].dispatcher.write(target, DELIVER, args, None, lambda _: None)
    runs.cluster.settle()


def roll_back(runs, number, now_us=1):
    runs.partition(number).group.propose(RENUMBER_ENTRY.pack(now_us, 1 << 40), RENUMBER_KIND)
    for _ in range(10):
        runs.advance(1)
    runs.audit()


@pytest.mark.parametrize("lost", ["start", "answer", "nothing"])
def test_a_caller_finds_its_child_again(runs, lost):
    parent, child = runs.held(), runs.starting(slot=2)
    if lost == "start":
        lose_posts(runs, 1, 2)
    runs.report(parent, steps=(call(child.run),), posts=(child,))
    if lost == "nothing":
        roll_back(runs, 2)
    for task in runs.take(slot=2):
        if lost == "answer":
            lose_posts(runs, 2, 1)
        runs.report(task, NextRunAction.COMPLETE, output=b"42")
    if lost != "nothing":
        assert not runs.take()
        roll_back(runs, 2 if lost == "start" else 1)
    (step,) = runs.take()[0].steps
    end = (StepStatus.DROPPED, b"") if lost == "start" else (StepStatus.DONE, b"42")
    assert (step.status, step.output) == end


def test_a_run_shows_the_writes_and_messages_that_may_be_lost(runs):
    key = next(it for at in range(99) if partition_of(NS, it := b"%d" % at, 4) == 2)
    task, write = runs.held(), done(b"incr")._replace(kind=StepKind.POST, pooled=True)
    lose_posts(runs, 1, 2)
    runs.report(task, steps=(write, receive(b"m")), posts=(KvIncr(NS, key, 1),))
    assert runs.get(task.run).steps[0].detail == UNDELIVERED
    roll_back(runs, 2)
    roll_back(runs, 3)
    found = runs.get(task.run)
    assert found.steps[0].detail.startswith(b"unconfirmed")
    assert [each.kind for each in found.notes] == [WARNING]


def test_posts_arrive_after_a_second_return_to_the_same_copy(runs):
    parent, child = runs.held(), runs.starting(slot=2)
    lose_posts(runs, 1, 2, VERSIONS_APART + 1000)  # Those that followed the first return.
    day_later_ms = runs.partition(1).replica._machine.context.stamp_ms + 86_400_000
    roll_back(runs, 1, 1000 * day_later_ms)
    runs.report(parent, steps=(call(child.run),), posts=(child,))
    assert [each.run for each in runs.take(slot=2)] == [child.run]
