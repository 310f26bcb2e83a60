"""Actions and their workers."""

import asyncio
import inspect
import json
from enum import IntEnum

import flo
from flo import (
    ActionContext,
    ActionInvokeOptions,
    ActionRegisterOptions,
    ActionResult,
    ActionType,
    NonRetryableError,
    RunStatus,
    WorkerAwaitOptions,
    WorkerRegisterOptions,
)

from .common import Cluster, Seen, eventually, failure


async def a_task_is_taken_and_reported(cluster: Cluster) -> Seen:
    now = WorkerAwaitOptions(block_ms=0)
    async with cluster.client() as client, cluster.client(1) as other:
        action, worker = client.action, other.worker
        await action.register("a", ActionType.USER, ActionRegisterOptions(timeout_ms=0, owner="me"))
        run = (await action.invoke("a", b"in", ActionInvokeOptions(labels={"gb": 24}))).run_id
        await action.list()
        await action.delete("a")
        unlabelled = (await worker.await_task("x", ["a"], now)).task
        await worker.register("w", ["a"], WorkerRegisterOptions(None, 4, "box", '{"gb": 24}'))
        task = (await worker.await_task("w", ["b", "a", "c"])).task
        assert task is not None
        await worker.heartbeat("w", 1)
        await worker.touch("w", "a", run)
        stale = await failure(worker.fail("x", "a", run, "boom"))
        await worker.complete("w", "a", run, b"out")
        ended = await action.status(run)
        (listed,) = (await worker.list()).workers
        unknown = (action.invoke("a", b""), action.status("run"), worker.heartbeat("x"))
        return {
            "unlabelled": unlabelled,
            "task": [task.task_id == run, task.task_type, task.payload.decode(), task.attempt],
            "stale": stale,
            "ended": [ended.status.name, ended.output == b"out", ended.worker_id],
            "listed": [listed.status.name, listed.max_concurrency, listed.machine_id],
            "unknown": [await failure(call) for call in unknown],
        }


async def handlers_end_their_runs(cluster: Cluster) -> Seen:
    async def handle(ctx: ActionContext) -> dict[str, object] | ActionResult:
        await ctx.touch()
        if ctx.json() == "fatal":
            raise NonRetryableError("never")
        if ctx.json() == "always" or (ctx.json() == "once" and ctx.attempt == 1):
            raise KeyError
        return ctx.result("rejected", [1]) if ctx.json() == "named" else {"n": ctx.attempt}

    async def have_ended() -> bool:
        return all([(await client.action.status(run)).status > RunStatus.RUNNING for run in runs])

    async with cluster.client() as client, client.new_action_worker() as worker:
        await client.action.register("a")
        inputs = (b'"named"', b'"once"', b'"always"', b'"fatal"')
        runs = [(await client.action.invoke("a", each)).run_id for each in inputs]
        worker.action("a", ActionRegisterOptions(max_retries=2))(handle)
        working = asyncio.create_task(worker.start())
        await eventually(have_ended)
        worker.stop()
        await working
        ends = [await client.action.status(run) for run in runs]
    return [
        [end.status.name, end.attempt, json.loads(end.output or b"null"), end.error_message]
        for end in ends
    ]


async def names_of_actions(_: Cluster) -> Seen:
    """Members, fields and parameters in their order, with their defaults."""
    client = flo.FloClient("localhost:1")
    starts = ("Action", "Worker", "TaskAssignment", "RunStatus")
    kinds = [getattr(flo, name) for name in flo.__all__ if name.startswith(starts)]
    found = {"new_action_worker": _parameters(client.new_action_worker)}
    for kind in filter(inspect.isclass, (*kinds, type(client.action), type(client.worker))):
        if issubclass(kind, IntEnum):
            found[kind.__name__] = [repr(member) for member in kind]
            continue
        if not kind.__name__.endswith("Operations"):
            found[kind.__name__] = _parameters(kind)
        for name, method in inspect.getmembers(kind, inspect.isfunction):
            if not name.startswith("_"):
                found[f"{kind.__name__}.{name}"] = _parameters(method)
    return found


def _parameters(function: object) -> list[str]:
    assert callable(function)
    parameters = inspect.signature(function).parameters.values()
    return [f"{each.name}={each.default!r}" for each in parameters if each.name[0] != "_"]
