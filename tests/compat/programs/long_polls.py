"""A stream worker and a dequeue loop of the official package, which name what they get.

python -m programs.long_polls ENDPOINT
"""

import asyncio
import logging
import sys

from flo import DequeueOptions, FloClient, StreamContext
from flo.exceptions import FloError


def tell(name: str) -> None:
    sys.stdout.write(f"{name}\n")
    sys.stdout.flush()


async def dequeue(endpoint: str) -> None:
    async with FloClient(endpoint) as client:
        while True:
            try:
                found = await client.queue.dequeue("official", 10, DequeueOptions(block_ms=60_000))
            except FloError:
                if not client.is_connected:
                    await client.reconnect()
            else:
                if found.messages:
                    tell("official SDK: dequeue")


async def main(endpoint: str) -> None:
    async def handle(_ctx: StreamContext) -> None:
        tell("official SDK: stream worker")

    async with FloClient(endpoint) as client:
        worker = client.new_stream_worker(stream="s", group="official", handler=handle)
        await asyncio.gather(worker.start(), dequeue(endpoint))


if __name__ == "__main__":
    logging.disable()  # Nobody reads the pipe.
    asyncio.run(main(sys.argv[1]))
