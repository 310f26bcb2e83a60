"""The triggering event between workers and nodes of 0.17.0 and of the present version."""

import asyncio

import pytest

from cluster.testing import ClockedNode
from flo import App, Context, FloClient, FloError, Upcasters
from tests.integration.functions.kit import PATIENCE_S, error_of, serving
from tests.support.old_release import MixedCluster

OLD_WORKER = """
import asyncio, sys
from dataclasses import dataclass
from flo import App, FloClient

app = App(edition=2)

@dataclass
class Order:
    id: int

@app.function(on="order.*")
async def confirm(order: Order) -> int:
    return order.id

async def main():
    async with FloClient(sys.argv[1]) as client:
        await client.new_worker(app).announce()
        worker = client.new_worker(app)
        working = asyncio.create_task(worker.start())
        emitted = await client.emit("order.placed", {"id": 7})
        print(await client.runs.get(emitted.runs["confirm"]).result(30))
        worker.stop()
        await working

asyncio.run(main())
"""


async def test_an_old_worker_reads_the_input_that_a_new_engine_gives(release_0_17):
    async with ClockedNode() as node:
        done = await asyncio.to_thread(release_0_17.python, "-c", OLD_WORKER, node.endpoint)
    assert (done.returncode, done.stdout) == (0, "7\n"), done.stderr


async def test_a_new_worker_beside_old_nodes(release_0_17, tmp_path):
    upcasters = Upcasters()
    upcasters.register("order.paid", from_version=2)(lambda euros: 100 * euros)
    app, filtered = App(edition=2, upcasters=upcasters), App(edition=2)
    filtered.function(name="large", on="order.*", filter="data > 9")(lambda: None)

    @app.function(on="order.*")
    async def book(ctx: Context, cents: int) -> list:
        return [cents, ctx.event.name, ctx.event.schema_version, ctx.event.metadata]

    @app.function
    async def waits(ctx: Context) -> None:
        await ctx.wait_for("order.*")

    with MixedCluster({1: release_0_17}, tmp_path, nodes=1, partitions=2) as cluster:
        async with FloClient(cluster.endpoints) as client, serving(client, app):
            await client.new_worker(app).announce()
            emitted = await client.emit("order.paid", 3, schema_version=2, metadata={"a": 1})
            result = await client.runs.get(emitted.runs["book"]).result(PATIENCE_S)
            assert result == [300, "order.paid", 3, {"a": 1}]
            assert "needs cluster level 20" in await error_of(await client.start(waits))
            with pytest.raises(FloError, match=r"node 1 is older than 0\.18\.0"):
                await client.new_worker(filtered).announce()
