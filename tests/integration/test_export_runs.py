"""Functions and runs go through a file into another cluster, and past earlier releases."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from bench.harness.local_cluster import LocalCluster
from flo import App, Context, FloClient
from flo.wire.messages import run as wire
from flo.wire.run_terms import NextRunAction, RunState
from tests.integration.export_kit import flo, objects_of
from tests.integration.kit import eventually
from tests.releases.every_run import NS, Driver, write_runs
from tests.support.old_release import PRESENT, MixedCluster


async def test_runs_go_on_in_a_cluster_with_more_partitions(before_runs, tmp_path):
    with LocalCluster(1, 4, tmp_path) as first:
        async with FloClient(first.endpoints) as client:
            await write_runs(client)
            driver = Driver(client)
            large = bytes(1 << 20)
            await driver.start(b"large", input=large)
            await driver.work(
                b"large", NextRunAction.COMPLETE, output=large, memo=large[: 64 << 10]
            )
        backup = flo(PRESENT, first, "export")
        objects = objects_of(backup)
        assert {each.get("state") for each in objects} > {each.name.lower() for each in RunState}
        assert objects_of(flo(before_runs, first, "export")) == objects[:8]
    with LocalCluster(1, 8, tmp_path) as second:
        imported = flo(PRESENT, second, "import", given=backup.stdout)
        assert imported.stdout == f"imported {len(objects)} objects\n", imported.stderr
        (held,) = [each for each in objects if each.get("state") == "held"]
        held["state"] = "ready"
        assert objects_of(flo(PRESENT, second, "export")) == objects
        async with FloClient(second.endpoints) as client:
            driver = Driver(client)
            again = wire.RunStart(NS, driver.id_of(b"completed"), b"completed", b"")
            assert (await driver.ask(again)).existed
            await driver.work(b"child", NextRunAction.COMPLETE, output=b"42")
            task = await driver.take(b"waiting")
            assert (task.memo, task.steps[3].output) == (b"memo", b"42")
    with LocalCluster(1, 3, tmp_path) as third:
        refused = flo(PRESENT, third, "import", given=backup.stdout)
        assert refused.returncode == 1
        assert "into as many partitions as the exported cluster had" in refused.stderr


@pytest.mark.nightly
async def test_a_cluster_with_nodes_before_runs_is_exported(before_runs, tmp_path):
    with MixedCluster(dict.fromkeys((1, 2), before_runs), tmp_path, partitions=6) as cluster:
        async with FloClient(cluster.endpoints) as client:
            await client.kv.put("key", b"value")
            assert [each["key"] async for each in client.export()] == ["key"]


async def test_a_function_keeps_its_steps_and_calls_a_missing_child_again(tmp_path):
    app, done = App(edition=2), []

    @app.function
    async def child(ctx: Context, number: int) -> int:
        if "exported" not in done:
            await ctx.receive("never")
        return 2 * number

    def prepare() -> None:
        done.append("step")

    @app.function
    async def parent(ctx: Context) -> int:
        await ctx.step(prepare)
        return await ctx.call(child, 21)

    async def is_calling():
        objects[:] = [each async for each in client.export(prefix="parent")]
        return objects[-1].get("state") == "waiting"

    objects = []
    with LocalCluster(1, 2, tmp_path) as first:
        async with FloClient(first.endpoints) as client, working(client, app):
            await client.start(parent, key="one")
            await eventually("the parent waits", is_calling)
    done.append("exported")
    with LocalCluster(1, 4, tmp_path) as second:
        async with FloClient(second.endpoints) as client:
            assert (await client.import_objects(objects, source="parent")).written == 2
            async with working(client, app):
                run = await client.start(parent, key="one")
                assert await run.result(timeout="30s") == 42
    assert done == ["step", "exported"]


@asynccontextmanager
async def working(client, app):
    async with client.new_worker(app) as worker:
        task = asyncio.create_task(worker.start())
        try:
            yield
        finally:
            worker.stop()
            await task
