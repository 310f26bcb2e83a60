"""Apps, and `flo.testing.run`."""

import asyncio
from datetime import datetime

import pytest

from examples.durable_order import Order, charge, fulfil, print_label
from flo import App, Context, FloClient, RunFailedError, ValidationError
from flo.testing import run


@pytest.mark.parametrize(
    "wrong",
    [
        {"attempts": 0},
        {"lease": "4s"},
        {"timeout": "soon"},
        {"deadline": float("inf")},
        {"keep": 0},
        {"backoff": (2, 1)},
        {"version": 1.5},
        {"name": "x" * 256},
    ],
    ids=lambda wrong: next(iter(wrong)),
)
def test_a_wrong_option_is_named(wrong):
    with pytest.raises(ValidationError, match=next(iter(wrong))):
        App(edition=2).function(**wrong)(print_label)


def test_code_that_cannot_be_served_is_refused():
    app, client = App(edition=2), FloClient("127.0.0.1:1")
    with pytest.raises(ValidationError, match="no functions"):
        client.new_worker(app)
    with pytest.raises(ValidationError, match="one input"):
        app.function(lambda a, b: None)
    app.function(print_label)
    with pytest.raises(ValidationError, match="two functions"):
        app.function(print_label)

    @app.function
    async def job(order: "Missing") -> None: ...  # noqa: F821

    with pytest.raises(ValidationError, match="'Missing' of job cannot be resolved"):
        client.new_worker(app)


def test_a_function_runs_without_a_server():
    posts = []
    label = run(fulfil, Order("7", 1), messages={"approval": True}, outbox=posts)
    assert [(each.key, each.value) for each in posts] == [(b"label:7", b"label for order 7")]
    assert label == "label for order 7"


async def test_steps_and_calls_are_replaced():
    refunded = []
    steps = {charge: lambda order: f"p{order.id}", "refund": lambda p: refunded.append(p) or ""}
    with pytest.raises(RunFailedError, match="p7 was not approved"):
        await run(fulfil, Order("7", 1), steps=steps)
    assert refunded == ["p7"]
    with pytest.raises(RunFailedError, match="print_label failed: OSError: no paper"):
        await run(fulfil, Order("7", 1), steps={print_label: OSError("no paper")})


@pytest.mark.parametrize(
    ("mistake", "text"),
    [
        (lambda ctx: ctx.step(asyncio.sleep(0)), "a step needs a function"),
        (lambda ctx: ctx.sleep(-1), "sleep of -1"),
        (lambda ctx: ctx.sleep_until(datetime(2030, 1, 1)), "time zone"),
        (lambda ctx: ctx.map(charge, range(10**9)), "more than 250000 values"),
        (lambda ctx: ctx.first(), "needs awaitables"),
        (lambda ctx: ctx.receive("never"), "wait forever"),
        (lambda ctx: ctx.call("unknown"), "pass its result"),
    ],
)
def test_a_mistake_in_a_function_is_explained(mistake, text):
    @App(edition=2).function
    async def flow(ctx: Context) -> None:
        await mistake(ctx)

    with pytest.raises((RunFailedError, ValidationError), match=text):
        run(flow)
