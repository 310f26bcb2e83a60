"""The order of durable_order.py as a workflow: order_workflow.yaml has the steps, and this program
has their actions.

Prints:

    order 7: completed with "label for order 7"
    its steps: start, approval, check, label
    order 8: cancelled with "refund of payment of 250 for order 8"
    its steps: start, approval, check, refund
"""

import asyncio
import logging
import sys
from dataclasses import dataclass
from pathlib import Path

from flo import App, FloClient, NonRetryableError

DEFINITION = Path(__file__).with_suffix(".yaml").read_text()

app = App("shop", edition=2)


@dataclass
class Order:
    id: str
    amount: int


@app.function
async def charge(order: Order) -> str:
    return f"payment of {order.amount} for order {order.id}"


@app.function
async def check_approval(approved: bool) -> None:
    if not approved:
        raise NonRetryableError("the order was not approved")  # The step's outcome is `failure`.


@app.function
async def print_label(order_id: str) -> str:
    return f"label for order {order_id}"


@app.function
async def refund(payment: str) -> str:
    return f"refund of {payment}"


async def place(client: FloClient, order: Order, *, approved: bool) -> None:
    run_id = await client.workflow.start("order", {"id": order.id, "amount": order.amount})
    # The run keeps a signal that comes before its step.
    await client.workflow.signal(run_id, "approval", {"approved": approved})
    run = await client.workflow.wait(run_id, timeout_ms="1m")
    said = run["output"].decode() if run["status"] == "completed" else run["error"]
    print(f"order {order.id}: {run['status']} with {said}")
    events = (await client.workflow.events(run_id)).events
    print("its steps:", ", ".join(each.detail for each in events if each.type == "step_started"))


async def main(endpoints: str = "localhost:9000,localhost:9001,localhost:9002") -> None:
    # A worker logs each failure with its traceback, and the rejection here is meant.
    logging.getLogger("flo.worker").setLevel(logging.CRITICAL)
    async with FloClient(endpoints, namespace="example-order-workflow") as client:
        await client.workflow.create("order", DEFINITION)
        async with client.new_worker(app) as worker:
            await worker.announce()  # A step fails if the cluster does not know its action.
            working = asyncio.create_task(worker.start())
            await place(client, Order("7", 100), approved=True)
            await place(client, Order("8", 250), approved=False)
        await working


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
