"""Export and import of rules, lanes, listeners and system keys."""

import pytest

from flo import FloError
from flo.functions._store.events import CURSOR
from flo.functions._store.followers import TriggerRegistryEntry
from flo.wire.messages import engine
from flo.wire.messages import run as wire
from flo.wire.messages.engine_terms import ENGINE, system_key
from flo.wire.messages.export import (
    KNOWS_ENGINE,
    KNOWS_LEVEL_20,
    ExportRead,
    ExportRowKind,
    ImportRows,
)
from flo.wire.messages.run_messages import RunSendOnce
from flo.wire.messages.run_rules import CancelOnEventRule
from flo.wire.routing import partition_of
from flo.wire.run_terms import NextRunAction, RunControlAction, RunState
from tests.unit.node.event_kit import event, listeners, take
from tests.unit.node.export_kit import copy_of, exported
from tests.unit.node.run_kit import NS


def put(runs, slot, key, value):
    runs.ask(engine.SystemKeysCommit(NS, slot, writes=(engine.SystemKeyChange(key, value),)))


async def test_lanes_and_listeners_go_on(runs):
    runs.rule(concurrency=1, cancel_on=(CancelOnEventRule(b"stop"),))
    inside, queued = runs.held(), runs.start()
    runs.report(inside, steps=(event(b"paid", b"05", b"id", b"7"),))
    other = await copy_of(runs)
    other.advance(1)
    assert other.state(queued) == RunState.DELAYED
    assert listeners(other, (b"paid", b"id", b"7", b"06")).listeners == ((0, inside.run, 0),)
    assert len(listeners(other, (b"stop", b"", b"", b"06")).listeners) == 2
    other.order(inside.run, RunControlAction.CANCEL)
    assert [task.run for task in other.take()] == [queued]


async def test_a_run_of_the_engine_keeps_its_whole_history(runs):
    runs.rule(b"w", engine=True)
    run = runs.start(b"w")
    ((_, task),) = take(runs)
    for number in (1, 2):
        runs.report(
            task,
            NextRunAction.GO_ON,
            number,
            notes=(wire.RunHistoryEntry(b"n%d" % number, b""),) * 100,
        )
    other = await copy_of(runs)
    assert len(other.ask(engine.RunHistoryRead(NS, run, 0, 1000)).notes) == 200
    assert [each.task.run for each in take(other)] == [run]


async def test_keys_follow_their_homes_and_every_partition_gets_the_slowest_cursor_last(runs):
    home, own, cursor = partition_of(NS, b"w", 4), system_key(b"w", b"a"), CURSOR
    put(runs, home, own, b"definition")
    put(runs, 0, cursor, b"09"), put(runs, 2, cursor, b"04")
    runs.start()
    order = []

    def before(body):
        if isinstance(body, ImportRows):
            order.extend((row[0], row[1]) for _, row in body.rows)
        return body

    other = await copy_of(runs, before)
    assert other.ask(engine.SystemKeysRead(NS, home, own)).rows[0].value == b"definition"
    cursors = [
        other.ask(engine.SystemKeysRead(NS, slot, cursor)).rows[0].value for slot in range(4)
    ]
    assert cursors == [b"04"] * 4
    assert order[-8:] == [(ExportRowKind.SYSTEM, NS)] * 4 + [(ExportRowKind.SYSTEM, ENGINE)] * 4
    assert other.ask(engine.SystemKeysRead(ENGINE, 3, TriggerRegistryEntry(NS).key)).rows


async def test_an_export_goes_on_after_any_line(runs):
    runs.rule(concurrency=1), runs.start()
    for name in (b"a", b"b"):
        put(runs, partition_of(NS, name, 4), system_key(name, b"k"), name)
    lines = await exported(runs)
    assert [each["type"] for each in lines] == ["function", "system", "system", "run"]
    for number, line in enumerate(lines):
        assert await exported(runs, after=line) == lines[number + 1 :]


def without(flag):
    def earlier(body):
        is_read = isinstance(body, ExportRead)
        return body._replace(max_bytes=body.max_bytes & ~flag) if is_read else body

    return earlier


@pytest.mark.parametrize("what", ["release_waiting", "keys of messages"])
async def test_a_client_before_level_20_is_told_too(runs, what):
    runs.rule(concurrency=1, release_paused=True)
    run = runs.start()
    assert await exported(runs, without(KNOWS_LEVEL_20)) == await exported(runs)
    if what == "release_waiting":
        runs.rule(concurrency=1, release_waiting=True)
    else:
        runs.ask(RunSendOnce(NS, run, b"name", b"data", b"key"))
    with pytest.raises(FloError, match=rf"{what}.*use Flo 0\.18\.0"):
        await exported(runs, without(KNOWS_LEVEL_20))


async def test_an_earlier_client_is_told_what_its_export_would_lack(runs):
    earlier = without(KNOWS_ENGINE)
    assert await exported(runs, earlier) == await exported(runs)
    runs.rule(concurrency=1)
    with pytest.raises(FloError, match=r"use Flo 0\.7\.0"):
        await exported(runs, earlier)
