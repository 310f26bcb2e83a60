"""`python functions.py ENDPOINTS`: what the client of 0.12.0 has beyond `primitives.py`.

While a run waits, it asks for the death of a node as that program does.
"""

import asyncio
import sys

from flo import ActionContext, App, Context, Event, FloClient
from flo.jobs import create_runner, define_jobs, flo_driver, job

REVIEW = """
kind: Workflow
name: review
version: "1"
start: {wait_for_signal: {type: verdict}, transitions: {success: flo.Completed}}
output: $.steps.start.output
"""
app = App()
charged = []
has_slept = asyncio.Event()


async def charge(amount: int) -> int:
    charged.append(amount)
    return amount


@app.function(on="placed", secrets=["TOKEN"])
async def order(ctx: Context, amount: int) -> str:
    paid = await ctx.step(charge, amount)
    await ctx.sleep("10ms")
    has_slept.set()
    return f"{paid} {await ctx.receive('approval', str)} {ctx.secrets['TOKEN']}"


@app.function(every="0 0 29 2 *")
async def report() -> str:
    return "reported"


@app.projection(on="deposited", initial=int)
def balance(total: int, event: Event) -> int:
    return total + event.data


async def entities(client):
    for version in range(2):
        await client.entities.append("a", "deposited", 5, type="account", expected_version=version)
    await client.entities.save_snapshot("a", 2, 10)
    assert (await client.entities.snapshot("a")).state == 10
    assert [event.data async for event in client.entities.read("a")] == [5, 5]
    assert await client.projections.get(balance, wait="30s") == 10


async def schedules(client):
    assert [each.function for each in await client.schedules.list()] == ["report"]
    assert await client.call(report) == "reported"


async def actions(client):
    worker = client.new_action_worker()

    @worker.action("area")
    async def area(ctx: ActionContext) -> dict[str, int]:
        worker.stop()
        return {"area": ctx.json()["side"] ** 2}

    await client.action.register("area")
    started = await client.action.invoke("area", {"side": 3})
    await worker.run()
    assert (await client.action.status(started.run_id)).output == b'{"area":9}'


async def workflows(client):
    await client.workflow.sync(REVIEW)
    started = await client.workflow.start("review", {})
    await client.workflow.signal(started, "verdict", '"accept"')
    assert (await client.workflow.wait(started, timeout_ms="1m"))["output"] == b'"accept"'


async def locks(client):
    tokens = []
    for _ in range(2):
        async with client.lock("report", ttl="30s") as lock:
            tokens.append(lock.token)
    assert tokens[0] < tokens[1]


async def jobs(client):
    sent = []

    @job("mail")
    async def mail(to: str) -> None:
        sent.append(to)

    defined = define_jobs([mail], context={}, driver=flo_driver(client, prefix="shop"))
    await defined.mail.enqueue("Ada")
    assert (await create_runner(defined).run_once(), sent) == (1, ["Ada"])


async def while_a_node_dies(client):
    await client.secrets.set("TOKEN", "secret")
    emitted = await client.emit("placed", 40, key="order-7")
    run = client.runs.get(emitted.runs["order"])
    await has_slept.wait()
    await asyncio.to_thread(input, "kill a node\n")
    assert (await client.emit("placed", 40, key="order-7")).runs == emitted.runs
    await run.send("approval", "Ada")
    assert (await run.result(), charged) == ("40 Ada secret", [40])


async def main():
    async with FloClient(sys.argv[1], namespace="functions") as client:
        worker = client.new_worker(app)
        await worker.announce()
        working = asyncio.create_task(worker.start())
        for part in (entities, schedules, actions, workflows, locks, jobs, while_a_node_dies):
            await part(client)
        worker.stop()
        await working


asyncio.run(main())
