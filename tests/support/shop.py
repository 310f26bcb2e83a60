"""An app of edition 2 in two releases, for tests that take its runs through other features."""

import asyncio
from contextlib import asynccontextmanager

from flo import App, Context
from tests.integration.functions.kit import in_state, seen


def shop(log, *, has_fee=False, hangs=()):
    """With `has_fee`, `order` asks for another charge in the place of the stored one.
    The charges in `hangs` never end."""
    app = App("shop", edition=2)

    async def charge(what: str) -> str:
        log.append(what)
        if what in hangs:
            await asyncio.Event().wait()
        return what

    @app.function
    async def order(ctx: Context) -> str:
        charged = await ctx.step(charge, "fee" if has_fee else "goods")
        await ctx.receive("go")
        return charged

    @app.function
    async def trip(ctx: Context) -> None:
        for room in "ab":
            ctx.compensate(charge, f"-{await ctx.step(charge, room)}")
        await ctx.receive("go")

    @app.function
    async def collect(ctx: Context) -> list[int]:
        first = await ctx.wait_for("paid", int)
        await ctx.receive("go")
        return [first, await ctx.wait_for("paid", int), await ctx.wait_for("paid", int)]

    @app.function
    async def rounds(ctx: Context, words: list[str]) -> list[str]:
        word = await ctx.step(charge, await ctx.receive("word", str))
        return words if word == "end" else ctx.continue_as_new([*words, word])

    return app


@asynccontextmanager
async def working(client, app):
    async with asyncio.TaskGroup() as tasks, client.new_worker(app) as worker:
        await worker.announce()
        tasks.create_task(worker.start())
        yield


async def waits_for(run, name):
    def is_waiting(details):
        steps = [(step.name, step.status) for step in details.steps]
        return details.status.state == "waiting" and (name, "open") in steps

    await seen(run, is_waiting)


async def waiting(client, name):
    run = await client.start(name)
    await in_state(run, "waiting")
    return run


async def reason_of(run):
    """Waits until the run is blocked."""
    status = (await seen(run, lambda details: details.status.blocked)).status
    assert (status.state, status.failures) == ("delayed", 0)
    return status.blocked
