"""What edition 2 refuses, the types of errors, and unread messages, without a server."""

import re
from contextlib import suppress
from dataclasses import dataclass
from decimal import Decimal
from functools import partial

import pytest

from flo import App, Context, FloClient, NonRetryableError, StepError, ValidationError
from flo.testing import record, run


@dataclass
class Payment:
    amount: Decimal


@dataclass
class Refund(Payment):
    reason: str = ""


class DeclinedError(NonRetryableError):
    pass


class ExpiredError(DeclinedError):
    pass


REFUND = Refund(Decimal(5))
others = App(edition=2)


@others.function
async def book(payment: Payment) -> None: ...


@others.function(attempts=7, concurrency=1, keep="1h")
async def limited() -> None: ...


@others.function(attempts=7)
async def patient() -> None: ...


async def refund() -> Payment:
    return REFUND


async def at_once(work):
    work()


MISTAKES = {
    "lambda": (lambda ctx: ctx.step(lambda: Decimal(1)), "result of step <lambda>: Decimal"),
    "subclass": (lambda ctx: ctx.step(refund), "result of step refund: Refund"),
    "call": (lambda ctx: ctx.call(book, REFUND), "input of book: Refund"),
    "map": (lambda ctx: ctx.map(book, [REFUND]), "input of book: Refund"),
    "start": (lambda ctx: ctx.start(book, REFUND), "input of book: Refund"),
    "name": (lambda ctx: ctx.start("book", [(1, 2)]), "input of book at $[0]: tuple"),
    "message": (lambda ctx: ctx.send(ctx.run_id, "m", [Decimal(1)]), "'m' at $[0]: Decimal"),
    "event": (lambda ctx: ctx.emit("e", {"sum": Decimal(1)}), "'e' at $.sum: Decimal"),
    "options": (lambda ctx: ctx.step(limited), "ignore attempts=, concurrency= of the function"),
    "partial": (lambda ctx: ctx.step(partial(patient)), "ignore attempts= of the function"),
    "undo": (lambda ctx: at_once(partial(ctx.compensate, patient)), "ignore attempts="),
}


def flow_with(mistake, edition, log, *, is_saga=False):
    def register(ctx):
        ctx.compensate(log.append, "undone")

    @App(edition=edition).function
    async def flow(ctx: Context) -> None:
        if is_saga:
            register(ctx)
        await ctx.sleep(1)
        log.append("tried")
        with suppress(BaseException):
            await mistake(ctx)
        await ctx.step(log.append, "went on")

    return record(flow)


@pytest.mark.parametrize("name", MISTAKES)
def test_a_refusal_fails_the_run_at_once_and_cannot_be_caught(name):
    mistake, text = MISTAKES[name]
    ended = flow_with(mistake, 2, log := [])
    assert ended.error.startswith("ValidationError: ")
    assert text in ended.error
    assert log == ["tried"]
    assert flow_with(mistake, 1, []).status == "completed"


@pytest.mark.parametrize("name", MISTAKES)
def test_a_refusal_makes_a_saga_wait_for_an_operator(name):
    mistake, text = MISTAKES[name]
    log = []
    with pytest.raises(ValidationError, match=f"{re.escape(text)}.*waits for an operator"):
        flow_with(mistake, 2, log, is_saga=True)
    assert set(log) == {"tried"}


def test_a_lock_outside_a_step_is_refused():
    ended = flow_with(lambda ctx: FloClient("127.0.0.1:1").lock("account").acquire(), 2, log := [])
    assert ended.error.startswith(
        "ValidationError: client.lock('account') is acquired outside a step"
    )
    assert log == ["tried"]


def test_results_and_inputs_are_refused():
    app, undone = App(edition=2), []

    @app.function
    async def saga(ctx: Context, payment: Payment) -> Payment:
        ctx.compensate(undone.append, 1)
        if payment.amount:
            ctx.continue_as_new(REFUND)
        return REFUND

    assert "the result of refund: Refund" in record(app.function(refund)).error
    for amount, what in enumerate(("result", "input")):
        with pytest.raises(ValidationError, match=f"blocked: the {what} of saga: Refund"):
            run(saga, Payment(Decimal(amount)))
    assert not undone
    with pytest.raises(ValidationError, match="the input of saga: Refund"):
        run(saga, REFUND)


def test_what_comes_back_is_not_refused():
    app = App(edition=2)

    @app.function(on="paid", version=2)
    async def price() -> Decimal:
        return Decimal("1.50")

    @app.function
    async def fine(ctx: Context) -> Payment:
        await ctx.options(attempts=7).step(patient)
        await ctx.send(ctx.run_id, "paid", Payment(await ctx.step(price)))
        return await ctx.receive("paid", Payment)

    assert run(fine) == Payment(Decimal("1.50"))


def test_the_type_of_an_error_is_the_same_in_each_replay_and_through_calls():
    app, seen = App(edition=2), []

    async def charge():
        raise ExpiredError("card failed: ValueError: old")

    @app.function
    async def child(ctx: Context) -> None:
        await ctx.step(charge)

    @app.function
    async def pay(ctx: Context) -> None:
        for work in (partial(ctx.step, charge), partial(ctx.call, child)):
            try:
                await work()
            except StepError as error:
                kinds = error.caused_by(DeclinedError), error.caused_by(ValueError, OSError)
                seen.append((error.error_type, *kinds))
        await ctx.sleep(1)

    run(pay)
    assert set(seen) == {("ExpiredError", True, False)}
    assert len(seen) >= 5


@pytest.mark.parametrize("count", [1, 3])
def test_unread_messages_are_a_warning(caplog, count):
    @App(edition=2).function
    async def ask(ctx: Context) -> int:
        return await ctx.receive("answer", int)

    assert run(ask, messages=[("answer", 1)] * count) == 1
    assert [each.partition(" of ")[2] for each in caplog.messages] == [
        "'ask' has ended with unread messages: 2"
    ] * (count > 1)
