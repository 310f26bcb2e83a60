"""What the state machine tells `@topics` about runs."""

import pytest

from cluster.primitives.runs import posts
from flo.functions._store.event_records import decode_event
from flo.wire.messages import run as wire
from flo.wire.messages.engine import SystemKeyChange, SystemKeysCommit
from flo.wire.messages.engine_terms import ANNOUNCE, DEPLOY, SCHEDULE, TOPICS
from flo.wire.messages.run_ids import format_id
from flo.wire.messages.stream import StreamRead
from flo.wire.routing import partition_of
from flo.wire.run_terms import NextRunAction, RunControlAction, StepKind, StepStatus
from flo.wire.status import Refusal
from tests.support.builds import interpreted_only
from tests.unit.node.export_kit import exported, restore
from tests.unit.node.run_kit import NS, Runs, done, receive

HERE = partition_of(NS, TOPICS, 4)
ELSEWHERE = (HERE + 1) % 4


def listen(runs, ttl_ms=60_000, namespace=NS):
    for slot in range(4):
        runs.ask(
            SystemKeysCommit(namespace, slot, writes=(SystemKeyChange(ANNOUNCE, b"", ttl_ms),))
        )


def heard(runs):
    """The end of each topic, and its data."""
    runs.cluster.tick()
    page = runs.ask(StreamRead(NS, TOPICS, limit=1000))
    found = [] if isinstance(page, Refusal) else [decode_event(it.payload) for it in page.records]
    assert len({event.id for event, _ in found}) == len(found)
    for event, data in found:
        assert event.source == "system"
        assert event.name.startswith(f"system.run.{data['id']}.")
    return [(event.name.split(".", 3)[3], data) for event, data in found]


@pytest.mark.parametrize("slot", [HERE, ELSEWHERE])
def test_the_life_of_a_run_is_told_in_order(runs, slot):
    listen(runs)
    task = runs.held(slot=slot)
    failed = wire.NewStep(b"b", b"b", StepKind.STEP, StepStatus.FAILED, b"oh")
    runs.report(task, steps=(done(b"a.b *\xff>", b"[1]"), failed, receive(b"m", 1000)))
    (
        runs.order(task.run, RunControlAction.PAUSE),
        runs.advance(2),
        runs.order(task.run, RunControlAction.RESUME),
    )
    runs.report(runs.take(slot=slot)[0], NextRunAction.FAIL, output=b"bad \xff")
    runs.order(task.run, RunControlAction.RETRY), runs.order(task.run, RunControlAction.CANCEL)
    runs.order(task.run, RunControlAction.DELETE)
    told = heard(runs)
    assert [(what, data["status"]) for what, data in told] == [
        ("created", "waiting"),
        ("updated", "running"),
        ("step.a_b___.completed", "completed"),
        ("step.b.failed", "failed"),
        ("updated", "waiting"),
        ("updated", "paused"),
        ("step.m.failed", "failed"),
        ("updated", "waiting"),
        ("updated", "running"),
        ("failed", "failed"),
        ("updated", "waiting"),
        ("cancelled", "cancelled"),
        ("deleted", "cancelled"),
    ]
    assert (told[2][1]["output"], told[3][1]["error"]) == ([1], {"message": "oh"})
    known = {"id": format_id(task.run), "functionId": "f", "status": "failed"}
    assert told[9][1] == known | {"output": None, "error": {"message": "bad "}}


def test_no_output_breaks_its_record(runs):
    listen(runs)
    omitted = [b"\xff", b"text", b'1,"id":2', b"NaN", b"1e999", b'"\\ud800"', b"9" * 5000]
    omitted += [b"[" * 200 + b"]" * 200, b'"%b"' % (b"x" * 20_000), b"\xef\xbb\xbf1"]
    for output in (*omitted, b"", b'{"a":\n"\\ud83d\\ude00"}'):
        runs.report(runs.held(), NextRunAction.COMPLETE, output=output)
    ends = [data for what, data in heard(runs) if what == "completed"]
    assert [(each["output"], each.get("outputOmitted")) for each in ends] == [
        *[(None, True)] * len(omitted),
        (None, None),
        ({"a": "\U0001f600"}, None),
    ]


def test_only_runs_of_users_are_told_and_only_while_somebody_listens(runs):
    listen(runs, namespace=b"other"), runs.start()
    listen(runs, 1000)
    for name in (DEPLOY, SCHEDULE + b"f"):
        runs.rule(name, engine=True), runs.start(name)
    told = runs.start()
    runs.advance(2), runs.start()
    assert [data["id"] for _, data in heard(runs)] == [format_id(told)]


async def test_an_import_is_not_told(runs):
    runs.start()
    other = Runs()
    listen(other)
    await restore(other, await exported(runs))
    assert (len(other.audit()), heard(other)) == (1, [])


@interpreted_only("it replaces a limit of the server")
def test_announcements_give_way_to_starts(runs, monkeypatch):
    listen(runs)
    monkeypatch.setattr(posts, "ROWS_MAX", 30)
    source = runs.partition(ELSEWHERE)
    monkeypatch.setattr(runs.cluster.nodes[1 + ELSEWHERE % 2].outbox_relay, "_writer", _Silent())
    for _ in range(40):
        runs.start(slot=ELSEWHERE)
    assert source.read_applied(posts.read_count) == 3


class _Silent:
    def write(self, *_):
        """The other partition never answers."""
