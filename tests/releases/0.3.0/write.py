"""What 0.1.0 stored, and in a namespace of its own what level 5 added: failures and their pauses,
deliveries that do not count, dead letters of groups, kept settings, and an import of all that."""

import asyncio
import runpy
from contextlib import aclosing
from pathlib import Path

from flo import (
    DequeueOptions,
    DlqRequeueOptions,
    EnqueueOptions,
    FloClient,
    GroupMode,
    NackOptions,
    NonRetryableError,
    QueueConfigureOptions,
    QueueItem,
    StreamAppendOptions,
    StreamGroupConfigureOptions,
    StreamGroupCreateOptions,
    StreamGroupReadOptions,
)

_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.1.0" / "write.py"))
_TRIES = 1000
LEVEL = 5
HOUR_MS = 3_600_000
SPACE = "failures"
GROUPS = (
    *((SPACE, "tasks", group) for group in ("shared", "ledger", "by-key", "letters")),
    *(("imported", "tasks", group) for group in ("shared", "ledger", "by-key", "letters")),
    (SPACE, "again", "tuned"),
)
PAUSES = {"retry_ms": HOUR_MS, "retry_max_ms": 3 * HOUR_MS}

end = _BEFORE["end"]


async def write(client: FloClient) -> dict[str, object]:
    """Writes everything but what `end` does; returns what a reader has to know."""
    await _until_raised(client)
    told: dict[str, object] = await _BEFORE["write"](client)
    there = client.with_namespace(SPACE)
    await _queues(there)
    await _streams(there)
    exported = [each async for each in client.export(SPACE)]
    moved = [{**each, "namespace": "imported"} for each in exported]
    result = await client.import_objects(moved, source=SPACE)
    assert not result.problems
    return {
        **told,
        "namespaces": [*_BEFORE["NAMESPACES"], SPACE, "imported"],
        "groups": [*_BEFORE["GROUPS"], *GROUPS],
    }


async def _queues(client: FloClient) -> None:
    queue = client.queue
    await queue.configure("tasks", QueueConfigureOptions(max_attempts=3, **PAUSES))
    await queue.enqueue("tasks", b"fails", EnqueueOptions(dedup_key="fails"))
    await queue.enqueue("tasks", b"hopeless", EnqueueOptions(dedup_key="hopeless"))
    await queue.enqueue("tasks", b"done", EnqueueOptions(dedup_key="done"))
    await _work(client.new_queue_worker(queue="tasks", handler=_handle, concurrency=1), 3)

    # What a loop has taken and not begun goes back without counting as delivered.
    keys = ("first", "second", "ready", "leased", "dead", "requeued", "later")
    await queue.enqueue_batch("tasks", [QueueItem(key.encode(), dedup_key=key) for key in keys])
    async with aclosing(queue.consume("tasks")) as messages:
        async for message in messages:
            await queue.ack("tasks", [message.seq])
            if message.payload == b"second":
                break
    unseen = {each.payload: each.seq for each in (await queue.peek("tasks", 10)).messages}
    assert list(unseen) == [b"ready", b"leased", b"dead", b"requeued", b"later"]
    hour = DequeueOptions(visibility_ms=HOUR_MS)
    taken = (await queue.dequeue("tasks", 5, hour)).messages
    ready, _, *dead, later = (message.seq for message in taken)
    await queue.nack("tasks", [ready])
    await queue.nack("tasks", [later], delay_ms=HOUR_MS)
    await queue.nack("tasks", dead, NackOptions(to_dlq=True))
    await queue.dlq_requeue("tasks", dead[1:], DlqRequeueOptions(delay_ms=HOUR_MS))
    waits = EnqueueOptions(dedup_key="waits", delay_ms=HOUR_MS)
    assert not (await queue.enqueue("tasks", b"waits", waits)).repeated
    assert (await queue.enqueue("tasks", b"waits", waits)).repeated

    await queue.enqueue("cleared", b"thrown away", EnqueueOptions(dedup_key="free"))
    await queue.purge("cleared")
    assert not (await queue.enqueue("cleared", b"new", EnqueueOptions(dedup_key="free"))).repeated


async def _streams(client: FloClient) -> None:
    stream = client.stream
    for payload in (b"fails", b"done", b"hopeless", b"hopeless", b"hopeless", b"new", b"newer"):
        key = StreamAppendOptions(partition_key=payload.decode())
        await stream.append("tasks", payload, key)
    for group, mode, handled in (
        ("shared", GroupMode.SHARED, 5),
        ("ledger", GroupMode.EXCLUSIVE, 1),
        ("by-key", GroupMode.KEY_SHARED, 5),
    ):
        options = StreamGroupCreateOptions(mode=mode, ack_timeout_ms=HOUR_MS, **PAUSES)
        await stream.group_create("tasks", group, options)
        worker = client.new_stream_worker(
            stream="tasks", group=group, consumer="worker", handler=_handle, concurrency=1
        )
        await _work(worker, handled)

    once = StreamGroupCreateOptions(max_deliver=1, ack_timeout_ms=HOUR_MS)
    await stream.group_create("tasks", "letters", once)
    six = StreamGroupReadOptions(count=6)
    records = (await stream.group_read("tasks", "letters", "reader", six)).records
    ids = [record.id for record in records]
    await stream.group_nack("tasks", "letters", ids)
    await stream.group_configure("tasks", "letters", StreamGroupConfigureOptions(max_deliver=9))
    await stream.group_dlq_requeue("tasks", "letters", ids[:1])
    await stream.group_dlq_requeue("tasks", "letters", ids[1:2], delay_ms=HOUR_MS)
    await stream.group_dlq_requeue("tasks", "letters", ids[2:3])
    await stream.group_read("tasks", "letters", "reader", StreamGroupReadOptions(count=1))

    # Settings outlive their stream: those of one wait for it, those of the other are used again.
    for name in ("deleted", "again"):
        await stream.append(name, b"of the first")
        await stream.group_create(name, "tuned", StreamGroupCreateOptions(max_deliver=7, **PAUSES))
        await stream.delete(name, force=True)
    await stream.append("again", b"of the second")
    await stream.group_join("again", "tuned", "worker")


async def _handle(ctx) -> None:
    if ctx.payload == b"fails":
        raise ValueError("it fails")
    if ctx.payload == b"hopeless":
        raise NonRetryableError("it is hopeless")


async def _work(worker, count: int) -> None:
    """Stops a worker that has handled so many."""
    handle, left = worker._handler, count

    async def counted(ctx) -> None:
        nonlocal left
        left -= 1
        if not left:
            worker.stop()
        await handle(ctx)

    worker._handler = counted
    await worker.start()


async def _until_raised(client: FloClient) -> None:
    """A new cluster raises its level a moment after its start."""
    for _ in range(_TRIES):
        partitions = (await client.cluster_status())["partitions"]
        if all(row["level"] >= LEVEL for row in partitions):
            return
        await asyncio.sleep(0.01)
    raise TimeoutError
