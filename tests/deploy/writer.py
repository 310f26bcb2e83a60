"""Counts up in several partitions until its input ends, and checks every response."""

import asyncio
import os
import ssl
import sys

from flo import FloClient


async def main(endpoints, authority=None):
    tls = ssl.create_default_context(cafile=authority) if authority else False
    key = os.environ["FLO_KEY"]
    ended = asyncio.Event()
    asyncio.get_running_loop().add_reader(sys.stdin, ended.set)
    async with FloClient(endpoints, key=key, tls=tls, timeout_ms=120_000) as client:
        rounds, is_last = 0, False
        while not is_last:
            rounds, is_last = rounds + 1, ended.is_set()
            counts = await asyncio.gather(*(client.kv.incr(f"count:{n}") for n in range(8)))
            assert [each.value for each in counts] == [rounds] * 8, (rounds, counts)
            if rounds == 1:
                os.write(1, b"writing\n")
            await asyncio.sleep(0.05)
    os.write(1, b"all counted\n")


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
