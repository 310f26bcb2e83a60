"""The SDK's own test client runs functions in memory, so it needs nothing of Flo."""

import socket

import pytest
from ironflow.testing import TestClient
from ironflow.worker import function


@function(id="ship", triggers=[{"event": "order.placed"}])
async def ship(ctx):
    price = await ctx.step.run("price", lambda: 0)
    ctx.step.compensate("price", lambda: None)
    await ctx.step.sleep("rest", "7d")
    paid = await ctx.step.wait_for_event("pay", event="paid")
    return await ctx.step.invoke("label", [ctx.event.data, price, paid.data])


async def test_the_test_client_of_the_sdk_needs_no_server(monkeypatch):
    monkeypatch.setattr(socket.socket, "connect", lambda *_: pytest.fail("it has connected"))
    client = TestClient([ship])
    client.mock_step("price", lambda: 5)
    client.send_event("paid", "first")
    client.send_event("paid", "second")

    failed = await client.emit("order.placed", 7)
    assert (failed.status, failed.compensations_ran) == ("failed", ["price"])
    assert "label" in str(failed.error)

    client.mock_invoke("label", lambda given: given)
    done = await client.emit("order.placed", 7)
    assert (done.status, done.output) == ("completed", [7, 5, "second"])
    assert [step.name for step in done.steps] == ["price", "rest", "pay", "label"]
    assert done.step_output("price") == 5
