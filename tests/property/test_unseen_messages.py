"""A message that a wait has taken is acted on once, however the run ends."""

import asyncio

import pytest

from flo import App, Context, NonRetryableError
from flo.wire.messages.run_messages import RunSendOrStart
from tests.property.sagas.world import simulated, start


@pytest.mark.parametrize("then", ["restart", "retry"])
@pytest.mark.parametrize("end", ["cancel", "failure", "last attempt"])
@pytest.mark.parametrize("is_saga", [False, True])
@simulated
async def test_a_message_that_arrives_without_a_worker_outlasts_the_end(is_saga, end, then):
    app, log, is_first = App("shop", edition=2), [], True

    async def keep(text: str) -> None:
        log.append(text)

    async def read(ctx: Context) -> None:
        while text := await ctx.receive("m", str, timeout=100, default=""):
            await ctx.step(keep, text)

    @app.function(attempts=1)
    async def session(ctx: Context) -> None:
        if is_saga:
            ctx.compensate(keep, "undone")
        reading = asyncio.create_task(read(ctx))
        await ctx.sleep(1)
        await ctx.step(asyncio.sleep, 0)
        await ctx.sleep(10)
        if is_first and end != "cancel":
            raise NonRetryableError("no") if end == "failure" else ValueError("no")
        await reading

    async def send(data):
        body = world.client.new_start(session, None)._replace(run=run._run)
        await world.client.send_or_start(session, RunSendOrStart(*body, b"m", data, b"", True))

    world, run = await start(app, session)
    await asyncio.sleep(5)
    world.worker.kill()
    await asyncio.sleep(10)
    await send(b'"A"')
    if end == "cancel":
        await run.cancel()
    world.crash()
    assert (await world.end_of(run)).messages == 1
    is_first = False
    if then == "retry":
        await run.retry()
    await send(b'"B"')
    assert (await world.end_of(run)).state == "completed"
    assert (log, world.errors) == (["undone"] * is_saga + ["A", "B"], [])
