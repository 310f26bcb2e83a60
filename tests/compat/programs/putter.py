"""For each line of input, an endpoint and a name, stores the name under itself."""

import asyncio
import sys

from flo import FloClient, FloError


async def put(endpoint, name):
    async with FloClient(endpoint) as client:
        await client.kv.put(name, name.encode())


for line in sys.stdin:
    try:
        asyncio.run(put(*line.split()))
    except (FloError, OSError, TimeoutError) as error:
        print(type(error).__name__, flush=True)
    else:
        print("stored", flush=True)
