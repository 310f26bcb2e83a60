"""An instance of a shop, written for 0.18.0: an opened directory, and a worker for its saga.

It takes the arguments of `open` as JSON, prints a line when it works, and ends with its standard
input. The keys `held/ORDER/PART` and `freed/ORDER/PART` are its books.
"""

import asyncio
import json
import sys

import flo

app = flo.App("shop", edition=2)
clients = []


async def hold(item: str) -> str:
    await clients[0].kv.put(f"held/{item}", "")
    return item


async def free(item: str) -> None:
    await clients[0].kv.put(f"freed/{item}", "")


@app.function(lease="5s")
async def charge(item: str) -> str:
    return await hold(item)


async def book(ctx: flo.Context, item: str) -> None:
    held = await ctx.step(hold, item)
    ctx.compensate(free, held)


@app.function(lease="5s")
async def order(ctx: flo.Context, number: int) -> None:
    await asyncio.gather(book(ctx, f"{number}/seat"), book(ctx, f"{number}/room"))
    payment = await ctx.call(charge, f"{number}/payment")
    ctx.compensate(free, payment)
    decision = await ctx.receive("decision")
    await book(ctx, f"{number}/car")
    if decision == "fail":
        raise flo.NonRetryableError("declined")


async def main():
    settings = json.loads(sys.argv[1])
    async with flo.FloClient.open(settings.pop("directory"), **settings) as client:
        clients.append(client)
        worker, loop = client.new_worker(app), asyncio.get_running_loop()
        await worker.announce()
        loop.add_reader(sys.stdin, lambda: (loop.remove_reader(sys.stdin), worker.stop()))
        sys.stdout.write("working\n")
        sys.stdout.flush()
        await worker.start()


if __name__ == "__main__":
    asyncio.run(main())
