from flo import App, Context, current_run
from shop.database import new_pool

app = App("fastapi-shop", edition=2, lifespan=new_pool)


@app.function
async def send_receipt(order_id: int) -> None:
    await record(order_id, "receipt")


@app.function
async def fulfil(ctx: Context, order_id: int) -> None:
    await ctx.step(record, order_id, "charged")
    await ctx.sleep("1s")
    await ctx.step(record, order_id, "shipped")


async def record(order_id: int, what: str) -> None:
    """The primary key makes a repeated job harmless."""
    async with current_run().state.connection() as connection:
        insert = "insert into progress values (%s, %s) on conflict do nothing"
        await connection.execute(insert, (order_id, what))
