"""A client with its workers, written for 0.12.0. It takes the endpoints as its argument.

It sends consecutive numbers until its standard input ends, and prints each one that all workers
have handled. It fails if a call does, or if anything is lost or applied twice.
"""

import asyncio
import sys

import flo

LEASE_MS = 5000
"""An earlier node that stops may lease something to a worker that never receives it."""

app = flo.App("shop")
received = {"queue": set(), "group": set(), "event": set()}


@app.function(lease="5s")
async def double(number: int) -> int:
    return 2 * number


@app.function(lease="5s")
async def order(ctx: flo.Context, number: int) -> int:
    doubled = await ctx.call(double, number)
    await ctx.sleep("10ms")
    return await ctx.step(abs, -doubled)


@app.function(lease="5s", on="ordered")
async def note(data: dict) -> None:
    received["event"].add(data["number"])


def handler(kind):
    async def handle(ctx):
        received[kind].add(ctx.json())

    return handle


async def send(client, number):
    assert (await client.kv.incr("sent")).value == number
    await client.kv.put(f"order:{number}", str(number))
    await client.queue.enqueue("work", str(number))
    await client.stream.append("log", str(number))
    await client.emit("ordered", {"number": number})
    return await client.start(order, number)


async def confirm(run, number, places):
    assert await run.result() == 2 * number
    while not all(number in each for each in received.values()):  # noqa: ASYNC110
        await asyncio.sleep(0.05)
    sys.stdout.write(f"{number}\n")
    sys.stdout.flush()
    places.release()


async def send_all(client):
    """Returns how many numbers were sent."""
    loop, end = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(sys.stdin, lambda: (loop.remove_reader(sys.stdin), end.set()))
    number, places = 0, asyncio.Semaphore(8)
    async with asyncio.TaskGroup() as tasks:
        while not end.is_set():
            await places.acquire()
            number += 1
            tasks.create_task(confirm(await send(client, number), number, places))
    return number


async def main():
    async with flo.FloClient(sys.argv[1], timeout_ms=30_000) as client:
        await client.queue.configure("work", flo.QueueConfigureOptions(visibility_ms=LEASE_MS))
        await client.stream.create("log")
        options = flo.StreamGroupCreateOptions(ack_timeout_ms=LEASE_MS)
        await client.stream.group_create("log", "g", options)
        workers = (
            client.new_worker(app),
            client.new_queue_worker(queue="work", handler=handler("queue")),
            client.new_stream_worker(stream="log", group="g", handler=handler("group")),
        )
        await workers[0].announce()
        async with asyncio.TaskGroup() as tasks:
            for worker in workers:
                tasks.create_task(worker.start())
            count = await send_all(client)
            for worker in workers:
                worker.stop()
        assert (await client.stream.info("log")).count == count
        for number in range(1, count + 1):
            assert (await client.kv.get(f"order:{number}")).value == b"%d" % number


if __name__ == "__main__":
    asyncio.run(main())
