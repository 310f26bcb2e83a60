"""Each handler that a worker may run at once gets a thread of `asyncio.to_thread`."""

import asyncio
from threading import Barrier

import pytest

from cluster.testing import ClockedNode
from flo import App
from tests.integration.functions.kit import PATIENCE_S
from tests.support.waiting import until

COUNT = 33
"""More than the event loop's own pool has on any machine."""


async def of_functions(client, handle):
    app = App(edition=2)

    @app.function
    async def job() -> None:
        await handle(None)

    await asyncio.gather(*[client.start(job) for _ in range(COUNT)])
    return client.new_worker(app, concurrency=COUNT)


async def of_queue(client, handle):
    await asyncio.gather(*[client.queue.enqueue("q", b"x") for _ in range(COUNT)])
    return client.new_queue_worker(queue="q", handler=handle, concurrency=COUNT)


async def of_actions(client, handle):
    await client.action.register("a")
    await asyncio.gather(*[client.action.invoke("a", b"x") for _ in range(COUNT)])
    worker = client.new_action_worker(concurrency=COUNT)
    worker.register_action("a", handle)
    return worker


@pytest.mark.parametrize("new_worker", [of_functions, of_queue, of_actions])
async def test_all_handlers_block_in_threads_at_once(new_worker):
    everyone, passed = Barrier(COUNT, timeout=PATIENCE_S), []

    async def handle(_ctx):
        passed.append(await asyncio.to_thread(everyone.wait))

    async with ClockedNode() as node, await new_worker(node.client(), handle) as worker:
        working = asyncio.create_task(worker.start())
        try:
            await until(lambda: len(passed) == COUNT)
        finally:
            everyone.abort()
    await working
