"""Level 20: a wait for an event times out only after the earlier events have been delivered."""

import pytest

from cluster.levels import OVERDUE_SLEEPS, OVERDUE_WAITS, encode_level
from cluster.primitives.runs.wait_timeouts import PATIENCE_MS
from flo.functions._store.followers import position_of
from flo.wire.messages import engine
from flo.wire.messages.event_keys import EVENT_CURSOR, OVERDUE, overdue_of
from flo.wire.messages.stream import StreamId
from flo.wire.run_terms import StepStatus
from tests.unit.node import small_cluster
from tests.unit.node.event_kit import event
from tests.unit.node.export_kit import exported, restore
from tests.unit.node.run_kit import NS, Runs, call, receive, sleep

OPEN, DONE, ELAPSED = StepStatus.OPEN, StepStatus.DONE, StepStatus.ELAPSED


def past_the_deadline(runs, *more, ms=1000):
    """The run, and the deadline of its first wait."""
    runs.ask(engine.SystemKeysCommit(NS, 1, (), (engine.SystemKeyChange(EVENT_CURSOR, b"0"),)))
    task = runs.held()
    runs.report(task, steps=(event(b"paid", b"05", ms=ms), *more))
    deadline_ms = runs.get(task.run).steps[0].began_ms + ms
    runs.advance(3)
    return task.run, deadline_ms


def hear(runs, run, at_ms, data=b""):
    runs.ask(engine.RunDeliverEvent(NS, run, 0, position_of(StreamId(at_ms, 0)), data))


def statuses(runs, run):
    runs.audit()
    return [step.status for step in runs.get(run).steps]


@pytest.mark.parametrize(("late_ms", "status"), [(0, DONE), (1, ELAPSED)])
def test_the_time_of_the_emit_decides_and_later_waits_keep_their_order(runs, late_ms, status):
    run, deadline_ms = past_the_deadline(runs, sleep(2000))
    assert statuses(runs, run) == [OPEN, OPEN]
    hear(runs, run, deadline_ms + late_ms, b"{}")
    runs.advance(0.1)
    assert statuses(runs, run) == [status, ELAPSED]
    assert [step.order for step in runs.get(run).steps] == [1, 2]


def test_one_answer_ends_the_waits_up_to_its_time(runs):
    more = event(b"sent", b"05", ms=2000), event(b"lost", b"05", ms=4000)
    run, deadline_ms = past_the_deadline(runs, *more)
    (row,) = runs.ask(engine.SystemKeysRead(NS, 1, OVERDUE, limit=9)).rows
    at_ms, named = overdue_of(row.key)
    assert named == run
    hear(runs, run, deadline_ms - 1)
    assert statuses(runs, run) == [OPEN] * 3
    runs.advance(2)
    hear(runs, run, at_ms)
    assert statuses(runs, run) == [ELAPSED, ELAPSED, OPEN]


def test_without_an_answer_the_wait_ends_after_an_hour(runs):
    run, _ = past_the_deadline(runs)
    runs.advance(PATIENCE_MS / 1000 + 5)
    assert statuses(runs, run) == [ELAPSED]
    assert not runs.ask(engine.SystemKeysRead(NS, 1, OVERDUE)).rows


def test_a_timeout_of_zero_asks_nobody(runs):
    assert statuses(runs, past_the_deadline(runs, ms=0)[0]) == [ELAPSED]


def test_below_the_level_it_times_out_at_once(monkeypatch):
    earlier = encode_level(OVERDUE_WAITS - 1, "")
    monkeypatch.setattr(small_cluster, "encode_level", lambda *_: earlier)
    runs = Runs()
    runs.define()
    assert statuses(runs, past_the_deadline(runs)[0]) == [ELAPSED]


@pytest.mark.parametrize(("late_ms", "orders"), [(0, [1, 2]), (1, [2, 1])])
def test_the_time_of_the_emit_decides_against_a_rival_sleep(runs, late_ms, orders):
    run, deadline_ms = past_the_deadline(runs, sleep(1000), ms=9000)
    assert statuses(runs, run) == [OPEN, OPEN]
    hear(runs, run, deadline_ms - 8000 + late_ms, b"{}")
    runs.advance(0.1)
    assert statuses(runs, run) == [DONE, ELAPSED]
    assert [step.order for step in runs.get(run).steps] == orders


@pytest.mark.parametrize("rival", [receive(b"m", 1000), call(b"")._replace(ms=1000)])
def test_an_event_in_time_wins_against_the_timeout_of_a_rival(runs, rival):
    if not rival.name:
        rival = rival._replace(child=runs.start(slot=2))
    run, deadline_ms = past_the_deadline(runs, rival, ms=9000)
    hear(runs, run, deadline_ms - 8000, b"{}")
    runs.advance(0.1)
    assert statuses(runs, run) == [DONE, ELAPSED]
    assert [step.order for step in runs.get(run).steps] == [1, 2]


def test_an_answer_ends_a_rival_sleep(runs):
    run, deadline_ms = past_the_deadline(runs, sleep(1000), ms=9000)
    hear(runs, run, deadline_ms - 8000)
    assert statuses(runs, run) == [OPEN, ELAPSED]


def test_below_its_level_a_rival_sleep_ends_at_once(monkeypatch):
    earlier = encode_level(OVERDUE_SLEEPS - 1, "")
    monkeypatch.setattr(small_cluster, "encode_level", lambda *_: earlier)
    runs = Runs()
    runs.define()
    assert statuses(runs, past_the_deadline(runs, sleep(1000), ms=9000)[0]) == [OPEN, ELAPSED]


async def test_an_imported_wait_is_held_until_its_cursor_is_imported(runs):
    run, deadline_ms = past_the_deadline(runs)
    other = Runs()
    other.advance(10)
    await restore(other, await exported(runs))
    hear(other, run, deadline_ms, b"{}")
    assert statuses(other, run) == [DONE]
