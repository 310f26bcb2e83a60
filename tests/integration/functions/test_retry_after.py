"""Code that says when to retry, with the moved clock."""

from datetime import UTC, datetime, timedelta
from email.utils import format_datetime

import flo.sync
from flo import Context, RetryAfterError, current_run
from tests.integration.functions.kit import error_of


async def test_jobs_and_steps_wait_as_long_as_they_ask(node, client, app):
    tried = []
    in_two_hours = format_datetime(datetime.now(UTC) + timedelta(hours=2), usegmt=True)

    def ask(name: str) -> None:
        tried.append(name)
        if current_run().attempt == 1:
            raise RetryAfterError(in_two_hours if name == "date" else "7200")

    async def ask_async(name: str) -> None:
        ask(name)

    async def stepping(ctx: Context, name: str) -> None:
        await ctx.step(ask_async, name)

    def blocking(ctx: flo.sync.Context, name: str) -> None:
        ctx.step(ask, name)

    codes = {"date": ask, "job": ask_async, "step": stepping, "thread": blocking}
    functions = {name: app.function(backoff=(1, 2))(code) for name, code in codes.items()}
    node.serve(app)
    runs = [await client.start(function, name) for name, function in functions.items()]
    await node.clock.advance("119m")
    assert sorted(tried) == list(codes)
    await node.clock.advance("2m")
    assert [(await run.status()).state for run in runs] == ["completed"] * 4


async def test_it_counts_as_an_attempt_and_may_be_shorter_than_the_backoff(node, client, app):
    @app.function(attempts=3, backoff="1d")
    async def refused() -> None:
        raise RetryAfterError("1ms", "busy")

    node.serve(app)
    run = await client.start(refused)
    assert await error_of(run) == "RetryAfterError: busy (retry after 0.001 s)"
    assert (await run.status()).attempt == 3
