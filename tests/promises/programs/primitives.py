"""`python primitives.py ENDPOINTS`: all primitives, with calls that wait while a node dies.

It asks for that with a line on standard output, and goes on when it gets one.
"""

import asyncio
import sys

from flo import (
    Condition,
    ConflictError,
    CrossShardError,
    DequeueOptions,
    EnqueueOptions,
    FloClient,
    GetOptions,
    HistoryOptions,
    KVIncrOptions,
    NackOptions,
    PutOptions,
    ScanOptions,
    StreamAppendOptions,
    StreamCreateOptions,
    StreamGroupReadOptions,
    StreamReadOptions,
    StreamTrimOptions,
    WaitFor,
)

TASKS = 8
ROUNDS = 10


async def keys(client: FloClient) -> None:
    kv = client.kv
    first = await kv.put("a", b"1")
    second = await kv.put("a", b"2", PutOptions(cas_version=first.version, ttl_ms=600_000))
    for options in (
        PutOptions(cas_version=first.version),
        PutOptions(condition=Condition.IF_ABSENT),
    ):
        outcome = "applied"
        try:
            await kv.put("a", b"3", options)
        except ConflictError as error:
            outcome = error.outcome
        assert outcome == "not_applied"
    found = await kv.get("a")
    assert found is not None
    assert (found.value, found.version) == (b"2", second.version)
    history = await kv.history("a", HistoryOptions(limit=5))
    assert [entry.value for entry in history] == [b"2", b"1"]
    assert (await kv.incr("n", KVIncrOptions(delta=5))).value == 5
    await kv.touch("a", 600_000)
    await kv.persist("a")
    await kv.json_set("j", "$", '{"tags": ["x"]}')
    await kv.json_set("j", "$.tags[1]", '"y"')
    document = await kv.json_get("j", "$.tags")
    assert document is not None
    assert document.value == ["x", "y"]
    page = await kv.scan("", ScanOptions(limit=2))
    assert (page.names, page.has_more) == (["a", "j"], True)
    assert [entry.value for entry in await kv.mget(["a", "none"]) if entry.found] == [b"2"]
    await kv.delete("a")
    assert not await kv.exists("a")
    nothing = GetOptions(wait_ms=20, wait_for=WaitFor.CHANGE)
    assert await kv.get("j", nothing) is None


async def transactions(client: FloClient) -> None:
    async with client.kv.transaction("{t}") as txn:
        await txn.put("{t}a", b"1")
        await txn.incr("{t}n")
        found = await txn.get("{t}a")
        assert found is not None
        assert found.value == b"1"
        assert await client.kv.get("{t}a") is None
        strangers = 0
        for number in range(20):
            try:
                await txn.put(f"elsewhere-{number}", b"")
            except CrossShardError:
                strangers += 1
        assert strangers
    async with await client.kv.begin("{t}") as txn:
        await txn.put("{t}a", b"lost")
    found = await client.kv.get("{t}a")
    assert found is not None
    assert found.value == b"1"


async def queues(client: FloClient) -> None:
    queue = client.queue
    await queue.enqueue("q", b"later", EnqueueOptions(priority=9))
    await queue.enqueue_batch("q", [b"one", b"two"])
    taken = (await queue.dequeue("q", 2)).messages
    assert [message.payload for message in taken] == [b"one", b"two"]
    await queue.ack("q", [taken[0].seq])
    await queue.nack("q", [taken[1].seq], NackOptions(to_dlq=True))
    assert [letter.payload for letter in (await queue.dlq_list("q")).messages] == [b"two"]
    assert [message.payload for message in (await queue.peek("q", 5)).messages] == [b"later"]
    waiting = asyncio.create_task(queue.dequeue("w", 1, DequeueOptions(block_ms=60_000)))
    await queue.enqueue("w", b"woken")
    assert [message.payload for message in (await waiting).messages] == [b"woken"]


async def streams(client: FloClient) -> None:
    stream = client.stream
    await stream.create("s", StreamCreateOptions(partitions=2))
    for number in range(4):
        headers = {"number": str(number)}
        await stream.append("s", b"%d" % number, StreamAppendOptions(headers=headers))
    records = (await stream.read("s", StreamReadOptions(count=3))).records
    assert [record.headers for record in records] == [{"number": str(n)} for n in range(3)]
    taken = await stream.group_read("s", "g", "me", StreamGroupReadOptions(count=4))
    await stream.group_ack("s", "g", [record.id for record in taken.records][:3])
    assert [each.consumer for each in await stream.group_pending("s", "g")] == ["me"]
    await stream.trim("s", StreamTrimOptions(max_len=1))
    async for record in stream.follow("s"):
        assert record.payload == b"3"
        break


async def while_a_node_dies(client: FloClient) -> None:
    """Every call is answered, and has its effect once."""
    dead = asyncio.create_task(asyncio.to_thread(ask_for_a_death))
    woken = asyncio.create_task(client.kv.get("late", GetOptions(wait_ms=60_000)))

    async def work(task: int) -> int:
        rounds = 0
        while not dead.done() or rounds < ROUNDS:
            await client.kv.incr(f"count-{task}")
            await client.queue.enqueue("counted", b"")
            await client.stream.append("counted", b"")
            rounds += 1
        return rounds

    done = await asyncio.gather(*map(work, range(TASKS)))
    counts = [
        (await client.kv.incr(f"count-{n}", KVIncrOptions(delta=0))).value for n in range(TASKS)
    ]
    assert counts == done
    assert (await client.queue.info("counted")).ready == sum(done)
    assert (await client.stream.info("counted")).count == sum(done)
    await transactions(client.with_namespace("after"))
    await client.kv.put("late", b"there")
    found = await woken
    assert found is not None
    assert found.value == b"there"


def ask_for_a_death() -> None:
    sys.stdout.write("kill a node\n")
    sys.stdout.flush()
    sys.stdin.readline()


async def main() -> None:
    async with FloClient(sys.argv[1], namespace="primitives") as client:
        for part in (keys, transactions, queues, streams, while_a_node_dies):
            await part(client)


asyncio.run(main())
