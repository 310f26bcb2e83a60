"""`python -m bench.chaos.loads.pipeline_app QUEUE STREAM`: a worker for each stage."""

import asyncio
import random
import sys

from bench.chaos.client_access import ClientConnectSettings
from bench.chaos.loads.pipeline_accounts import GROUP, Pipeline
from bench.chaos.loads.run_worker import attach, serve, tell_busy
from flo import QueueContext, StreamContext
from flo._worker import inflight, sources

LEASE_MS = 2000
"""Shorter than every pause of a worker."""
_FAILS, _ACKS = 0.03, 0.2


async def _finish(ctx: QueueContext | StreamContext) -> None:
    if ctx.delivery_count > 1:
        sys.stdout.write(f"{ctx.id}\n")
        sys.stdout.flush()
    tell_busy()
    await asyncio.sleep(random.uniform(0.02, 0.2))
    if random.random() < _FAILS:
        raise RuntimeError("an intended failure")
    if random.random() < _ACKS:
        await ctx.ack()


async def _work(pipeline: Pipeline) -> None:
    async def forward(ctx: QueueContext) -> None:
        ctx.outbox.stream.append(pipeline.stream, int(ctx.id))
        await _finish(ctx)

    async def add(ctx: StreamContext) -> None:
        ctx.outbox.kv.incr(pipeline.counter_of(ctx.into(int)), ctx.into(int))
        await _finish(ctx)

    client = ClientConnectSettings.inherited().client()
    await serve(client)
    await asyncio.gather(
        client.new_queue_worker(queue=pipeline.queue, handler=forward).start(),
        # Or a kill before the first renewal would hold records for 30 s.
        client.new_stream_worker(
            stream=pipeline.stream, group=GROUP, handler=add, return_on_disconnect=True
        ).start(),
    )


if __name__ == "__main__":
    attach()
    for module in (inflight, sources):  # Workers have no such setting.
        vars(module)["LEASE_MS"] = LEASE_MS
    asyncio.run(_work(Pipeline(sys.argv[1], sys.argv[2])))
