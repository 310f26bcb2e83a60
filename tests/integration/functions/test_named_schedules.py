"""Schedules that a program creates at run time."""

import asyncio
import json

import pytest
from click.testing import CliRunner

from cluster.testing import ClockedNode
from flo import App, NotFoundError, ServerError, ValidationError, current_run
from flo.cli import main
from flo.functions._runtime.definitions import registration
from flo.functions._store import named_schedules
from flo.functions._store.gateway import Gateway
from flo.functions._store.named_schedules import ScheduleQuery, find
from flo.wire.messages.run_tags import RunSearch
from flo.wire.status import Reason

HOUR = 3_600_000


@pytest.fixture
def reports():
    return []


@pytest.fixture
def report(app, reports):
    @app.function
    async def report(customer: str) -> None:
        run = current_run()
        reports.append((customer, run.tags, run.scheduled_at and run.scheduled_at.minute))

    return report


async def names(client):
    return [(each.function, each.name) for each in await client.schedules.list()]


async def test_each_has_its_own_input_zone_and_tags(node, client, app, report, reports):
    await node.clock.jump((HOUR // 12 - node.clock.wall_ms()) % HOUR / 1000)
    node.serve(app)
    schedules = client.schedules
    india = {"every": "0 * * * *", "timezone": "Asia/Kolkata", "tags": ["tenant=a"]}
    assert await schedules.set(report, "a", "A", **india)
    assert not await schedules.set(report, "a", "A", **india)
    for name in ("ab", "b", "c"):
        await schedules.set("report", name, name.upper(), every="1h")
    assert await schedules.pause(report, "b")
    assert await schedules.set(report, "b", "B2", every="1h")
    await schedules.delete(report, "c")
    await node.clock.advance("1h")
    assert reports == [("A", ("tenant=a",), 30), ("AB", (), 0)]
    first, _, paused = await schedules.list(report)
    assert first == await schedules.get(report, "a")
    assert (first.tags, first.timezone, paused.paused) == (("tenant=a",), "Asia/Kolkata", True)
    assert [each.id for each in await client.runs.list(tags=["tenant=a"])] == [first.last_run]
    reports.clear()
    await schedules.resume(report, "b")
    await (await schedules.run(report, "a")).result()
    await node.clock.advance("1h")
    assert [each[0] for each in sorted(reports, key=str)] == ["A", "A", "AB", "B2"]
    assert reports[0] == ("A", ("tenant=a",), None)


async def test_deploys_leave_them_and_deleting_the_function_removes_them(node, client):
    gateway = client.runs._gateway

    async def deploy(**options):
        @App(edition=2).function(**options)
        async def report() -> None: ...

        [home] = gateway.partitions_of(report)
        await registration.define(gateway, [report], home)
        await registration.announce(gateway, [report], home)

    await deploy(every="1d")
    await client.schedules.set("report", "a", every="1h")
    assert await names(client) == [("report", None), ("report", "a")]
    await deploy()
    await node.clock.advance("1h")
    [kept] = await client.schedules.list()
    assert (kept.name, kept.paused, kept.last_run is None) == ("a", False, False)
    await client.action.delete("report")
    assert await names(client) == []
    await node.clock.advance("61m")
    assert [each.name for each in await client.runs.functions()] == ["report"]


async def test_deleting_an_action_removes_them(client):
    await client.action.register("mail")
    await client.schedules.set("mail", "a", every="1h")
    await client.action.delete("mail")
    assert await names(client) == []
    with pytest.raises(NotFoundError, match="not defined"):
        await client.schedules.set("mail", "a", every="1h")


async def test_their_timers_are_listed_only_by_their_function(node, client, app):
    @app.function(every="1d")
    async def report() -> None: ...

    await node.serve(app).announce()
    run = await client.start(report, delay="1h")
    for name in "abc":
        await client.schedules.set(report, name, every="1d")
    listed = {each.id: each.function for each in await client.runs.list(limit=3)}
    assert (listed.pop(run.id), *listed.values()) == ("report", "@schedule/report")
    assert len(await client.runs.list("@schedule/report")) == 4


@pytest.mark.parametrize("partitions", [8, 7])
async def test_imported_ones_go_on(node, client, app, report, reports, *, monkeypatch, partitions):
    longest = "n" * 255
    for name in ("a", "paused", "deleted", longest):
        await client.schedules.set(report, name, name[0], every="1h", tags=[name[0]])
    await client.schedules.pause(report, "paused")
    await client.schedules.delete(report, "deleted")
    await node.clock.advance(0)
    objects = [each async for each in client.export()]
    monkeypatch.setattr("cluster.testing._PARTITIONS", partitions)
    async with ClockedNode() as second:
        copy = second.client()
        assert not (await copy.import_objects(objects, source="copy")).problems
        second.serve(app)
        await second.clock.advance("1h")
        assert {each[:2] for each in reports} == {("a", ("a",)), ("n", ("n",))}
        listed = [(each.name, each.paused) for each in await copy.schedules.list()]
        assert listed == [("a", False), (longest, False), ("paused", True)]


async def test_a_page_costs_the_same_however_many_there_are(client, report, monkeypatch):
    gateway, ask, asked = client.runs._gateway, Gateway.ask, []

    async def counting(gateway, *args):
        answer = await ask(gateway, *args)
        asked.append(len(getattr(answer, "rows", ())) + len(getattr(answer, "functions", ())))
        return answer

    costs = []
    for count in (5, 40):
        setting = (client.schedules.set(report, f"{at:02}", "", every="1d") for at in range(count))
        await asyncio.gather(*setting)
        asked.clear()
        with monkeypatch.context() as patch:
            patch.setattr(gateway, "ask", lambda *args: counting(gateway, *args))
            page = await find(gateway, ScheduleQuery(after=(b"report", b"01"), limit=2))
        assert [each.name for each in page] == [b"02", b"03"]
        costs.append((sorted(asked), len(await client.runs.functions())))
    assert costs[0] == costs[1]
    assert [each.name for each in await find(gateway, ScheduleQuery(text="39"))] == [b"39"]
    assert await find(gateway, ScheduleQuery(with_named=False)) == []


async def test_mistakes_and_the_limit(client, report, monkeypatch):
    for name, value, options, message in [
        ("", "A", {}, "schedule name of 0 bytes"),
        ("a", 7, {}, "the input of report"),
        ("a", "A" * 300_000, {}, "a schedule's input"),
        ("a", "A", {"every": "soon"}, "invalid every"),
        ("a", "A", {"every": "@daily", "timezone": "Mars/Base"}, "invalid timezone"),
        ("a", "A", {"overlap": "no"}, "invalid overlap"),
    ]:
        with pytest.raises(ValidationError, match=message):
            await client.schedules.set(report, name, value, **{"every": "1h", **options})
    with pytest.raises(NotFoundError, match="not defined"):
        await client.schedules.set("missing", "a", every="1h")
    with pytest.raises(NotFoundError, match="no schedule named 'a'"):
        await client.schedules.delete(report, "a")
    monkeypatch.setattr(named_schedules, "SCHEDULES_MAX", 1)
    await client.schedules.set(report, "a", "A", every="1h")
    assert await client.schedules.set(report, "a", "A", every="2h")
    with pytest.raises(ValidationError, match="the limit"):
        await client.schedules.set(report, "b", "B", every="1h")


async def test_none_is_created_while_an_earlier_engine_may_run(client, report, monkeypatch):
    ask = Gateway.ask

    def ask_below_the_level(gateway, body, *args):
        if type(body) is RunSearch:
            raise ServerError("unknown operation", reason=Reason.UNKNOWN_OP)
        return ask(gateway, body, *args)

    monkeypatch.setattr(Gateway, "ask", ask_below_the_level)
    with pytest.raises(ServerError, match="a named schedule needs a cluster at level 20"):
        await client.schedules.set(report, "a", "A", every="1h")
    assert await names(client) == []


async def test_the_command_line_lists_and_deletes_them_and_tags_runs(node, client, report):
    async def flo(*args):
        result = await asyncio.to_thread(CliRunner().invoke, main, ["--host", node.endpoint, *args])
        assert result.exit_code == 0, result.output
        return result.stdout

    await client.schedules.set(report, "acme", "A", every="1d", tags=["t"])
    assert (await flo("schedule", "ls", "report")).split()[-1] == "acme"
    await flo("schedule", "pause", "report", "acme")
    [listed] = json.loads(await flo("--format", "json", "schedule", "ls"))["schedules"]
    assert (listed["name"], listed["tags"], listed["paused"]) == ("acme", ["t"], True)
    await flo("schedule", "delete", "report", "acme")
    assert await names(client) == []
    run = (await flo("run", "start", "report", '"A"', "--tag", "a=1", "--tag", "b")).strip()
    assert "a=1, b" in await flo("run", "show", run)
    assert (await flo("run", "ls", "--tag", "b")).split()[-1] == "a=1,b"
    await flo("run", "cancel", "--tag", "a=1")
    assert (await client.runs.get(run).status()).state == "cancelled"
