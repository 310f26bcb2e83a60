"""Blocked runs beside the nodes, clients and workers of 0.12.0."""

import asyncio
import json

from cluster.levels import NEWEST
from flo import App, Context, FloClient
from tests.integration.functions.kit import PATIENCE_S, in_state, seen
from tests.releases.upgraded import Upgraded
from tests.support.old_release import PRESENT

OLD_WORKER = """
import asyncio, sys
from flo import App, Context, FloClient

app = App()

@app.function
async def order(ctx: Context) -> str:
    return await ctx.receive("go")

async def main():
    async with FloClient(sys.argv[1]) as client, client.new_worker(app) as worker:
        run = client.runs.get(sys.argv[2])
        assert [each.id for each in await client.runs.list()] == [run.id]
        assert "run.created" in [each.type for each in await run.history()]
        working = asyncio.create_task(worker.start())
        print(await run.result(40))
    await working

asyncio.run(main())
"""


def shop(*, is_broken):
    app = App()

    @app.function
    async def order(ctx: Context) -> str:
        if is_broken:
            raise KeyError("setting")
        return await ctx.receive("go")

    return app


def rests(details):
    status = details.status
    return status.blocked and status.due_ms - status.taken_ms > 600_000


async def test_a_run_is_blocked_through_an_upgrade_and_an_old_worker_ends_it(
    release_0_12, tmp_path, monkeypatch
):
    cluster = Upgraded({1: release_0_12}, tmp_path, nodes=1, partitions=1)
    with cluster:
        async with FloClient(cluster.endpoints) as client:
            async with client.new_worker(shop(is_broken=False)) as worker:
                await worker.announce()
                working = asyncio.create_task(worker.start())
                run = await client.start("order")
                await in_state(run, "waiting")
            await working
            await run.send("go", "done")
            async with client.new_worker(shop(is_broken=True)) as worker:
                working = asyncio.create_task(worker.start())
                details = await seen(run, lambda it: it.status.state == "delayed")
                assert (details.status.failures, details.status.blocked) == (0, None)
                assert [note.kind for note in details.notes] == ["blocked"]

                cluster.level_wait_s = 0
                await cluster.restart(1, PRESENT)
                await cluster.reach(NEWEST)
                monkeypatch.setattr("flo.functions._runtime.worker.blocked._PAUSE_MS", 3_600_000)
                await seen(run, rests)
            await working
            assert "delayed,blocked" in await cluster.flo("run", "ls")
            assert "The run is blocked: the code fails" in await cluster.flo("run", "show", run.id)
            show = ("--host", cluster.endpoints, "--format", "json", "run", "show", run.id)
            shown = await asyncio.to_thread(release_0_12.flo, *show)
            assert json.loads(shown.stdout)["state"] == "delayed"
            await run.resume()
            arguments = ("-c", OLD_WORKER, cluster.endpoints, run.id)
            ran = await asyncio.to_thread(release_0_12.python, *arguments)
            assert ran.returncode == 0, ran.stderr
            assert await run.result(PATIENCE_S) == "done"
