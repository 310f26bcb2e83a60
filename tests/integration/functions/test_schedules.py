"""Schedules on a node whose clock is moved."""

import asyncio
import json

import pytest
from click.testing import CliRunner

import flo.sync
from cluster.engine import schedules
from cluster.engine.work import TaskContext
from flo import NotFoundError, ValidationError
from flo.cli import main
from flo.functions._store import system_keys as _system
from flo.functions._store.schedules import (
    FunctionScheduleStore,
    Schedule,
    ScheduleState,
    run_of_slot,
    set_schedule,
)
from flo.wire.messages.run import Task
from flo.wire.messages.run_ids import format_id, slot_of_id
from flo.wire.run_terms import NextRunAction
from tests.integration.functions.kit import seen

HOUR = 3_600_000
HOURLY = Schedule("@hourly", input=b'{"kind": "sales"}')


@pytest.fixture
async def gateway(node, client):
    """At half past an hour. No worker serves `report`, so its runs stay."""
    await node.clock.jump((HOUR // 2 - node.clock.wall_ms()) % HOUR / 1000)
    await client.action.register("report")
    return client.runs._gateway


@pytest.fixture
def hours(node, client, gateway):
    """Tells the slots of the runs of `report`, as hours since the test's own."""
    first_ms = node.clock.wall_ms() // HOUR * HOUR

    async def hours():
        await node.clock.advance(0)
        quarters = [first_ms + at * HOUR // 4 for at in range(40)]
        slots = {format_id(run_of_slot(gateway, b"report", at)): at for at in quarters}
        return [(slots[it.id] - first_ms) / HOUR for it in await client.runs.list("report")][::-1]

    return hours


def serve(gateway, run, memo=b""):
    task = Task(run, 1, b"@schedule/report", b"null", 0, 1, 0, 0, 0, b"", b"", memo, 0, 0, ())
    return schedules.serve(TaskContext(gateway, task, b"engine"))


def own_run(client):
    return client.runs.get(format_id(FunctionScheduleStore(client.runs._gateway, b"report").run))


async def test_each_slot_starts_a_run_and_an_outage_the_last(node, client, gateway, hours):
    await asyncio.gather(*[set_schedule(gateway, b"report", HOURLY) for _ in range(5)])
    await node.clock.advance("2h")
    await set_schedule(gateway, b"report", HOURLY)
    await node.clock.jump("5h")
    assert await hours() == [1, 2, 7]
    (info,) = await client.schedules.list()
    assert (info.function, info.cron, info.paused) == ("report", "@hourly", False)
    assert info.next_ms - info.last_ms == HOUR
    assert (await client.runs.get(info.last_run).details()).input == HOURLY.input
    own = await own_run(client).details()
    assert (own.status.state, own.steps, own.notes) == ("delayed", (), ())


@pytest.mark.extended
async def test_a_change_takes_effect_at_once(node, gateway, hours):
    await set_schedule(gateway, b"report", HOURLY)
    await node.clock.advance("35m")
    await set_schedule(gateway, b"report", Schedule(interval_ms=HOUR // 4))
    await node.clock.advance("30m")
    assert await hours() == [1, 1.25, 1.5]


async def test_a_pause_outlasts_a_deployment(node, client, gateway, hours):
    await set_schedule(gateway, b"report", HOURLY)
    assert [await client.schedules.pause("report") for _ in range(2)] == [True, False]
    await set_schedule(gateway, b"report", Schedule("0 * * * *"))
    await node.clock.advance("2h")
    assert [(it.paused, it.next_ms) for it in await client.schedules.list()] == [(True, None)]
    assert [await client.schedules.resume("report") for _ in range(2)] == [True, False]
    await node.clock.advance("1h")
    assert await hours() == [3]


async def test_max_concurrent_skips_slots(node, client, gateway, hours):
    await set_schedule(gateway, b"report", HOURLY._replace(max_concurrent=1))
    await node.clock.advance("3h")
    (info,) = await client.schedules.list()
    assert info.skipped == 2
    await client.runs.get(info.last_run).cancel()
    await node.clock.advance("1h")
    assert await hours() == [1, 4]


async def test_a_deleted_schedule_leaves_nothing(node, client, gateway, hours):
    await set_schedule(gateway, b"report", HOURLY)
    await client.schedules.delete("report")
    await set_schedule(gateway, b"report", None)
    assert await client.schedules.list() == []
    await node.clock.advance("1h")
    assert [each.name for each in await client.runs.functions()] == ["report"]
    await set_schedule(gateway, b"report", HOURLY)
    await node.clock.advance("1h")
    assert await hours() == [2]


async def test_resume_starts_a_cancelled_run_again(node, client, gateway, hours):
    await set_schedule(gateway, b"report", HOURLY)
    await own_run(client).cancel()
    await node.clock.advance("1h")
    assert [each.paused for each in await client.schedules.list()] == [True]
    assert await client.schedules.resume("report")
    await node.clock.advance("1h")
    assert await hours() == [2]


@pytest.mark.extended
async def test_failures_do_not_end_it(node, client, gateway, hours, monkeypatch):
    await set_schedule(gateway, b"report", HOURLY)
    await node.clock.advance(0)
    with monkeypatch.context() as patch:
        patch.setattr(schedules, "decide", None)
        await node.clock.advance("31m")
        await seen(own_run(client), lambda run: run.status.failures > 3)
    await node.clock.advance("1h")
    assert await hours() == [1, 2]
    assert (await own_run(client).details()).status.failures == 0


async def test_it_sleeps_half_as_long_while_the_partition_is_ahead(node, gateway, monkeypatch):
    await set_schedule(gateway, b"report", Schedule(interval_ms=HOUR))
    await node.clock.advance(0)
    behind_ms = node.clock.wall_ms() // HOUR * HOUR - HOUR // 2
    monkeypatch.setattr(gateway, "now_ms", lambda: behind_ms)
    report = await serve(gateway, FunctionScheduleStore(gateway, b"report").run)
    assert (report.amount, report.posts) == (HOUR // 4, ())


async def test_a_run_with_a_foreign_id_hands_over(node, client, gateway):
    await set_schedule(gateway, b"report", HOURLY)
    await own_run(client).cancel()
    await node.clock.advance("2s")
    run, memo = (
        FunctionScheduleStore(gateway, b"report").run[:2] + bytes(14),
        ScheduleState(skipped=7).encode(),
    )
    report = await serve(gateway, run, memo)
    assert report.next == NextRunAction.CANCEL
    await _system.commit(gateway, slot_of_id(run), {}, (), report.posts)
    await node.clock.advance(0)
    assert [(it.paused, it.skipped) for it in await client.schedules.list()] == [(False, 7)]


async def test_names_have_a_limit(client, gateway):
    await set_schedule(gateway, b"f" * 245, HOURLY)
    await set_schedule(gateway, b"f" * 255, None)
    with pytest.raises(ValidationError, match="at most 245"):
        await set_schedule(gateway, b"f" * 246, HOURLY)
    with pytest.raises(NotFoundError, match="has no schedule"):
        await client.schedules.pause("f" * 255)
    assert len(await client.schedules.list()) == 1


async def test_the_commands_and_the_blocking_client(node, client, gateway):
    await set_schedule(gateway, b"report", Schedule(interval_ms=90 * 60_000, input=b"7"))

    def flo_schedule(*arguments):
        options = ["--host", node.endpoint, "schedule"]
        ran = CliRunner().invoke(main, [*options, *arguments])
        return ran.exit_code, ran.output

    def use():
        assert flo_schedule("ls")[1].split("\t")[:4] == ["report", "every 90m", "UTC", "active"]
        assert flo_schedule("pause", "report") == (0, "paused\n")
        assert flo_schedule("pause", "report")[0] == 1
        assert json.loads(flo_schedule("ls", "--format", "json")[1])["schedules"][0]["paused"]
        run_id = flo_schedule("run", "report")[1].strip()
        assert flo_schedule("resume", "report") == (0, "resumed\n")
        with flo.sync.FloClient(node.endpoint) as blocking:
            assert blocking.runs.get(run_id).details().input == b"7"
            assert blocking.schedules.run("report").details().input == b"7"
        assert flo_schedule("delete", "report") == (0, "deleted\n")
        code, message = flo_schedule("run", "report")
        assert (code, "has no schedule" in message) == (1, True)

    await asyncio.to_thread(use)
