"""The activities of a soak that use Flo's own client."""

import asyncio
import os
from contextlib import aclosing, suppress
from datetime import UTC, datetime, timedelta

import flo
from bench.soak import worker
from bench.soak.site import VALUE, Activity, Site, expect, worker_process
from bench.soak.worker import Order

_KEYS = 50
_RECORDS = 200
_LARGE_BYTES = 128 << 10
_WORKFLOW = """
kind: Workflow
name: soak
version: "1"
start:
  run: "@actions/job"
  transitions: {success: flo.Completed, failure: flo.Failed}
"""


async def prepare(site: Site) -> None:
    client = site.client
    await client.stream.create(worker.STREAM, flo.StreamCreateOptions(max_len=_RECORDS))
    await client.new_worker(worker.app).announce()
    await client.workflow.create("soak", _WORKFLOW)
    await client.emit("soak.begun")
    await client.stream.alter("@events", flo.StreamAlterOptions(max_len=5 * _RECORDS))
    await client.stream.create("@topics", flo.StreamCreateOptions(max_len=_RECORDS))


async def overwrite(site: Site, number: int) -> None:
    key = f"key:{number % _KEYS}"
    await site.client.kv.put(key, VALUE * 16)  # Large, so that its history is soon full.
    expect(await site.client.kv.get(key) is not None, True)


async def large_value(site: Site, number: int) -> None:
    """These fill a log of the default size in half an hour."""
    await site.client.kv.put(f"large:{number % 8}", os.urandom(_LARGE_BYTES))


async def brief_keys(site: Site, number: int) -> None:
    kv = site.client.kv
    await kv.put(f"expiring:{number}", VALUE, flo.PutOptions(ttl_ms=30_000))
    await kv.put(f"deleted:{number}", VALUE)
    expect(await kv.delete(f"deleted:{number}"), True)


async def many_keys(site: Site, number: int) -> None:
    """These fill the partitions' buffers of the latest writes and deletions in half an hour."""
    kv, tag = site.client.kv, f"{{many:{number}}}"
    keys = [f"{tag}{each}" for each in range(50)]

    async def put_all(changes: flo.SerializableTransaction) -> None:
        for key in keys:
            await changes.put(key, b"")

    async def delete_all(changes: flo.SerializableTransaction) -> None:
        for key in keys:
            await changes.delete(key)

    await kv.transact(tag, put_all)
    await kv.transact(tag, delete_all)


async def absent_keys(site: Site, number: int) -> None:
    """These fill each node's cache of names in half an hour."""
    gets = [site.client.kv.get(f"absent:{number}:{each}") for each in range(100)]
    expect(await asyncio.gather(*gets), [None] * len(gets))


async def transaction(site: Site, number: int) -> None:
    name = f"{{account:{number}}}"
    async with site.client.kv.transaction(name) as changes:
        await changes.get(name)
        await changes.put(name, VALUE, flo.PutOptions(ttl_ms=30_000))


async def watch(site: Site, number: int) -> None:
    kv, prefix = site.client.kv, f"watched:{number}:"
    await kv.put(prefix + "key", VALUE, flo.PutOptions(ttl_ms=30_000))
    watching = kv.watch(prefix=prefix) if number % 2 else kv.watch(prefix + "key")
    async with aclosing(watching) as changes:
        expect((await anext(changes)).value, VALUE)
        await kv.delete(prefix + "key")
        expect((await anext(changes)).value, None)


async def lock(site: Site, number: int) -> None:
    async with site.client.lock(f"resource-{number}"):
        pass


async def deliveries(site: Site, number: int) -> None:
    """For the workers."""
    client, key = site.client, f"once:{number}"
    await client.queue.enqueue(worker.QUEUE, VALUE, flo.EnqueueOptions(dedup_key=key))
    await client.stream.append(worker.STREAM, VALUE, flo.StreamAppendOptions(dedup_key=key))


async def brief_queue(site: Site, number: int) -> None:
    queues, name = site.client.queue, f"queue:{number}"
    seq = await queues.enqueue(name, VALUE)
    expect(len((await queues.dequeue(name)).messages), 1)
    await queues.ack(name, [seq])
    await queues.delete(name)


async def brief_stream(site: Site, number: int) -> None:
    streams, name, group = site.client.stream, f"stream:{number}", f"group:{number}"
    await streams.append(name, VALUE)
    await streams.group_create(name, group)
    (record,) = (await streams.group_read(name, group, f"consumer:{number}")).records
    await streams.group_ack(name, group, [record.id])
    await streams.delete(name, force=True)
    await streams.group_read(worker.STREAM, group, "consumer")
    await streams.group_delete(worker.STREAM, group)


async def brief_client(site: Site, number: int) -> None:
    """In a namespace of its own. It leaves while a call is blocked."""
    endpoints, namespace = site.cluster.endpoints, f"tenant-{number}"
    async with flo.FloClient(endpoints, namespace=namespace, timeout_ms=30_000) as client:
        await client.kv.put("key", VALUE, flo.PutOptions(ttl_ms=30_000))
        with suppress(TimeoutError):
            async with asyncio.timeout(0.2):
                await client.kv.get("absent", flo.GetOptions(wait_ms=60_000))


async def job(site: Site, number: int) -> None:
    function = worker.throttled if number % 2 else worker.job
    found = await site.client.call(function, Order(number // 2), tags=[f"order={number}"])
    expect(found, number // 2)


async def durable(site: Site, number: int) -> None:
    run = await site.client.start(worker.durable, Order(number), key=f"order:{number}")
    await run.send("approval", number)
    expect(await run.result(), number)


async def event(site: Site, number: int) -> None:
    client = site.client
    emitted = await client.emit("order.placed", {"id": number})
    await asyncio.sleep(0.5)
    await client.emit("order.paid", {"id": number})
    expect(await client.runs.get(emitted.runs["collect"]).result(), number)


async def schedule(site: Site, number: int) -> None:
    schedules, name = site.client.schedules, f"customer:{number}"
    await schedules.set(worker.job, name, Order(number), every="1s")
    await asyncio.sleep(2)
    await schedules.delete(worker.job, name)


async def workflow(site: Site, number: int) -> None:
    run = await site.client.workflow.start("soak", {"id": number})
    expect((await site.client.workflow.wait(run))["status"], "completed")


async def clean_up(site: Site, _number: int) -> None:
    """Workflows and Ironflow's functions keep their runs for longer than a soak."""
    until = datetime.now(UTC) - timedelta(minutes=2)
    await site.client.runs.delete(states=["completed"], until=until)


async def brief_worker(site: Site, number: int) -> None:
    """Every second one is killed."""
    async with worker_process(site.cluster) as process:
        await asyncio.sleep(10)
        if number % 2:
            process.terminate()
            await process.wait()


RATES: dict[Activity, float] = {
    overwrite: 6,
    large_value: 1,
    brief_keys: 2,
    many_keys: 1,
    absent_keys: 0.5,
    transaction: 1,
    watch: 0.5,
    lock: 0.5,
    deliveries: 1,
    brief_queue: 0.5,
    brief_stream: 0.3,
    brief_client: 0.5,
    job: 1,
    durable: 0.3,
    event: 0.2,
    schedule: 0.1,
    workflow: 0.1,
    clean_up: 1 / 30,
    brief_worker: 1 / 45,
}
"""Operations per second."""
