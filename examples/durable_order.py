"""An order that a durable function charges, labels and has approved.

`flo worker examples.durable_order:app` serves the same functions from another process.

Prints:

    approved: label for order 7
    the outbox has stored: label for order 7
    rejected: NonRetryableError: payment of 250 for order 8 was not approved
    its steps: charge, print_label, sleep, approval, refund
    a job alone: payment of 5 for order 9
"""

import asyncio
import logging
import sys
from dataclasses import dataclass

from flo import App, Context, FloClient, NonRetryableError, RunFailedError

app = App("shop", edition=2)


@dataclass
class Order:
    id: str
    amount: int


async def bank_charge(order_id: str, amount: int) -> str:
    return f"payment of {amount} for order {order_id}"


def print_label(order_id: str) -> str:
    """A `def` runs in a thread, so it may block."""
    return f"label for order {order_id}"


async def refund(payment: str) -> str:
    return f"refund of {payment}"


@app.function(attempts=5)
async def charge(order: Order) -> str:
    return await bank_charge(order.id, order.amount)


@app.function(attempts=5)
async def fulfil(ctx: Context, order: Order) -> str:
    payment = await ctx.call(charge, order)  # Another function, on any worker.
    label = await ctx.step(print_label, order.id)  # Here; the run keeps its result.
    await ctx.sleep("200ms")  # This holds no worker, and may as well be a year.
    if not await ctx.receive("approval", bool, timeout="3d", default=False):
        await ctx.step(refund, payment)
        raise NonRetryableError(f"{payment} was not approved")
    ctx.outbox.kv.put(f"label:{order.id}", label)  # This happens exactly once.
    return label


async def place_orders(client: FloClient) -> None:
    run = await client.start(fulfil, Order("7", 100))
    await run.send("approval", True)
    print("approved:", await run.result(timeout="1m"))
    stored = await client.kv.get("label:7", wait="1m")
    print("the outbox has stored:", stored.text() if stored else None)

    run = await client.start(fulfil, Order("8", 250))
    await run.send("approval", False)
    try:
        await run.result(timeout="1m")
    except RunFailedError as failure:
        print("rejected:", failure.error)
    print("its steps:", ", ".join(step.name for step in (await run.details()).steps))

    print("a job alone:", await client.call(charge, Order("9", 5)))


async def main(endpoints: str = "localhost:9000,localhost:9001,localhost:9002") -> None:
    # A worker logs each failure with its traceback, and the rejection here is meant.
    logging.getLogger("flo.worker").setLevel(logging.CRITICAL)
    async with FloClient(endpoints, namespace="example-durable-order") as client:
        async with client.new_worker(app) as worker:
            working = asyncio.create_task(worker.start())
            await place_orders(client)
        await working


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
