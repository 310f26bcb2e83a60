"""Makes 0.19.1.dev0 store what 0.19.0 does not: an undone child, and unconfirmed starts.

It takes the settings of three nodes as JSON, and prints the unconfirmed starts of the first.
"""

import asyncio
import json
import shutil
import sys
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path

import flo
from cluster import Node, NodeConfig
from cluster.membership import mark_gossip
from cluster.storage.log_marks import open_marks
from cluster.storage.wal_config import WalConfig

app = flo.App("shop", edition=2)
calls = []


@app.function
async def pay() -> None:
    calls.append("charge")


@app.function
async def order(ctx: flo.Context, ships: bool) -> None:
    await ctx.options(undo=lambda *_: calls.append("refund")).call(pay, key="order-7")
    if not ships:
        raise flo.NonRetryableError("sold out")


async def run_order(client, *, ships):
    worker = client.new_worker(app)
    working = asyncio.create_task(worker.start())
    with suppress(flo.RunFailedError):
        await (await client.start(order, ships)).result(60)
    worker.stop()
    await working


def unconfirmed_starts(directory):
    with closing(open_marks(directory)) as marks:
        return [[each.start_id, each.first, each.last] for each in marks.unconfirmed]


@asynccontextmanager
async def client_of(settings):
    nodes = [Node(NodeConfig(**each, wal=WalConfig(segment_bytes=5 << 20))) for each in settings]
    await asyncio.gather(*(each.start() for each in nodes))
    await asyncio.gather(*(each.ready(60) for each in nodes))
    yield nodes[0].client()
    await asyncio.gather(*(each.stop() for each in nodes))


async def main(settings):
    async with client_of(settings) as client:
        await run_order(client, ships=False)
    assert calls == ["charge", "refund"], calls
    first = Path(settings[0]["data_dir"])
    shutil.copytree(shutil.move(first, f"{first}-original"), first)
    mark_gossip.COPY_WAIT_S = 0.2
    async with client_of(settings[:2]) as client:
        await client.kv.put("written", "without node 3")
    sys.stdout.write(json.dumps(unconfirmed_starts(first)))


if __name__ == "__main__":
    asyncio.run(main(json.loads(sys.argv[1])))
