"""Flows through Flo's workers of every kind; see `bench.chaos.loads.stranded`."""

import asyncio
from contextlib import asynccontextmanager
from functools import partial

from bench.chaos.loads.stranded import MessageFlow, through_group, through_queue
from flo import App, Context


async def beside(consuming, producing):
    async with asyncio.TaskGroup() as group:
        group.create_task(consuming)
        await producing


async def through_action(client, flow):
    async def handle(ctx):
        flow.note(ctx.payload)
        return b""

    worker = client.new_action_worker(worker_id=flow.name)
    worker.register_action(flow.name, handle)
    await client.action.register(flow.name)
    await beside(worker.start(), flow.produce(partial(client.action.invoke, flow.name)))


async def through_function(client, flow):
    app = App(edition=2)

    @app.function(name=flow.name)
    async def handle(ctx: Context, number: int) -> None:
        flow.note(number)

    worker = client.new_worker(app, worker_id=flow.name)
    await beside(worker.start(), flow.produce(lambda data: client.start(handle, int(data))))


WORKERS = {
    "queue": through_queue,
    "group": through_group,
    "action": through_action,
    "function": through_function,
}


@asynccontextmanager
async def flowing(kinds, pause_s):
    """Runs each function of `kinds` with a flow of its name, and yields the flows."""
    flows = [MessageFlow(name, pause_s) for name in kinds]
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(kinds[flow.name](flow)) for flow in flows]
        for flow in flows:
            flow.is_on.set()
        yield flows
        for task in tasks:
            task.cancel()


async def check_all(flows, *bound_s):
    async with asyncio.TaskGroup() as group:
        for flow in flows:
            group.create_task(flow.check(*bound_s))
