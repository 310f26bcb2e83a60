"""Workers of 0.12.0 and of the present release share a function."""

import asyncio

from cluster.testing import EmbeddedCluster
from tests.integration.functions.versions import SECOND, becomes, release, serving

OLD_WORKER = """
import asyncio, sys
import flo

app = flo.App("shop")
app.function(name="clean", on="old")(lambda: None)

async def main():
    async with flo.FloClient(sys.argv[1]) as client:
        (schedule,) = await client.schedules.list()
        (worker,) = (await client.worker.list()).workers
        print(schedule.max_concurrent, worker.max_concurrency)
        await client.new_worker(app).announce()

asyncio.run(main())
"""


async def test_the_present_worker_restores_its_definition(release_0_12) -> None:
    with EmbeddedCluster() as nodes:
        async with nodes.client() as client, serving(client, release(2, edition=2)):
            ran = await asyncio.to_thread(release_0_12.python, "-c", OLD_WORKER, nodes.endpoints)
            assert ran.stdout == "1 10\n", ran.stderr
            await becomes(client, SECOND)
