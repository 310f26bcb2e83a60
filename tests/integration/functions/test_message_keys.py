"""`run.send` with an idempotency key."""

import asyncio

import pytest

import flo.testing
from flo import ConflictError, Context, ServerError, ValidationError
from flo.wire.messages.run_messages import RunSendOnce, RunSendOrStart
from flo.wire.status import Reason
from tests.integration.functions.kit import PATIENCE_S, serving


async def approvals(ctx: Context) -> list[str]:
    return [await ctx.receive("approval", str) for _ in range(2)]


async def test_a_double_click_ends_one_wait(client, app):
    function = app.function(approvals)
    async with serving(client, app):
        run = await client.start(function)
        clicks = await asyncio.gather(*(run.send("approval", "first", key="1") for _ in range(3)))
        assert sorted(clicks) == [False, False, True]
        assert await run.send("approval", "second", key="2")
        assert await run.result(PATIENCE_S) == ["first", "second"]
    assert not await run.send("approval", "second", key="2")
    with pytest.raises(ConflictError):
        await run.send("approval", "third", key="3")
    with pytest.raises(ValidationError, match="key is empty"):
        await run.send("approval", key="")


async def test_an_earlier_cluster_refuses_a_key_with_the_remedy(client, app, monkeypatch):
    run = await client.start(app.function(approvals))

    async def refuse(_self, body, _slot):
        assert type(body) in (RunSendOnce, RunSendOrStart)
        raise ServerError("unknown operation", reason=Reason.UNKNOWN_OP)

    monkeypatch.setattr(type(client.runs._gateway), "write", refuse)
    with pytest.raises(ServerError, match="needs a cluster at level 20"):
        await run.send("approval", "first", key="1")
    with pytest.raises(ServerError, match="level 21: finish the upgrade"):
        await client.send_or_start("approvals", "approval", key="k")


def test_a_test_can_give_messages_keys(app):
    messages = [("approval", "first", "1"), ("approval", "again", "1"), ("approval", "second")]
    assert flo.testing.run(app.function(approvals), messages=messages) == ["first", "second"]
