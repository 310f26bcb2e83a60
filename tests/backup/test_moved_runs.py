"""What another number of partitions must keep of runs."""

import asyncio

import pytest

from flo import App, Context, NonRetryableError
from flo.wire.messages import run as wire
from flo.wire.messages.engine import FunctionDefineWithRules
from flo.wire.messages.run_ids import format_id
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.routing import slot_of
from flo.wire.run_terms import NextRunAction
from tests.access.kit import PATIENCE_S, running
from tests.backup.restore_kit import back_up, client_of, restored


async def _becomes(run, state):
    async with asyncio.timeout(PATIENCE_S):
        while (await run.status()).state != state:  # noqa: ASYNC110
            await asyncio.sleep(0.02)


async def test_a_retried_run_still_waits_for_its_lane(tmp_path):
    app = App(edition=2)

    @app.function(name="alone", concurrency=1)
    async def alone(ctx: Context, fails: bool) -> None:
        if fails:
            raise NonRetryableError("at once")
        await ctx.sleep("1h")

    async with running(tmp_path / "old") as nodes, client_of(nodes) as client:
        worker = client.new_worker(app)
        working = asyncio.create_task(worker.run())
        retried = await client.start(alone, True)
        await _becomes(retried, "failed")
        inside = await client.start(alone, False)
        await _becomes(inside, "waiting")
        await retried.retry()
        await worker.close()
        await working
        await back_up(nodes, tmp_path / "backups")
    arguments = (tmp_path / "backups", "--partitions", 4)
    async with restored(arguments, tmp_path / "new") as nodes, client_of(nodes) as client:
        assert (await client.runs.get(retried.id).status()).state == "delayed"
        await client.runs.get(inside.id).cancel()
        await _becomes(client.runs.get(retried.id), "ready")


async def test_a_lane_keeps_its_worker_and_a_freed_place(tmp_path):
    rules = RunSchedulingRules(concurrency=1, release_paused=True, sticky_ms=3_600_000)

    async def take(gateway, worker):
        body = wire.RunTaskPoll(
            b"default", slot, (wire.ServedFunction(b"f"),), worker, 9, wait_ms=50
        )
        return (await gateway.write(body, slot)).tasks

    async with running(tmp_path / "old") as nodes, client_of(nodes) as client:
        gateway = client.runs._gateway
        slot = slot_of(b"default", b"f", gateway.partition_count)
        await gateway.write(FunctionDefineWithRules(b"default", slot, b"f", rules=rules), slot)
        _, paused = [await client.start("f") for _ in range(2)]
        await paused.pause()
        (task,) = await take(gateway, b"w")
        await gateway.write(
            wire.RunTaskReport(b"default", *task[:2], 1, b"w", NextRunAction.COMPLETE), slot
        )
        await back_up(nodes, tmp_path / "backups")
    arguments = (tmp_path / "backups", "--partitions", 4)
    async with restored(arguments, tmp_path / "new") as nodes, client_of(nodes) as client:
        gateway, later = client.runs._gateway, await client.start("f")
        await client.runs.get(paused.id).resume()
        assert not await take(gateway, b"v")
        assert [format_id(each.run) for each in await take(gateway, b"w")] == [later.id]


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("options", [(3, "--drop-runs"), (4,)])
async def test_named_schedules_and_tags_go_on(tmp_path, options):
    async with running(tmp_path / "old") as nodes, client_of(nodes) as client:
        await client.action.register("f")
        tagged = await client.start("f", tags=["once"])
        for name in "abc":
            await client.schedules.set("f", name, every="1s", tags=[name])
        await client.schedules.delete("f", "c")
        await back_up(nodes, tmp_path / "backups")
    arguments = (tmp_path / "backups", "--partitions", *options)
    async with restored(arguments, tmp_path / "new") as nodes, client_of(nodes) as client:
        found = [each.id for each in await client.runs.list(tags=["once"])]
        assert found == ([] if "--drop-runs" in options else [tagged.id])
        listed = await client.schedules.list()
        assert [(each.name, each.paused) for each in listed] == [("a", False), ("b", False)]
        before = len(await client.runs.list(tags=["b"]))
        async with asyncio.timeout(PATIENCE_S):
            while len(await client.runs.list(tags=["b"])) == before:  # noqa: ASYNC110
                await asyncio.sleep(0.05)


async def test_a_throttle_remembers_its_latest_take(tmp_path):
    async def take(client):
        gateway = client.runs._gateway
        slot = gateway.home(b"f")
        body = wire.RunTaskPoll(b"default", slot, (wire.ServedFunction(b"f"),), b"w", 9)
        return (await gateway.write(body, slot)).tasks

    async with running(tmp_path / "old") as nodes, client_of(nodes) as client:
        gateway, rules = client.runs._gateway, RunSchedulingRules(throttle_ms=3_600_000)
        slot = gateway.home(b"f")
        await gateway.write(FunctionDefineWithRules(b"default", slot, b"f", rules=rules), slot)
        _, second = [await client.start("f") for _ in range(2)]
        (task,) = await take(client)
        await gateway.write(
            wire.RunTaskReport(b"default", *task[:2], 1, b"w", NextRunAction.COMPLETE), slot
        )
        await back_up(nodes, tmp_path / "backups")
    arguments = (tmp_path / "backups", "--partitions", 4)
    async with restored(arguments, tmp_path / "new") as nodes, client_of(nodes) as client:
        assert not await take(client)
        assert (await client.runs.get(second.id).status()).state == "delayed"
