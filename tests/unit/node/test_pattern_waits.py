"""How partitions index the waits for patterns of events."""

import random

import pytest

from cluster.engine.followers_events import _asked_for, _EventRecord, _matches
from cluster.levels import PATTERN_WAITS, encode_level
from cluster.primitives.transfer.import_runs import level_of_rows
from flo.functions._store.event_records import Event, fits
from flo.types import Reason
from flo.wire.messages.engine import EventMatchPathsRequest, RunDeliverEvent
from flo.wire.messages.engine_terms import pattern_groups
from flo.wire.messages.export import ExportRowKind
from flo.wire.run_terms import NAME_BYTES_MAX, PATHS_MAX, RunState, StepKind, StepStatus
from tests.unit.node import small_cluster
from tests.unit.node.event_kit import event, listeners
from tests.unit.node.run_kit import NS, Runs


def matches_for(runs, name: str, data=None):
    """What a follower looks up for an event."""
    record = Event("e1", name, 0, b"null")
    names = tuple(_asked_for(record))
    paths = runs.ask(EventMatchPathsRequest(NS, 1, names)).paths
    return _matches([_EventRecord(b"06", record, data)], dict(zip(names, paths, strict=True)))[1]


def paths_for(runs, name: str) -> list[tuple[bytes, bytes]]:
    return [each[:2] for each in matches_for(runs, name, {"id": 7})]


def test_an_event_finds_exactly_the_waits_that_it_fits(runs):
    rng = random.Random(7)

    def name(parts: list[str]) -> str:
        return ".".join(rng.choices(parts, k=rng.randint(1, 6)))

    patterns = sorted(
        {name(["a", "a", "b", "*", "a*", "*b", "é*", "b*a", ""]) or "*" for _ in range(70)}
    )
    task = runs.held()
    runs.report(task, steps=tuple(event(each.encode(), b"05") for each in patterns))
    heard = 0
    for text in {name(["a", "a", "b", "ab", "ba", "é", ""]) or "a" for _ in range(150)}:
        matches = matches_for(runs, text)
        found = listeners(runs, *matches).listeners if matches else ()
        expected = [number for number, each in enumerate(patterns) if fits(each, text)]
        assert sorted(each.step for each in found) == expected, text
        heard += len(expected)
    assert heard > 200


def test_the_lookups_do_not_grow_with_the_waits_and_end_with_them(runs):
    task = runs.held()
    waits = [event(b"order.*", b"05", b"id", b"%d" % number) for number in range(300)]
    waits += [event(b"order.%d.*" % number, b"05") for number in range(300)]
    runs.report(task, steps=tuple(waits))
    assert paths_for(runs, "order.7.paid") == [(b"order.*", b"id"), (b"order.7.*", b"")]
    assert listeners(runs, (b"order.*", b"id", b"9", b"06")).listeners == ((0, task.run, 9),)
    assert runs.ask(RunDeliverEvent(NS, task.run, 307, b"06", b"heard")).changed
    assert paths_for(runs, "order.7.paid") == [(b"order.*", b"id")]


@pytest.mark.parametrize(
    "pattern", ["order:%d:*", "order.%d-*", "order.*.%d", "a.b.c.d.%d.*", "*:%d"]
)
def test_any_number_of_runs_wait_for_a_pattern_with_an_id_at_either_end(runs, pattern):
    task = runs.held()
    waits = [event((pattern % number).encode(), b"05", b"id", b"7") for number in range(300)]
    runs.report(task, steps=tuple(waits))
    name = (pattern % 123).replace("*", "paid")
    assert len(matches := matches_for(runs, name, {"id": 7})) <= 3
    assert [each.step for each in listeners(runs, *matches).listeners] == [123]
    assert not listeners(runs, *matches_for(runs, name, {"id": 8})).listeners


def test_too_many_patterns_of_one_group_fail_the_run(runs):
    task = runs.held()
    waits = tuple(event(b"order.*-%d-*" % number, b"05") for number in range(PATHS_MAX + 1))
    assert "patterns and paths that begin like order.*" in runs.report(task, steps=waits).message
    assert runs.state(task.run) == RunState.FAILED


def test_below_its_level_a_partition_stores_no_wait_for_a_pattern(monkeypatch):
    earlier = encode_level(PATTERN_WAITS - 1, "")
    monkeypatch.setattr(small_cluster, "encode_level", lambda *_: earlier)
    runs = Runs()
    runs.define()
    task = runs.held()
    refusal = runs.report(task, steps=(event(b"order.*.paid", b"05", b"id", b"7"),))
    assert refusal.reason == Reason.UNKNOWN_OP
    assert not runs.get(task.run).steps
    runs.report(task, steps=(event(b"order.paid", b"05", b"id", b"7"),))
    assert paths_for(runs, "order.paid") == [(b"order.paid", b"id")]


def test_the_import_of_a_wait_for_a_pattern_needs_its_level():
    def level(name: bytes) -> int:
        step = (name, name, int(StepKind.EVENT), int(StepStatus.OPEN), b"", b"", b"", 0, 1, 0, 0)
        row = (int(ExportRowKind.RUN_STEP), NS, b"f", 1, bytes(16), *step)
        return level_of_rows((0, 0, 0, 0, 1, 0, [(1, row)]))

    assert level(b"order.paid") < level(b"order.*") == PATTERN_WAITS


def test_a_group_is_never_longer_than_a_name():
    name = b"a" * (NAME_BYTES_MAX - 1) + b"."
    assert pattern_groups(name) == [b"*"]
