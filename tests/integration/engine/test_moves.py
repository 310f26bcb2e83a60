"""Functions, schedules and secrets continue when their partitions move to another node."""

import asyncio

from cluster.engine.host.inline import InProcessEngine
from flo import App, Context
from flo.functions._store.schedules import Schedule, set_schedule
from tests.integration.engine.loop_kit import PATIENCE_S
from tests.integration.kit import eventually
from tests.integration.monitor.watched import Watched
from tests.support.waiting import until


async def test_runs_and_a_schedule_outlast_the_node_that_had_them(tmp_path) -> None:
    app, steps, may_end = App(edition=2), [], asyncio.Event()

    @app.function(secrets=["A"])
    async def waits(ctx: Context) -> str:
        await ctx.step(steps.append, "first")
        while not await ctx.step(may_end.is_set):
            await ctx.sleep("200ms")
        return ctx.secrets["A"]

    async def slots() -> int:
        return len(await client.runs.list("report"))

    async def more_than(count: int) -> bool:
        return await slots() > count

    async with Watched(tmp_path, 1, joining=1) as nodes:
        await nodes.start(1, engine=InProcessEngine, secret="the secret of this cluster")
        async with nodes.client() as client:
            await client.secrets.set("A", "sealed by node 1")
            await client.action.register("report")
            await set_schedule(client.runs._gateway, b"report", Schedule(cron="* * * * *"))
            worker = asyncio.create_task(client.new_worker(app).start())
            try:
                run = await client.start(waits)
                await until(lambda: steps, "the run has begun")

                await nodes.start(2, engine=InProcessEngine, secret="the secret of this cluster")
                pool = client._link._router.pool
                await until(lambda: len(pool._nodes) > 1, "the client knows node 2")
                await nodes.order("cluster", "set", "replication=1")
                await nodes.order("cluster", "remove", "1", "--wait")
                await nodes.stop(1)

                before = await slots()
                may_end.set()
                assert await run.result(PATIENCE_S) == "sealed by node 1"
                assert steps == ["first"]
                nodes.clocks[2].wall_ahead_s += 60
                await client.kv.put("time", b"goes on")
                await eventually("the schedule goes on", lambda: more_than(before))
            finally:
                worker.cancel()
                await asyncio.wait([worker])
