"""The functions of a small shop, and a worker for them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from flo import App, Context, FloClient, NonRetryableError

ORDER = """kind: Workflow
name: order
version: "3"
schedule: {cron: "0 6 29 2 *", timezone: Europe/London}
start:
  run: "@actions/price_order"
  retry: {max_attempts: 3}
  transitions: {success: approval, failure: flo.Failed}
steps:
  approval:
    waitForSignal: {type: approved, timeoutMs: 86400000, onTimeout: remind}
    transitions: {success: pay}
  remind:
    run: "@actions/greet"
    transitions: {success: approval}
  pay:
    run: "@actions/checkout"
    transitions: {success: flo.Completed, failure: apologise}
  apologise:
    run: "@actions/greet"
    inputMapping: $.input.customer
    transitions: {success: flo.Failed}
"""


class Shop:
    """`refusal` is why payments fail, or None. `reserved` counts the calls of the first step."""

    def __init__(self, refusal: str | None = None) -> None:
        self.refusal = refusal
        self.reserved = 0
        self.app = app = App(edition=2)

        async def reserve_stock(order: dict) -> dict:
            self.reserved += 1
            await asyncio.sleep(0.06)
            return {"warehouse": "Leeds", "items": order["items"]}

        async def charge_card(order: dict) -> str:
            await asyncio.sleep(0.09)
            if self.refusal is not None:
                raise NonRetryableError(self.refusal)
            return f"receipt-{order['id']}"

        @app.function
        async def greet(name: str) -> str:
            return f"Hello, {name}"

        @app.function
        async def price_order(order: dict) -> int:
            await asyncio.sleep(0.04)
            return 1250 * order["items"]

        @app.function
        async def checkout(ctx: Context, order: dict) -> str:
            await ctx.step(reserve_stock, order)
            await ctx.call(price_order, order)
            await ctx.sleep("100ms")
            return await ctx.step(charge_card, order)

        @app.function
        async def refund(ctx: Context) -> bool:
            return await ctx.receive("approval", bool)

    @asynccontextmanager
    async def served(self, client: FloClient) -> AsyncIterator["Shop"]:
        async with serving(client, self.app):
            yield self


@asynccontextmanager
async def serving(client: FloClient, app: App, worker_id: str = "shop-1") -> AsyncIterator[None]:
    """A worker, from the time that it is listed and its functions are defined."""
    worker = client.new_worker(app, worker_id=worker_id)
    working = asyncio.create_task(worker.start())
    try:
        while not (await client.worker.list()).workers or (
            set(app.functions) - {each.name for each in await client.runs.functions()}
        ):
            assert not working.done(), working.exception()
        yield
    finally:
        worker.stop()
        await working
