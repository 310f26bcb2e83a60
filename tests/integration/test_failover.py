"""Three node processes, and a client with its default settings."""

import asyncio

from flo import FloClient


async def test_acknowledged_writes_survive_a_killed_node(cluster):
    keys = [f"counter:{number}" for number in range(64)]
    async with FloClient(cluster.endpoints) as client:

        async def increment_all():
            return {each.value for each in await asyncio.gather(*map(client.kv.incr, keys))}

        assert await increment_all() == {1}
        for node in (1, 2, 3):
            cluster.kill(node)
            assert await increment_all() == {node + 1}
            await asyncio.to_thread(cluster.start, node)
