"""Posts of reports and commits, and their outbox relay."""

import pytest

from cluster.primitives.runs import posts, receipts
from flo.wire.messages import run as wire
from flo.wire.messages.core import KvGet, KvIncr, KvPut
from flo.wire.messages.kv import TxnBegin
from flo.wire.messages.queue import QueueEnqueue, QueuePeek
from flo.wire.messages.stream import StreamAppend, StreamItem, StreamRead
from flo.wire.routing import partition_of
from flo.wire.run_terms import NextRunAction, RunControlAction, RunState, StepKind, StepStatus
from flo.wire.status import Reason
from tests.unit.node.run_kit import NS

KEYS = {partition_of(NS, b"k%d" % number, 4): b"k%d" % number for number in range(40)}


def count_of(runs, key):
    return int.from_bytes(runs.ask(KvGet(NS, key)).value, "little")


def test_a_repeated_report_posts_once(runs):
    task, increments = runs.held(), tuple(KvIncr(NS, key) for key in KEYS.values())
    for number in (1, 1, 2, 1):
        assert runs.report(task, NextRunAction.GO_ON, number, posts=increments) == (RunState.HELD,)
    assert runs.report(task, NextRunAction.GO_ON, 4, posts=increments).reason == Reason.STALE_REPORT
    assert [count_of(runs, key) for key in KEYS.values()] == [2] * 4
    runs.advance(1)
    assert runs.partition(1).read_applied(posts.read_targets) == []


def test_a_new_postman_repeats_deliveries_without_effect(runs):
    runs.report(runs.held(), posts=(KvIncr(NS, KEYS[0]),) * 600)
    node, before = runs.cluster.nodes[2], runs.partition(0).commands_applied
    type(node.outbox_relay)(
        node.partitions, node.dispatcher, runs.cluster.clock, 4096
    ).deliver_from(1)
    runs.cluster.settle()
    assert runs.partition(0).commands_applied > before
    assert count_of(runs, KEYS[0]) == 600


def test_posts_wait_for_their_target_and_hold_back_only_new_work(runs, monkeypatch):
    monkeypatch.setattr(posts, "ROWS_MAX", 2)
    task, post = runs.held(), KvIncr(NS, KEYS[0])
    runs.partition(0).log_too_long = True
    runs.report(task, NextRunAction.GO_ON, posts=(post, post))
    assert runs.ask(runs.starting()).reason == Reason.SHARD_BUSY
    assert runs.ask(wire.KvCommitWithOutbox(NS, 1, posts=(post,))).reason == Reason.SHARD_BUSY
    assert runs.report(task, NextRunAction.COMPLETE, 2, posts=(post,)) == (RunState.COMPLETED,)
    runs.partition(0).log_too_long = False
    runs.advance(1)
    runs.advance(1)
    assert count_of(runs, KEYS[0]) == 3
    runs.start()


def test_receipts_reach_the_steps_that_ask_for_them(runs):
    task, posted = runs.held(), wire.NewStep(b"p", b"", StepKind.POST.value, StepStatus.DONE.value)
    asking, write = posted._replace(pooled=True), KvIncr(NS, KEYS[0])
    sent = (write, write, runs.starting()._replace(function=b"missing"))
    runs.partition(0).log_too_long = True
    runs.report(task, NextRunAction.GO_ON, steps=(posted, asking, asking), posts=sent)
    read = wire.RunGet(NS, task.run, 0)
    assert [each.detail for each in runs.ask(read).steps[:2]] == [b"", b"undelivered"]
    runs.partition(0).log_too_long = False
    runs.advance(1)
    _, written, started = runs.ask(read).steps
    assert (written.status, written.detail, count_of(runs, KEYS[0])) == (StepStatus.DONE, b"", 2)
    assert started.status == StepStatus.FAILED
    assert b"missing" in started.detail


def test_a_rejection_without_a_receipt_is_logged(runs, caplog):
    key, start = KEYS[0], runs.starting()._replace(function=b"missing")
    runs.ask(wire.KvCommitWithOutbox(NS, 1, posts=(KvPut(NS, key, b"text"), start)))
    assert "missing" in caplog.text
    for _ in range(2):
        runs.ask(wire.KvCommitWithOutbox(NS, 1, posts=(KvIncr(NS, key),) * 600))
    logged = {each for each in caplog.messages if "partition 0: an outbox" in each}
    assert len(logged) == receipts._LOGGED_MAX
    assert f"'{key.decode()}' in namespace '{NS.decode()}' was rejected: the stored" in caplog.text


def test_a_refused_post_stops_no_other(runs):
    key = KEYS[0]
    made = (KvPut(NS, key, b"text"), KvIncr(NS, key), QueueEnqueue(NS, key, b"m"))
    runs.report(runs.held(), posts=made)
    assert runs.ask(KvGet(NS, key)).value == b"text"
    assert len(runs.ask(QueuePeek(NS, key, 5)).messages) == 1


@pytest.mark.parametrize(
    ("post", "words"),
    [(KvPut(NS, b"k", b"", cas=0), "cannot have cas"), (KvIncr(NS, b"_sys:k"), "reserved")],
)
def test_posts_are_checked_before_the_log(runs, post, words):
    assert words in runs.report(runs.held(), posts=(post,)).message
    assert words in runs.ask(wire.KvCommitWithOutbox(NS, 1, posts=(post,))).message
    assert words in runs.ask(wire.TxnCommitWithOutbox(NS, 1, (post,))).message


def test_few_orders_can_be_posted_together(runs):
    order = wire.RunControl(NS, runs.start(), RunControlAction.CANCEL)
    assert (
        "in the outbox: 9, at most 8"
        in runs.ask(wire.KvCommitWithOutbox(NS, 0, posts=(order,) * 9)).message
    )
    runs.ask(wire.KvCommitWithOutbox(NS, 0, posts=(order,) * 8))
    assert runs.state(order.run) == RunState.CANCELLED


def test_a_commit_makes_changes_and_posts_or_nothing(runs):
    key = KEYS[1]
    commit = wire.KvCommitWithOutbox(
        NS, 1, (wire.ExpectedVersion(key, 0),), (KvIncr(NS, key),), (KvIncr(NS, KEYS[2]),)
    )
    assert runs.ask(commit._replace(slot=2)).reason == Reason.WRONG_ROUTING_KEY
    assert runs.ask(commit).commit_index == runs.ask(KvGet(NS, key)).version
    assert runs.ask(commit).reason == Reason.CAS_MISMATCH
    changes = (KvIncr(NS, key), KvPut(NS, key, b"", if_absent=True))
    assert runs.ask(commit._replace(expected=(), changes=changes)).reason == Reason.CONDITION_FAILED
    assert (count_of(runs, key), count_of(runs, KEYS[2])) == (1, 1)


@pytest.mark.parametrize("partition", [0, 1])
def test_a_transaction_enqueues_appends_and_starts_once(runs, partition):
    txn, start = runs.ask(TxnBegin(NS, KEYS[partition])).txn, runs.starting()
    runs.ask(KvIncr(NS, KEYS[partition], txn=txn))
    made = (QueueEnqueue(NS, b"q", b"m"), StreamAppend(NS, b"s", (StreamItem(b"r"),)), start)
    commit = wire.TxnCommitWithOutbox(NS, txn, made)
    assert runs.ask(commit) == runs.ask(commit)
    assert count_of(runs, KEYS[partition]) == len(runs.ask(QueuePeek(NS, b"q", 5)).messages) == 1
    assert [each.payload for each in runs.ask(StreamRead(NS, b"s")).records] == [b"r"]
    assert runs.state(start.run) == RunState.READY
