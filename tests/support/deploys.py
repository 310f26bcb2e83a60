"""Serves runs one task at a time, so that a test chooses the code for each."""

import asyncio

from flo.functions._runtime.task.attempt import FunctionRunAttempt
from flo.functions._runtime.worker.host import WorkerRuntime
from flo.wire.messages.run import RunTaskPoll, ServedFunction
from flo.wire.run_terms import TAKE_MAX


async def take(client, name, labels=()):
    """The tasks of all ready runs of a function."""
    gateway, encoded = client.runs._gateway, name.encode()
    slot = gateway.home(encoded)
    served = (ServedFunction(encoded),)
    body = RunTaskPoll(gateway.namespace, slot, served, b"test", TAKE_MAX, labels)
    return (await gateway.write(body, slot)).tasks


async def serve(client, function, task):
    host = WorkerRuntime(client.runs._gateway, b"test", 1)
    try:
        await FunctionRunAttempt(host, function, task).run()
    finally:
        host.close()


async def serve_ready(client, function):
    """Gives each ready run one task."""
    tasks = await take(client, function.name)
    await asyncio.gather(*(serve(client, function, task) for task in tasks))
    return len(tasks)
