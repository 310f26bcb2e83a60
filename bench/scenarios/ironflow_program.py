"""A worker and a caller with Ironflow's official SDK, both at the first node."""

import asyncio
import signal
from functools import partial

import uvloop
from ironflow import AsyncIronflowRPC
from ironflow.rpc import v1
from ironflow.worker import Context, Worker, function
from protobuf.wkt import Struct

from bench.runs import program
from bench.runs.flo_program import echo, tickets_of
from cluster.config.http import IRONFLOW_PORT_DISTANCE

_EVENT = "ticket.made"
_LOOK_S = 0.01


async def _work(url: str, given: program.ProgramArguments) -> None:
    notify = program.notifier(given.port)

    async def tell(ticket: str) -> str:
        notify(ticket)
        return ticket

    @function(id=given.workload, triggers=[{"event": _EVENT}])
    async def serve(ctx: Context) -> dict[str, str]:
        ticket = ctx.event.data["ticket"]
        for step in {"first": [tell], "sync": [], "five": [echo] * program.STEPS}[given.workload]:
            ticket = await ctx.step.run("echo", partial(step, ticket))
        return {"ticket": ticket}

    slots = int(given.tuning["concurrency"])
    worker = Worker(functions=[serve], server_url=url, max_concurrent_jobs=slots)
    serving = asyncio.create_task(worker.start())
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, serving.cancel)
    while worker.state != "connected" and not serving.done():
        await asyncio.sleep(_LOOK_S)
    program.say_ready()
    await serving


async def _call(url: str, given: program.ProgramArguments) -> None:
    tally = program.CompletionCounter(given)

    async def emit(ticket: str) -> bytes:
        data = Struct.from_python({"ticket": ticket})
        await rpc.events.emit(v1.TriggerRequest(event=_EVENT, data=data))
        return await tickets.get()

    async def emit_and_wait(ticket: str) -> str:
        data = Struct.from_python({"ticket": ticket})
        answer = await rpc.runs.trigger_sync(v1.TriggerSyncRequest(event=_EVENT, data=data))
        (result,) = answer.results
        if result.output is None:
            raise RuntimeError(f"a run has no output: {result.to_json()}")
        return str(result.output.to_python()["ticket"])

    async with (
        AsyncIronflowRPC(url, timeout=program.PATIENCE_S) as rpc,
        tickets_of(tally) as tickets,
    ):
        await tally.drive_async(emit if given.workload == "first" else emit_and_wait)
        tally.save((await rpc.runs.list(v1.ListRunsRequest(limit=1))).total_count)


if __name__ == "__main__":
    _given = program.assignment()
    _host, _port = _given.address.split(",")[0].split(":")
    _url = f"http://{_host}:{int(_port) + IRONFLOW_PORT_DISTANCE}"
    uvloop.run((_work if _given.role == "worker" else _call)(_url, _given))
