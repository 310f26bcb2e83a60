"""Rollbacks after a cancel and `continue_as_new`, with nodes and workers of 0.12.0."""

import asyncio

from cluster.levels import NEWEST
from cluster.testing import ClockedNode
from flo import App, Context, FloClient
from tests.integration.functions.kit import PATIENCE_S, error_of, in_state
from tests.releases.upgraded import Upgraded
from tests.support.old_release import PRESENT
from tests.support.waiting import until

OLD_WORKER = """
import asyncio, sys
from flo import App, Context, FloClient

app = App()

async def unbook() -> None:
    print("undone")

@app.function
async def trip(ctx: Context) -> None:
    ctx.compensate(unbook)
    await ctx.receive("paid")

async def main():
    async with FloClient(sys.argv[1]) as client:
        worker = client.new_worker(app)
        working = asyncio.create_task(worker.start())
        (listed,) = await client.runs.list("trip")
        run = client.runs.get(listed.id)
        async for details in run.follow():
            await run.history()
        print(details.status.state)
        worker.stop()
        await working

asyncio.run(main())
"""


def shop(log):
    app = App(edition=2)

    async def unbook() -> None:
        log.append("undone")

    @app.function
    async def trip(ctx: Context) -> None:
        ctx.compensate(unbook)
        await ctx.receive("paid")

    @app.function
    async def count(ctx: Context, number: int) -> int:
        await ctx.step(log.append, number)
        return number or ctx.continue_as_new(1)

    return app


async def test_a_worker_gets_both_when_the_level_rises(release_0_12, tmp_path, caplog):
    log = []
    with Upgraded({1: release_0_12}, tmp_path, nodes=1, partitions=1) as cluster:
        async with FloClient(cluster.endpoints) as client, asyncio.TaskGroup() as tasks:
            worker = client.new_worker(shop(log))
            await worker.announce()
            tasks.create_task(worker.start())
            early, late = [await client.start("trip") for _ in range(2)]
            for run in (early, late):
                await in_state(run, "waiting")
            await early.cancel()
            assert (await early.status()).state == "cancelled"
            counting = await client.start("count", 0)
            await until(lambda: "needs a cluster at level 15" in caplog.text)

            await cluster.restart(1, PRESENT)
            caplog.clear()
            await until(lambda: "needs a cluster at level 15" in caplog.text)
            await cluster.flo("cluster", "upgrade", "--now", "--wait")
            await cluster.reach(NEWEST)
            assert await counting.result(PATIENCE_S) == 1
            await late.cancel("no need")
            assert await error_of(late) == "no need"
            worker.stop()
    assert log == [0, 1, "undone"]


async def test_a_worker_of_0_12_rolls_a_cancelled_run_back(release_0_12):
    async with ClockedNode() as node:
        app = shop([])
        worker = node.serve(app)
        run = await node.client().start(app.functions["trip"])
        await in_state(run, "waiting")
        await worker.close()
        await run.cancel()
        ran = await asyncio.to_thread(release_0_12.python, "-c", OLD_WORKER, node.endpoint)
    assert ran.stdout.split() == ["undone", "cancelled"], ran.stderr
