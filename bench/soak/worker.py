"""The soak's functions, and a process that works on them, on a queue and on a stream."""

import asyncio
import os
import signal
import sys
from dataclasses import dataclass

import uvloop

from flo import App, Context, FloClient, current_run

QUEUE, STREAM, GROUP = "work", "facts", "readers"
_KEEP = "1m"

app = App("soak", edition=2)


@dataclass
class Order:
    id: int


async def echo(number: int) -> int:
    return number


@app.function(keep=_KEEP, backoff="100ms")
async def job(order: Order) -> int:
    if order.id % 50 == 49 and current_run().attempt == 1:
        raise ConnectionError("a planned failure")
    return order.id


@app.function(keep=_KEEP, key="id", throttle=(10, "1s"), concurrency=1)
async def throttled(order: Order) -> int:
    return order.id


@app.function(keep=_KEEP, cached_runs=10)
async def durable(ctx: Context, order: Order) -> int:
    await ctx.step(echo, order.id)
    await ctx.call(job, order)
    await ctx.sleep("100ms")
    return await ctx.receive("approval", int, timeout="1m")


@app.function(keep=_KEEP, on="order.placed")
async def collect(ctx: Context, order: Order) -> int:
    paid = await ctx.wait_for("order.paid", Order, match={"id": order.id}, timeout="1m")
    return paid.id


@app.function(keep=_KEEP, every="5s")
async def tick() -> None:
    pass


async def _handle(_delivery: object) -> None:
    pass


async def _work(endpoints: str) -> None:
    async with FloClient(endpoints) as client:
        workers = (
            client.new_worker(app),
            client.new_queue_worker(queue=QUEUE, handler=_handle),
            client.new_stream_worker(stream=STREAM, group=GROUP, handler=_handle),
        )

        def stop() -> None:
            for worker in workers:
                worker.stop()

        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGTERM, stop)
        loop.add_reader(sys.stdin, os._exit, 1)  # The benchmark has ended without stopping it.
        await asyncio.gather(*(worker.start() for worker in workers))


if __name__ == "__main__":
    uvloop.run(_work(sys.argv[1]))
