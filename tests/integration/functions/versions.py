"""Two versions of an app, and what the cluster has stored of them."""

import asyncio
from contextlib import asynccontextmanager

from flo import App, FloClient
from flo.wire.messages.worker_apps import owner_in
from tests.integration.kit import eventually

FIRST = {"version": 1, "on": {"old"}, "schedules": 0}
SECOND = {"version": 2, "on": {"new"}, "schedules": 1}


def release(version: int, name: str = "shop", edition: int = 2, **options) -> App:
    app = App(name, edition=edition)
    causes = {"on": "new", "every": "0 3 29 2 *"} if version == 2 else {"on": "old"}
    app.function(name="clean", version=version, **causes, **options)(lambda: name)
    return app


async def listed(client: FloClient) -> set[str]:
    return {each.worker_id for each in (await client.worker.list()).workers}


@asynccontextmanager
async def serving(client: FloClient, app: App):
    async def is_listed() -> bool:
        return working.done() or worker.id in await listed(client)

    async with client.new_worker(app) as worker:
        working = asyncio.create_task(worker.start())
        await eventually("the worker is listed", is_listed)
        yield worker
    await working


async def definitions(client: FloClient, name: bytes = b"clean") -> list:
    gateway = client.runs._gateway
    pages = [await gateway.functions(at, name) for at in range(gateway.partition_count)]
    return [each for page in pages for each in page if not each.deleted]


async def stored(client: FloClient) -> dict:
    triggers = (await client.runs._gateway.events._read_triggers()).by_function
    versions = {owner_in(each.about).version for each in await definitions(client)}
    return {
        "version": versions.pop() if len(versions) == 1 else versions,
        "on": set(triggers["clean"].on if "clean" in triggers else ()),
        "schedules": len(await client.schedules.list()),
    }


async def becomes(client: FloClient, wanted: dict) -> None:
    async def is_stored() -> bool:
        return await stored(client) == wanted

    await eventually(f"{wanted} is stored", is_stored)
