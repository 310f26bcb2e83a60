"""A lock that is renewed, ends by itself when its holder dies, and a holder that comes too late.

A lock with a time limit cannot stop a holder that stood still for longer: what it protects has to.
Every holder has a token, which is higher than all before it. A write with a lower one than the last
is refused.

Prints:

    first has the lock
    second gets it at once: False
    first has lost it, and stopped
    second has it, and a higher token: True
    second has written: True
    first has written: False
    the report is by second
"""

import asyncio
import sys

from flo import ConflictError, FloClient, LockLostError

REPORT = "report"


async def write_report(client: FloClient, author: str, token: int) -> bool:
    """Writes unless a holder with a higher token has: what the lock protects checks the token."""
    while True:
        found = await client.kv.get(REPORT)
        if found is not None and int(found.value.split()[0]) > token:
            return False
        try:
            await client.kv.put(
                REPORT, f"{token} {author}", cas_version=found.version if found else 0
            )
        except ConflictError:
            continue
        return True


async def main(endpoints: str = "localhost:9000,localhost:9001,localhost:9002") -> None:
    async with FloClient(endpoints, namespace="example-lock") as client:
        first = client.lock("report", ttl="1s", owner="first")
        try:
            async with first:
                print("first has the lock")
                at_once = await client.lock("report", wait=0, owner="second").acquire()
                print("second gets it at once:", at_once)
                # As when its process stood still, or a clock jumped: the lock ends without it.
                await client.kv.delete(first.key)
                await asyncio.sleep(60)
        except LockLostError:
            print("first has lost it, and stopped")

        async with client.lock("report", owner="second") as second:
            print("second has it, and a higher token:", second.token > first.token)
            print("second has written:", await write_report(client, "second", second.token))
            print("first has written:", await write_report(client, "first", first.token))
        report = await client.kv.get(REPORT)
        print("the report is by", report.text().split()[1] if report else "nobody")


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
