"""Level 20: messages with idempotency keys."""

from random import Random

from cluster import levels
from cluster.primitives.runs import message_keys
from cluster.primitives.table import REQUESTS
from flo.wire.messages.run_messages import RunSendOnce
from flo.wire.run_terms import NextRunAction, RunControlAction
from flo.wire.status import Reason
from tests.support.builds import interpreted_only
from tests.unit.node.export_kit import copy_of
from tests.unit.node.run_kit import NS, receive


def send(runs, run, key, name=b"m"):
    return runs.ask(RunSendOnce(NS, run, name, b"1", key))


async def test_a_key_outlasts_a_continuation_an_export_and_the_end_but_no_retry(runs):
    runs.define()
    task = runs.held()
    runs.report(task, NextRunAction.GO_ON, steps=(receive(b"m"), receive(b"m")))
    assert [send(runs, task.run, b"click").changed for _ in range(2)] == [True, False]
    assert runs.get(task.run).summary.waits == 1
    runs.report(task, NextRunAction.CONTINUE, 2)
    for each in (await copy_of(runs), runs):
        assert not send(each, task.run, b"click").changed
        each.order(task.run, RunControlAction.CANCEL)
        assert not send(each, task.run, b"click").changed
        assert send(each, task.run, b"late").reason is Reason.CONDITION_FAILED
        each.order(task.run, RunControlAction.RETRY)
        assert send(each, task.run, b"click").changed
        assert send(each, task.run, b"late").changed
        each.order(task.run, RunControlAction.CANCEL)
        each.order(task.run, RunControlAction.DELETE)
        assert not each.audit()


@interpreted_only("it patches the server")
def test_a_run_remembers_its_latest_keys_for_each_name(runs, monkeypatch):
    most, chance, latest, count = 4, Random(1), [], 0
    monkeypatch.setattr(message_keys, "MESSAGE_KEYS_MAX", most)
    runs.define()
    run = runs.start()
    for _ in range(100):
        sent = chance.choice([b"a", b"ab"]), chance.choice([b"b", b"bb", b"c"])
        is_new = sent not in latest[-most:]
        assert send(runs, run, sent[1], sent[0]).changed == is_new
        latest += [sent] * is_new
        count += is_new
    assert runs.get(run).summary.messages == count


def test_a_digest_does_not_match_across_two_others():
    assert not message_keys.has(bytes(range(32)), bytes(range(8, 24)))


def test_a_key_needs_its_level():
    assert REQUESTS[RunSendOnce].level == levels.MESSAGE_KEYS
