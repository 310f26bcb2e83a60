"""The short forms of the data API, with their exact types."""

from dataclasses import dataclass
from datetime import date
from typing import assert_type

from flo import FloClient, QueueContext, SerializableTransaction

TODAY = date(2027, 1, 1)


@dataclass
class Order:
    id: int
    placed: date


async def store(client: FloClient) -> None:
    await client.kv.put("order:7", Order(7, TODAY), ttl="30d")
    found = await client.kv.get("order:7")
    assert found
    order = assert_type(found.into(Order), Order)
    assert order == Order(7, TODAY)
    await client.kv.put("order:7", order, cas_version=found.version)

    assert (await client.kv.incr("hits:ada", 5, ttl="1m")).value == 5
    await client.kv.put_many({f"price:{n}": n for n in range(100)})
    prices = [entry.into(int) async for entry in client.kv.items("price:")]
    assert sum(assert_type(prices, list[int])) == 4950

    await client.stream.append("audit", {"by": "Ada"}, partition_key="ada")
    (latest,) = (await client.stream.read("audit", last=10)).records
    assert assert_type(latest.into(dict[str, str]), dict[str, str]) == {"by": "Ada"}


async def handle(client: FloClient) -> None:
    def bill(ctx: QueueContext) -> None:
        ctx.outbox.stream.append("invoices", assert_type(ctx.into(Order), Order))
        ctx.outbox.kv.incr("billed")
        worker.stop()

    await client.queue.enqueue("orders", Order(8, TODAY), delay="10ms", dedup_key="8")
    worker = client.new_queue_worker(queue="orders", handler=bill, concurrency=8)
    await worker.run()
    (invoice,) = (await client.stream.read("invoices", block="20s")).records
    assert invoice.into(Order) == Order(8, TODAY)
    assert await client.kv.counter("billed", wait="20s") == 1


async def transact(client: FloClient) -> None:
    async def book(txn: SerializableTransaction) -> None:
        if len([seat.key async for seat in txn.items("{hall}seat:")]) < 2:
            await txn.put(f"{{hall}}seat:{message.text()}", True)
        await txn.ack(message)

    await client.queue.enqueue_batch("{hall}requests", ["a", "b", "c"])
    async for message in client.queue.consume("{hall}requests"):
        await client.kv.transact("{hall}", book)
        if message.text() == "c":
            break
    assert [key[-1] async for key in client.kv.keys("{hall}seat:")] == ["a", "b"]
    assert (await client.queue.usage("{hall}requests")).messages == 0
