"""A namespace that keeps its events for good."""

import pytest

from cluster import levels
from cluster.partition.replica import Replica
from cluster.primitives.objects import object_key, read_object
from cluster.primitives.stream.layouts import STREAM_ALTER, STREAM_CREATE
from cluster.primitives.stream.rows import STREAM_KIND, decode_stream
from cluster.primitives.table import new_machine
from flo.wire.messages import stream as wire
from flo.wire.messages.engine_terms import EVENTS, KEEP_S, KEPT_S
from tests.support.memory_store import MemoryStore
from tests.unit.node.export_kit import copy_of
from tests.unit.node.run_kit import NS
from tests.unit.state.helpers import NO_SESSION, START_MS, commands_entry, level_entry


@pytest.mark.parametrize(
    ("level", "name", "ages"),
    [
        (levels.HISTORY, EVENTS, [60, 60, 90, 10, KEPT_S, KEPT_S]),
        (levels.HISTORY, b"other", [60, 30, 90, 10, 0, 30]),
        (levels.ACCESS, EVENTS, [60, 30, 90, 10, 0, 30]),
    ],
)
def test_only_an_alter_shortens_the_age_limit(level, name, ages):
    create, alter = (STREAM_CREATE, *NO_SESSION, NS, name, 1), (STREAM_ALTER, *NO_SESSION, NS, name)
    changes = [(create, 60), (create, 30), (create, 90), (alter, 10), (alter, 0), (create, 30)]
    assert ages_after(level, name, changes) == ages


@pytest.mark.parametrize(
    ("level", "before", "after"),
    [
        (levels.CHOSEN_RETENTION, 90 * 86_400, 90 * 86_400),
        (levels.CHOSEN_RETENTION, KEEP_S, KEPT_S),
        (levels.CHOSEN_RETENTION, None, KEPT_S),
        (levels.CHOSEN_RETENTION - 1, 90 * 86_400, KEPT_S),
    ],
)
def test_the_first_projection_lifts_only_the_usual_limit(level, before, after):
    create = (STREAM_CREATE, *NO_SESSION, NS, EVENTS, 1)
    assert ages_after(level, EVENTS, [(create, before), (create, KEPT_S)])[-1] == after


def ages_after(level, name, changes):
    replica, found = Replica(MemoryStore(), new_machine()), []
    replica.apply([level_entry(1, level)], 1)
    for index, (head, age_s) in enumerate(changes, 2):
        replica.apply([commands_entry(index, START_MS, (*head, None, age_s, None))], index)
        with replica.view() as (txn, _):
            stream = read_object(txn, object_key(STREAM_KIND, NS, name), decode_stream)
        found.append(stream.max_age_ms // 1000)
    return found


async def test_kept_events_outlast_decades_and_an_import(runs):
    runs.ask(wire.StreamCreate(NS, EVENTS, 1, wire.Retention(max_age_s=KEPT_S)))
    runs.ask(wire.StreamAppend(NS, EVENTS, (wire.StreamItem(b"first"),)))
    for each in (await copy_of(runs), runs):
        each.ask(wire.StreamCreate(NS, EVENTS, 1, wire.Retention(max_age_s=60)))
        each.advance(30 * 365 * 86_400)
        each.ask(wire.StreamAppend(NS, EVENTS, (wire.StreamItem(b"second"),)))
        records = each.ask(wire.StreamRead(NS, EVENTS)).records
        assert [record.payload for record in records] == [b"first", b"second"]
