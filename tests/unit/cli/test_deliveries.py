"""Pauses, dead letters and repetitions in `flo queue` and `flo stream group`."""

import json

import pytest

from flo.wire.messages import core as base
from flo.wire.messages import group as groups
from flo.wire.messages import queue as queues
from flo.wire.messages.outcomes import KEEPS_MAX, DeliveryOutcome, RetryBackoff, SettleResult
from flo.wire.messages.stream import StreamId, StreamRecord
from tests.unit.cli.conftest import Run
from tests.unit.client.fake_node import Action, FakeCluster

MAIL = (b"default", b"mail")
BILLING = (b"default", b"events", b"billing")
LETTER = StreamRecord(StreamId(1700, 3), b"x")


@pytest.fixture
def asked(cluster: FakeCluster) -> list[base.Body]:
    """What the command asked for, but for its first contact."""
    answers: dict[type[base.Body], Action] = {
        queues.QueueEnqueue: queues.Enqueued(7, True),
        queues.QueueSettle: SettleResult(),
        queues.QueueDlqRequeueDelayed: queues.QueuePurgeResult(3),
        groups.GroupDlqList: groups.Claimed((LETTER,), None),
        groups.GroupDlqPurge: queues.QueuePurgeResult(4),
    }
    done = (
        queues.QueueConfigure,
        queues.QueueSetRetries,
        queues.QueueDlqRequeue,
        groups.GroupConfigure,
        groups.GroupCreate,
        groups.GroupSetRetries,
        groups.GroupDlqRequeue,
    )
    answers |= dict.fromkeys(done, base.Done())
    found: list[base.Body] = []

    def answer(body: base.Body) -> Action:
        action = answers.get(type(body))
        if action is not None:
            found.append(body)
        return action

    cluster.nodes[0].script = lambda request: answer(request.body)
    return found


def printed(run: Run, *arguments: str) -> object:
    result = run("--format", "json", *arguments)
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


def test_a_repetition_is_told(run: Run, asked: list[base.Body]) -> None:
    found = printed(run, "queue", "enqueue", "mail", "x", "--dedup-key", "k")
    assert found == {"queue": "mail", "seqs": [7], "repeated": True}


def test_nack_with_a_delay(run: Run, asked: list[base.Body]) -> None:
    assert run("queue", "nack", "mail", "7", "--delay", "50").exit_code == 0
    item = queues.MessageOutcomeReport(7, 0, DeliveryOutcome.BACK, 50)
    assert asked == [queues.QueueSettle(*MAIL, (item,))]
    assert run("queue", "nack", "mail", "7", "--delay", "50", "--dlq").exit_code == 2


def test_pauses_of_a_queue(run: Run, asked: list[base.Body]) -> None:
    found = printed(run, "queue", "configure", "mail", "--retry", "50", "--retry-max", "80")
    assert found == {
        "queue": "mail",
        "delivery": None,
        "visibility_ms": None,
        "max_attempts": None,
        "retry_ms": 50,
        "retry_max_ms": 80,
    }
    assert asked == [queues.QueueSetRetries(*MAIL, RetryBackoff(50, 80))]
    assert run("queue", "configure", "mail").exit_code == 2


def test_all_dead_letters_of_a_queue(run: Run, asked: list[base.Body]) -> None:
    found = printed(run, "queue", "dlq", "requeue", "mail", "--all", "--delay", "50")
    assert found == {"queue": "mail", "requeued": 3}
    assert asked == [queues.QueueDlqRequeueDelayed(*MAIL, 50, None)]
    assert printed(run, "queue", "dlq", "requeue", "mail", "7") == {"queue": "mail", "asked": [7]}
    assert asked[1:] == [queues.QueueDlqRequeue(*MAIL, (7,))]
    for wrong in ([], ["7", "--all"]):
        assert run("queue", "dlq", "requeue", "mail", *wrong).exit_code == 2


def test_settings_of_a_group(run: Run, asked: list[base.Body]) -> None:
    group = ("events", "billing")
    assert run("stream", "group", "create", *group, "--retry", "50").exit_code == 0
    assert asked[1:] == [groups.GroupSetRetries(*BILLING, RetryBackoff(50, 300_000), KEEPS_MAX)]
    found = printed(run, "stream", "group", "configure", *group, "--max-deliver", "3")
    assert found == {
        "stream": "events",
        "group": "billing",
        "ack_timeout_ms": None,
        "max_deliver": 3,
        "max_standbys": None,
        "retry_ms": None,
        "retry_max_ms": None,
    }
    assert asked[2:] == [groups.GroupConfigure(*BILLING, groups.GroupSettings(None, 3))]
    assert run("stream", "group", "configure", *group).exit_code == 2


def test_dead_letters_of_a_group(run: Run, asked: list[base.Body]) -> None:
    dlq, group = ("stream", "group", "dlq"), ("events", "billing")
    listed = run(*dlq, "list", *group)
    assert (listed.exit_code, listed.stdout) == (0, "1700-3\tx\n")
    assert printed(run, *dlq, "list", *group) == {
        "stream": "events",
        "group": "billing",
        "next": None,
        "records": [{"id": "1700-3", "payload": "x", "headers": {}, "partition": 0}],
    }
    asked.clear()
    found = printed(run, *dlq, "requeue", *group, "--all", "--delay", "50")
    assert found == {"stream": "events", "group": "billing", "asked": None, "requeued": 1}
    assert asked[1:] == [groups.GroupDlqRequeue(*BILLING, (LETTER.id,), 50)]
    assert printed(run, *dlq, "purge", *group) == {
        "stream": "events",
        "group": "billing",
        "removed": 4,
    }
    assert run(*dlq, "requeue", *group).exit_code == 2
