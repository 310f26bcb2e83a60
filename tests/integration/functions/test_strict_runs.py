"""What edition 2 refuses, and whom it exempts, on a real node."""

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from decimal import Decimal

import pydantic
import pytest

import flo.sync
from flo import App, Context, Event, StepError, ValidationError
from tests.integration.functions.kit import PATIENCE_S, error_of, in_state, seen, serving
from tests.support.waiting import until


@dataclass
class Cart:
    total: int = field(default=0, init=False)


class Item(pydantic.BaseModel):
    price: int = 7


def shop(edition):
    app = App(edition=edition)

    @app.function
    async def order(ctx: Context) -> object:
        await ctx.receive("go")
        return await ctx.step(lambda: Decimal(1))

    return app


async def test_a_run_that_began_under_edition_1_is_exempt(client):
    runs = []
    for edition in (1, 2):
        async with serving(client, app := shop(edition)):
            runs.append(await client.start(app.functions["order"]))
            await in_state(runs[-1], "waiting")
    async with serving(client, shop(2)):
        for run in runs:
            await run.send("go")
        assert await runs[0].result(PATIENCE_S) == "1"
        assert "Decimal" in await error_of(runs[1])
        await runs[1].retry()
        assert "Decimal" in await error_of(runs[1])


async def test_a_job_stays_strict_in_its_later_attempts(node, client):
    app, divisors = App(edition=2), [1, 0]

    @app.function(backoff=0)
    async def share():
        return Decimal(1 // divisors.pop())

    node.serve(app)
    assert "the result of share: Decimal" in await error_of(await client.start(share))


async def test_a_caller_is_refused_before_anything_is_sent(client):
    @App(edition=2).function
    async def count(words: dict[str, int]) -> None: ...

    with pytest.raises(ValidationError, match="the input of count: Counter"):
        await client.start(count, Counter("a"))
    async with client.kv.transaction("a") as txn:
        with pytest.raises(ValidationError, match="the input of count: Counter"):
            txn.outbox.start(count, Counter("a"))
    run = await client.start(count, {})
    with pytest.raises(ValidationError, match="the message 'more': Counter"):
        await run.send("more", Counter("a"))


async def test_a_lock_belongs_inside_a_step_also_with_the_blocking_client(node, client):
    app = App(edition=2)

    def locked() -> int:
        with flo.sync.FloClient(node.endpoint) as blocking, blocking.lock("account") as lock:
            return lock.token

    @app.function
    def inside(ctx: flo.sync.Context) -> int:
        return ctx.step(locked)

    @app.function
    def outside(ctx: flo.sync.Context) -> None:
        with suppress(Exception):
            locked()

    node.serve(app)
    assert await client.call(inside) > 0
    assert "client.lock('account') is acquired outside" in await error_of(
        await client.start(outside)
    )


async def test_a_state_comes_back_or_stops_its_projection(node, client, caplog):
    app, given = App(edition=2), []

    @app.projection(on="added", initial=Cart)
    def cart(state: Cart, event: Event) -> Cart:
        given.append(event.data)
        state.total += event.data["price"]
        return state

    @app.projection(on="added", initial=Counter)
    def names(state, event):
        state[event.name] += 1
        return state

    node.serve(app)
    await client.emit("added", Item())
    await until(lambda: given and "Counter({'added': 1}) would come back as dict" in caplog.text)
    assert (await client.projections.get(cart, wait=PATIENCE_S)).total == 7
    assert given[0] == {"price": 7}


async def test_a_cancelled_call_has_no_error_type_and_unread_messages_are_logged(
    node, client, app, caplog
):
    @App(edition=2).function
    async def unserved() -> None: ...

    @app.function
    async def parent(ctx: Context) -> list[str | None]:
        try:
            await ctx.call(unserved, key="only")
        except StepError as error:
            return [error.error_type]
        return []

    node.serve(app)
    child, run = await client.start(unserved, key="only"), await client.start(parent)
    await seen(run, lambda details: details.steps)
    await run.send("unasked")
    await child.cancel("Outdated: not needed")
    assert await run.result(PATIENCE_S) == [None]
    await until(lambda: f"{run.id} of 'parent' has ended with unread messages: 1" in caplog.text)
