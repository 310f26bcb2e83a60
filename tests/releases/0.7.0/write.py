"""What 0.6.0 stored, and what level 9 added: workflows with a schedule and a trigger, named runs,
events with their waits and cursors, and lanes."""

import asyncio
import runpy
from pathlib import Path

from flo import App, Context, FloClient, WorkflowStartOptions
from flo.functions._store.followers import end_of
from flo.wire.messages.engine_terms import EVENTS

SPACE = "engine"
_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.6.0" / "write.py"))
_ORDER = """
kind: Workflow
name: order
version: "%d"
schedule: {cron: "0 0 29 2 *", timezone: Europe/Berlin}
trigger: {stream: orders}
start:
  run: "@actions/double"
  for_each: $.input.items
  transitions: {success: approve}
steps:
  approve:
    wait_for_signal: {type: approval}
    transitions: {success: flo.Completed}
output: {doubled: $.steps.start.output, by: $.steps.approve.output}
"""

end = _BEFORE["end"]
app = App()


@app.function(keep="36500d")
async def double(number: int) -> int:
    return 2 * number


@app.function(on="placed", cancel_on={"withdrawn": "id"}, key="shop", concurrency=1, keep="36500d")
async def collect(ctx: Context, order: dict) -> dict:
    return await ctx.wait_for("paid", dict, match={"id": order["id"]})


@app.function(debounce="36500d")
async def debounced() -> None: ...


@app.function(throttle=(1, "3650d"))
async def throttled() -> None: ...


async def write(client: FloClient) -> dict[str, object]:
    """Writes everything but what `end` does; returns what a reader has to know."""
    told = await _BEFORE["write"](client)
    own = client.with_namespace(SPACE)
    worker = own.new_worker(app)
    await worker.announce()
    working = asyncio.create_task(worker.start())
    await _write_workflows(own)
    collecting = await _write_events(own)
    worker.stop()
    await working
    for function in (debounced, debounced, throttled, throttled):
        await own.start(function)
    # Followers store their cursors some seconds after the last event.
    last = await end_of(own.runs._gateway, SPACE.encode(), EVENTS)
    await _until_exported(own, value=f"{last.decode()}:done")
    return {**told, "namespaces": [*told["namespaces"], SPACE], "collecting": collecting}


async def _write_workflows(client: FloClient) -> None:
    await client.workflow.create("order", _ORDER % 1)
    for name in ("done", "cancelled", "waiting"):
        await client.workflow.start("order", {"items": [1, 2]}, WorkflowStartOptions(run_id=name))
        while (await client.workflow.status(name))["status"] != "waiting":  # noqa: ASYNC110
            await asyncio.sleep(0.02)
    await client.workflow.signal("done", "approval", b'"yes"')
    await client.workflow.wait("done")
    await client.workflow.cancel("cancelled", "too late")
    await client.workflow.create("order", _ORDER % 2)
    await client.stream.append("orders", b'{"items": []}')


async def _write_events(client: FloClient) -> str:
    """Of four runs one is completed, one waits, one is cancelled, and one is queued."""
    orders = [{"id": number, "shop": "a"} for number in range(4)]
    runs = [(await client.emit("placed", each, key=str(each))).runs["collect"] for each in orders]
    await _until_exported(client, run=runs[0], state="waiting")
    await client.emit("paid", {"id": 0})
    await client.emit("withdrawn", {"id": 2})
    await _until_exported(client, run=runs[1], state="waiting")
    return runs[1]


async def _until_exported(client: FloClient, **fields: str) -> None:
    while True:
        if [each async for each in client.export(SPACE) if fields.items() <= each.items()]:
            return
        await asyncio.sleep(0.1)
