from contextlib import asynccontextmanager

from fastapi import FastAPI, Request
from pydantic import BaseModel

from flo import FloClient
from shop.database import new_pool
from shop.tasks import fulfil, send_receipt


class Order(BaseModel):
    item: str


@asynccontextmanager
async def lifespan(api: FastAPI):
    async with FloClient.from_env() as client, new_pool() as pool:
        yield {"flo": client, "pool": pool}


api = FastAPI(lifespan=lifespan)


@api.post("/orders", status_code=201)
async def create_order(order: Order, request: Request):
    async with request.state.pool.connection() as connection:  # It commits at its end.
        insert = "insert into orders (item) values (%s) returning id"
        (order_id,) = await (await connection.execute(insert, (order.item,))).fetchone()
    for function in (fulfil, send_receipt):
        await request.state.flo.start(function, order_id, key=str(order_id))
    return {"id": order_id}


@api.get("/orders/{order_id}")
async def read_order(order_id: int, request: Request):
    async with request.state.pool.connection() as connection:
        select = "select what from progress where order_id = %s order by what"
        return {"done": [what async for (what,) in await connection.execute(select, (order_id,))]}
