"""Each kind of consumer around one handler, by default with a single attempt for each item."""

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
    RunStatus,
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


async def queue(client, handle, attempts=1):
    async def dead():
        return (await client.queue.info("work")).dead

    await client.queue.configure("work", QueueConfigureOptions(max_attempts=attempts))
    worker = client.new_queue_worker(queue="work", handler=lambda ctx: handle(ctx.text()))
    return Work(partial(client.queue.enqueue, "work"), worker.start, dead)


async def stream(client, handle, attempts=1, **options):
    async def dead():
        return (await client.stream.group_info("work", "g")).dead

    await client.stream.create("work")
    await client.stream.group_create(
        "work", "g", StreamGroupCreateOptions(max_deliver=attempts, **options)
    )
    worker = client.new_stream_worker(
        stream="work", group="g", handler=lambda ctx: handle(ctx.text())
    )
    return Work(partial(client.stream.append, "work"), worker.start, dead)


async def function(client, handle, attempts=1, *, kind):
    app, runs = App(edition=2), []

    async def job(item: str) -> None:
        await handle(item)

    async def step(ctx: Context, item: str) -> None:
        await ctx.step(job, item)

    async def undo(ctx: Context, item: str) -> None:
        ctx.compensate(job, item)
        raise ValueError("roll back")

    async def body(ctx: Context, item: str) -> None:
        await handle(item)

    code = {"job": job, "step": step, "undo": undo, "body": body}[kind]
    target = app.function(attempts=attempts)(code)

    async def add(item):
        runs.append(await client.start(target, item))

    async def dead():
        return sum([(await run.status()).state in ("failed", "timed_out") for run in runs])

    return Work(add, client.new_worker(app).start, dead)


async def action(client, handle, attempts=1):
    options, worker = ActionRegisterOptions(max_retries=attempts), client.new_action_worker()
    runs = []
    await client.action.register("work", options=options)

    async def act(ctx):
        await handle(ctx.payload.decode())

    async def add(item):
        runs.append(await client.action.invoke("work", item))

    async def dead():
        found = [await client.action.status(run.run_id) for run in runs]
        return sum(each.status is RunStatus.FAILED for each in found)

    worker.register_action("work", act, options)
    return Work(add, worker.start, dead)


async def subscription(client, handle, attempts=1):
    async def serve():
        while True:
            with suppress(ServerError):
                async with client.subscribe("topic:work", group="g") as events:
                    async for event in events:
                        await handle(event.data["item"])
                        await events.ack(event)

    async def dead():
        return (await client.stream.group_info(group.stream, group.id)).dead

    group = await client.subscription_groups.create("g", "topic:work", attempts=attempts)
    return Work(lambda item: client.publish("work", {"item": item}), serve, dead)


async def flowli(client, handle, attempts=1):
    failed = []

    @jobs.job("work", defaults=jobs.Defaults(max_attempts=attempts))
    async def work(item: str) -> None:
        await handle(item)

    async def dead():
        return len(failed)

    runtime = jobs.define_jobs([work], driver=jobs.flo_driver(client))
    hooks = jobs.Hooks(on_job_failed=lambda *args: failed.append(args))
    runner = jobs.create_runner(runtime, poll_interval_ms=10, hooks=hooks)
    return Work(runtime.work.enqueue, runner.run, dead)


KINDS = {
    "queue": queue,
    **{kind: partial(function, kind=kind) for kind in ("step", "job", "undo", "body")},
    "stream": stream,
    "action": action,
    "flowli": flowli,
    "subscription": subscription,
}
