"""The concurrency slot of a job during its backoff."""

import pytest

from cluster.levels import FLOW_CONTROL, RELEASED_BACKOFFS, encode_level
from cluster.storage.records import LEVEL_KIND
from flo import App
from flo.wire.run_terms import NextRunAction, RunControlAction
from tests.unit.node import small_cluster
from tests.unit.node.export_kit import copy_of
from tests.unit.node.run_kit import Runs


def register(runs, edition=2, code=lambda: None, **options):
    function = App(edition=edition).function(name="f", **options)(code)
    assert runs.rule(about=function._about, **function._rules._asdict()).functions


def fail(runs, count):
    tasks = [runs.held() for _ in range(count)]
    for task in tasks:
        runs.report(task, NextRunAction.AGAIN, amount=5000)
    return [task.run for task in tasks]


def taken(runs):
    runs.audit()
    return [task.run for task in runs.take(limit=100)]


@pytest.mark.parametrize(
    ("options", "is_freed"),
    [
        ({"concurrency": 2}, True),
        ({"concurrency": 1}, False),
        ({"concurrency": 2, "release_waiting": False}, False),
        ({"concurrency": 1, "release_waiting": True}, True),
        ({"concurrency": 2, "edition": 1}, False),
        ({"concurrency": 2, "edition": 1, "release_waiting": True}, True),
        ({"concurrency": 2, "code": lambda ctx: ctx}, False),
    ],
)
def test_which_functions_free_it(runs, options, is_freed):
    register(runs, **options)
    fail(runs, options["concurrency"])
    later = runs.start()
    assert taken(runs) == [later] * is_freed


def test_a_retry_waits_for_a_slot_and_goes_before_new_runs(runs):
    register(runs, concurrency=2)
    failed = fail(runs, 2)
    runs.order(failed[0], RunControlAction.PAUSE), runs.order(failed[0], RunControlAction.RESUME)
    working = [runs.held(), runs.held()]
    runs.start(), runs.advance(6)
    assert taken(runs) == []
    for task, retry in zip(working, failed, strict=True):
        runs.report(task, NextRunAction.COMPLETE)
        assert taken(runs) == [retry]


def test_the_pause_after_a_crash_frees_it_but_not_one_before_the_first_attempt(runs):
    register(runs, concurrency=2)
    runs.held(), runs.advance(31), runs.advance(31)
    for task in (*runs.take(), runs.held()):
        runs.report(task, NextRunAction.RELEASE, amount=5000)
    later = [runs.start(), runs.start()]
    assert taken(runs) == later[:1]


def test_a_new_definition_applies_to_open_runs(runs):
    runs.rule(concurrency=2)
    fail(runs, 2)
    later = [runs.start(), runs.start()]
    register(runs, concurrency=2)
    assert taken(runs) == later
    runs.rule(concurrency=2), runs.advance(6)
    assert taken(runs) == []


@pytest.mark.parametrize("level", [FLOW_CONTROL - 1, FLOW_CONTROL])
def test_a_lower_level_accepts_the_job_and_its_rise_frees_the_slots(monkeypatch, level):
    monkeypatch.setattr(small_cluster, "NEWEST", level)
    runs = Runs()
    register(runs, concurrency=2)
    fail(runs, 2)
    later = runs.start()
    assert taken(runs) == []
    for higher in range(level + 1, RELEASED_BACKOFFS + 1):
        runs.partition(1).group.propose(encode_level(higher, ""), LEVEL_KIND)
        runs.cluster.tick(0.005), runs.start(delay_ms=60_000)
    runs.advance(1)
    assert taken(runs) == [later]


async def test_an_import_keeps_the_limit(runs):
    register(runs, concurrency=2)
    failed = fail(runs, 2) + fail(runs, 2)
    later = runs.start()
    other = await copy_of(runs)
    assert taken(other) == [later]
    other.advance(6)
    assert taken(other) == failed[:1]
