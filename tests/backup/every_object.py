"""A cluster with all kinds of objects and runs, backed up while orders go through it."""

import asyncio
import json
import runpy
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path

from click.testing import CliRunner

from cluster.primitives.runs.layouts import DELIVER, DELIVERED
from flo import App, Context, FloClient, StreamGroupCreateOptions, WorkflowStartOptions
from flo.cli import main
from flo.wire.status import Ran, Reason, Refusal
from tests.access.kit import running
from tests.integration.kit import eventually
from tests.releases.kept import HERE
from tests.support.waiting import until

RELEASE = runpy.run_path(str(HERE / "0.8.0" / "write.py"))
SHOP, TICKING, SPARE = "shop", "ticking", "spare"
PARTITIONS = 8
LATE = range(-8, 0)
"""Orders of which there is only an event, which is still a post at the restore point."""
APPROVAL = """
kind: Workflow
name: approval
version: "1"
trigger: {stream: requests}
start:
  wait_for_signal: {type: approval}
  transitions: {success: flo.Completed}
"""

shop, clock = App(edition=2), App(edition=2)
_PATIENT = {"attempts": 100, "backoff": 0.01, "lease": 5}


@shop.function(**_PATIENT)
async def pack(ctx: Context, order: int) -> int:
    if order % 5 == 0:
        await ctx.wait_for("open", dict)
    ctx.outbox.kv.incr(f"packed:{order}")
    return order


@shop.function(spread=True, **_PATIENT)
async def announce(ctx: Context, order: int) -> None:
    await ctx.emit("shipped", order)


@shop.function(spread=True, **_PATIENT)
async def ship(ctx: Context, order: int) -> None:
    ctx.outbox.kv.incr("begun")
    ctx.outbox.queue.enqueue("parcels", str(await ctx.call(pack, order)))
    await ctx.emit("shipped", order)


@shop.function(on="shipped", keep=1, **_PATIENT)
async def tell(ctx: Context, order: int) -> None:
    """Its runs are soon gone, so only the cursor keeps an event from starting another."""
    ctx.outbox.kv.incr(f"told:{order}")


@clock.function(every=1, **_PATIENT)
async def tick(ctx: Context) -> None:
    ctx.outbox.kv.incr("ticks")


@dataclass
class Source:
    backup: Path
    endpoints: str = ""
    acknowledged: set[int] = field(default_factory=set)
    """The orders that were committed before the backup began."""
    versions: dict[str, int] = field(default_factory=dict)
    last_deleted: int = 0


def flo(*arguments):
    return CliRunner().invoke(main, [*map(str, arguments)], prog_name="flo")


def objects_in(text):
    return [json.loads(line) for line in text.splitlines()[1:-1]]


@asynccontextmanager
async def working(client, app):
    worker = client.new_worker(app)
    await worker.announce()
    task = asyncio.create_task(worker.start())
    try:
        yield
    finally:
        worker.stop()
        await task


class _Strike:
    """Refuses the outbox relay's commands with certain codes."""

    def __init__(self, outbox_relay, codes):
        self._writer, self._codes = outbox_relay._writer, codes
        outbox_relay._writer = self

    def write(self, partition, code, args, context, done):
        if code in self._codes:
            return done(Refusal(Reason.UNCLASSIFIED, Ran.NO, "on strike"))
        return self._writer.write(partition, code, args, context, done)


async def back_up_under_load(folder):
    source, refused = Source(folder / "backup"), set()
    async with running(folder, 3, partition_count=PARTITIONS) as nodes:
        for node in nodes.nodes.values():
            _Strike(node._core._parts.outbox_relay, refused)
        source.endpoints = ",".join(nodes.endpoint(node) for node in nodes.nodes)
        async with FloClient(source.endpoints) as client:
            await RELEASE["write"](client)
            await RELEASE["end"](client)
            await _write_spare(client.with_namespace(SPARE), source)
            store = client.with_namespace(SHOP)
            async with working(store, shop), working(client.with_namespace(TICKING), clock):
                await _back_up(store, source, refused)
                refused.clear()
    return source


async def _write_spare(client, source):
    """What an export lacks."""
    for _ in range(3):
        source.last_deleted = (await client.kv.put("deleted", b"gone")).version
    await client.kv.delete("deleted")
    await client.queue.enqueue_batch("deleted", [b"gone"] * 7)
    await client.queue.delete("deleted", force=True)
    await client.stream.group_create("deleted", "group", StreamGroupCreateOptions(max_deliver=77))
    await client.stream.delete("deleted", force=True)
    await client.secrets.set("token", "hush")
    await client.workflow.create("approval", APPROVAL)
    await client.workflow.start("approval", {}, WorkflowStartOptions(run_id="named"))

    async def waits():
        return (await client.workflow.status("named"))["status"] == "waiting"

    await eventually("the workflow waits", waits)


async def _back_up(client, source, refused):
    orders, done = count(1), set()

    async def order():
        number = next(orders)
        async with client.kv.transaction(f"order:{number}") as txn:
            await txn.put(f"order:{number}", b"placed")
            txn.outbox.kv.incr("orders")
            txn.outbox.queue.enqueue("invoices", str(number))
            txn.outbox.start(ship, number)
        done.add(number)

    async def go_on_ordering():
        while True:
            await order()
            await asyncio.sleep(0.1)

    async def more(orders):
        wanted = len(done) + orders
        await until(lambda: len(done) >= wanted)

    async def is_through():
        told = await client.kv.exists("told:1")
        runs = [each async for each in client.export(SHOP, prefix="tell")]
        return told and all(each.get("input") != "1" for each in runs)

    await order()
    await eventually("the first order is through, and its last run gone", is_through)
    async with asyncio.TaskGroup() as group:
        load = [group.create_task(go_on_ordering()) for _ in range(2)]
        refused.add(DELIVERED)
        await more(12)
        refused.add(DELIVER)
        for run in [await client.start(announce, number) for number in LATE]:
            await run.result()
        await more(6)
        source.acknowledged = set(done)
        keys = [f"order:{number}" for number in done]
        found = await asyncio.gather(*map(client.kv.get, keys))
        source.versions = {key: each.version for key, each in zip(keys, found, strict=True)}
        made = await asyncio.to_thread(
            flo,
            "--host",
            source.endpoints,
            "backup",
            "create",
            source.backup,
        )
        assert made.exit_code == 0, made.output
        for task in load:
            task.cancel()
