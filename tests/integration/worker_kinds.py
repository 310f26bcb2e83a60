"""Each kind of consumer around one handler, with a single attempt for each item."""

import asyncio
from collections.abc import Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import NamedTuple

from flo import (
    ActionRegisterOptions,
    App,
    Context,
    QueueConfigureOptions,
    ServerError,
    StreamGroupCreateOptions,
    jobs,
)


class Work(NamedTuple):
    add: Callable
    serve: Callable
    dead: Callable | None = None


@asynccontextmanager
async def in_background(work):
    task = asyncio.create_task(work)
    try:
        yield
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task


async def queue(client, handle):
    async def dead():
        return (await client.queue.info("work")).dead

    await client.queue.configure("work", QueueConfigureOptions(max_attempts=1))
    worker = client.new_queue_worker(queue="work", handler=lambda ctx: handle(ctx.text()))
    return Work(partial(client.queue.enqueue, "work"), worker.start, dead)


async def stream(client, handle, **options):
    async def dead():
        return (await client.stream.group_info("work", "g")).dead

    await client.stream.create("work")
    await client.stream.group_create(
        "work", "g", StreamGroupCreateOptions(max_deliver=1, **options)
    )
    worker = client.new_stream_worker(
        stream="work", group="g", handler=lambda ctx: handle(ctx.text())
    )
    return Work(partial(client.stream.append, "work"), worker.start, dead)


async def function(client, handle, *, kind):
    app, runs = App(edition=2), []

    async def job(item: str) -> None:
        await handle(item)

    async def step(ctx: Context, item: str) -> None:
        await ctx.step(job, item)

    async def undo(ctx: Context, item: str) -> None:
        ctx.compensate(job, item)
        raise ValueError("roll back")

    target = app.function(attempts=1)({"job": job, "step": step, "undo": undo}[kind])

    async def add(item):
        runs.append(await client.start(target, item))

    async def dead():
        return sum([(await run.status()).state in ("failed", "timed_out") for run in runs])

    return Work(add, client.new_worker(app).start, dead)


async def action(client, handle):
    options, worker = ActionRegisterOptions(max_retries=0), client.new_action_worker()
    await client.action.register("work", options=options)

    async def act(ctx):
        await handle(ctx.payload.decode())

    worker.register_action("work", act, options)
    return Work(partial(client.action.invoke, "work"), worker.start)


async def subscription(client, handle):
    async def serve():
        while True:
            with suppress(ServerError):
                async with client.subscribe("topic:work", group="g") as events:
                    async for event in events:
                        await handle(event.data["item"])
                        await events.ack(event)

    await client.subscription_groups.create("g", "topic:work", attempts=1)
    return Work(lambda item: client.publish("work", {"item": item}), serve)


async def flowli(client, handle):
    @jobs.job("work")
    async def work(item: str) -> None:
        await handle(item)

    runtime = jobs.define_jobs([work], driver=jobs.flo_driver(client))
    return Work(runtime.work.enqueue, jobs.create_runner(runtime, poll_interval_ms=10).run)


KINDS = {
    "queue": queue,
    **{kind: partial(function, kind=kind) for kind in ("step", "job", "undo")},
    "stream": stream,
    "action": action,
    "flowli": flowli,
    "subscription": subscription,
}
