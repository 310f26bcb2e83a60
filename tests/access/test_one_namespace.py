"""A program that stays in one namespace needs no more than a write key of it."""

import asyncio

import pytest
import pytest_asyncio

from flo import App, Context, FloClient, StreamGroupReadOptions
from flo.jobs import create_runner, define_jobs, flo_driver, job
from tests.access.kit import PATIENCE_S, running

pytestmark = pytest.mark.asyncio(loop_scope="module")

WORKFLOW = """
kind: Workflow
name: review
version: "1"
trigger: {stream: papers}
start:
  wait_for_signal: {type: verdict}
  transitions: {success: flo.Completed}
output: $.steps.start.output
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    async with running(tmp_path_factory.mktemp("one")) as nodes:
        nodes.key = await nodes.create_key("shop", "write", "shop")
        yield nodes


def client_of(nodes, key, namespace="shop"):
    return FloClient(nodes.endpoint(), key=key, namespace=namespace)


@pytest_asyncio.fixture(loop_scope="module")
async def client(nodes):
    async with client_of(nodes, nodes.key) as made:
        yield made


async def found(look):
    async with asyncio.timeout(PATIENCE_S):
        while not (result := await look()):  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    return result


async def test_keys_transactions_queues_streams_groups_and_locks(client):
    async with client.lock("report"), client.kv.transaction("{order}") as txn:
        await txn.put("{order}state", b"paid")
        txn.outbox.queue.enqueue("receipts", b"7")
    assert (await client.kv.get("{order}state")).value == b"paid"
    assert await client.kv.delete_prefix("{order}") == 1
    received = []

    async def handle(ctx):
        received.append(ctx.payload)
        worker.stop()

    async with client.new_queue_worker(queue="receipts", handler=handle) as worker:
        await worker.start()
    assert received == [b"7"]
    await client.stream.append("events", b"created")
    options = StreamGroupReadOptions(count=1)
    (record,) = (await client.stream.group_read("events", "billing", "w", options)).records
    await client.stream.group_ack("events", "billing", [record.id])
    assert [each.name for each in (await client.namespaces.list()).namespaces] == ["shop"]
    assert (await client.cluster_status())["partition_count"] == 2


async def test_actions_and_workers(client):
    worker = client.new_action_worker()

    @worker.action("area")
    async def area(ctx):
        worker.stop()
        return [ctx.json() ** 2]

    await client.action.register("area")
    started = await client.action.invoke("area", b"3")
    await worker.run()
    assert (await client.action.status(started.run_id)).output == b"[9]"


async def test_functions_with_events_schedules_and_secrets(client):
    app, ticked = App(edition=2), asyncio.Event()

    @app.function(secrets=["TOKEN"])
    async def token(ctx: Context) -> str:
        return ctx.secrets["TOKEN"]

    @app.function(on="order.placed")
    async def confirm(ctx: Context, order: int) -> str:
        return f"{order} {await ctx.call(token)}"

    @app.function(every="1s")
    async def tick() -> None:
        ticked.set()

    await client.secrets.set("TOKEN", "t")
    worker = client.new_worker(app)
    await worker.announce()
    working = asyncio.create_task(worker.start())
    try:
        emitted = await client.emit("order.placed", 7)
        assert await client.runs.get(emitted.runs["confirm"]).result() == "7 t"
        await asyncio.wait_for(ticked.wait(), PATIENCE_S)
        await client.schedules.pause("tick")
    finally:
        worker.stop()
        await working


async def test_workflows_with_a_stream_trigger(client):
    await client.workflow.sync(WORKFLOW)
    await client.stream.append("papers", b"{}")

    async def started():
        return (await client.workflow.runs()).runs

    (run,) = await found(started)
    await client.workflow.signal(run.run_id, "verdict", '"accept"')
    assert (await client.workflow.wait(run.run_id))["output"] == b'"accept"'


async def test_jobs_in_their_database(nodes):
    done = []
    mail = job("mail", input=str, handler=lambda name: done.append(name.upper()))
    async with client_of(nodes, await nodes.create_key("jobs", "write", "redis2")) as client:
        jobs = define_jobs([mail], driver=flo_driver(client, 2))
        await jobs.mail.enqueue("Ada")
        assert await create_runner(jobs).run_once() == 1
    assert done == ["ADA"]


async def test_a_read_key_exports_its_namespace(nodes, client):
    await client.kv.put("backup", b"me")
    await client.action.register("backup")
    async with client_of(nodes, await nodes.create_key("backup", "read", "shop")) as reader:
        documents = [each async for each in reader.export("shop", prefix="backup")]
    assert [each["type"] for each in documents] == ["key", "function"]
