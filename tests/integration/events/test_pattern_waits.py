"""Waits for patterns of events, through the public API."""

from flo import Context
from tests.integration.functions.kit import PATIENCE_S, in_state


async def test_a_wait_takes_the_first_event_that_fits_and_matches(node, client, app):
    @app.function(spread=True, early_events=False)
    async def decided(ctx: Context, order: int) -> str:
        return (await ctx.wait_for_event("review.*.done", match={"order": order})).name

    node.serve(app)
    runs = [await client.start(decided, order) for order in range(4)]
    for run in runs:
        await in_state(run, "waiting")
    for order in range(4):
        for name in ("review.done", f"review.{order}.x.done", "review.late.done"):
            await client.emit(name, {"order": order})
    names = [await run.result(PATIENCE_S) for run in runs]
    assert names == [f"review.{order}.x.done" for order in range(4)]


async def test_early_events_are_taken_once_by_waits_for_patterns(node, client, app):
    @app.function
    async def collect(ctx: Context) -> list:
        return [await ctx.wait_for(each) for each in ("*.paid", "order.*", "order.*")]

    run = await client.start(collect)
    for number, name in enumerate(["order.paid", "other", "order.sent", "order.paid"]):
        await client.emit(name, number)
    node.serve(app)
    assert await run.result(PATIENCE_S) == [0, 2, 3]
