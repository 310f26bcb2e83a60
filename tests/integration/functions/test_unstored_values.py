"""Values that factories fill, values that cannot be stored, and sagas at their limits."""

import asyncio
import json
from dataclasses import dataclass, field
from uuid import UUID, uuid4

import pytest

import flo.sync
from flo import App, Context, NonRetryableError
from flo.functions._runtime.durable import replay
from flo.functions._runtime.task import journal
from flo.wire import run_terms
from tests.integration.functions.kit import PATIENCE_S, error_of, in_state, seen, serving
from tests.support.builds import interpreted_only

NAN = float("nan")


@dataclass
class Order:
    id: UUID = field(default_factory=uuid4)


async def stored_ids(run):
    steps = [each for each in (await run.details()).steps if each.name == "defaults"]
    return [[UUID(row[2]) for row in json.loads(each.output)] for each in steps]


async def blocked(run):
    return (await seen(run, lambda details: details.status.blocked)).status.blocked


@pytest.mark.parametrize("form", ["job", "durable"])
async def test_an_input_is_stored_before_its_first_use_and_survives_a_retry(node, client, form):
    app, ids = App(edition=2), []

    async def charge(order: Order) -> None:
        ids.append(order.id)
        assert await stored_ids(run) == [[order.id]]
        if len(ids) < 3:
            raise (RuntimeError, NonRetryableError)[len(ids) - 1]

    async def pay(ctx: Context, order: Order) -> None:
        ctx.compensate(print)
        await ctx.step(charge, order)

    app.function(name="pay", backoff=0)(charge if form == "job" else pay)
    await client.new_worker(app).announce()
    run = await client.start("pay", {})
    node.serve(app)
    assert "NonRetryableError" in await error_of(run)
    await run.retry()
    await run.result(PATIENCE_S)
    assert ids == [ids[0]] * 3


async def test_a_parameters_default_is_the_same_on_every_worker(client):
    ids = []

    def deploy():
        app, default = App(edition=2), Order()

        @app.function
        async def nightly(ctx: Context, order: Order = default) -> None:
            ids.append(order.id)
            await ctx.receive("go")

        return app

    async with serving(client, app := deploy()):
        await in_state(run := await client.start(app.functions["nightly"]), "waiting")
    async with serving(client, deploy()):
        await run.send("go")
        await run.result(PATIENCE_S)
    assert ids == [ids[0]] * 2


async def test_a_new_field_of_stored_results_takes_one_step(client):
    lists = []

    def deploy(kind):
        app = App(edition=2)

        async def fetch() -> kind:
            return {}

        @app.function
        async def collect(ctx: Context) -> None:
            lists.append([await ctx.step(fetch) for _ in range(5)])
            for _ in range(2):
                await ctx.receive("go")

        return app

    async with serving(client, app := deploy(dict)):
        await in_state(run := await client.start(app.functions["collect"]), "waiting")
    async with serving(client, deploy(Order)):
        await run.send("go")
        await seen(run, lambda it: it.status.state == "waiting" and len(it.steps) > 6)
        await run.send("go")
        await run.result(PATIENCE_S)
    assert lists[1] == lists[2]
    assert await stored_ids(run) == [[each.id for each in lists[1]]]


def shop(log, results, **options):
    app = App(edition=2)

    def rate() -> float:
        log.append("rated")
        return results.pop(0)

    @app.function(**options)
    async def order(ctx: Context) -> float:
        ctx.compensate(log.append, "refunded")
        return await ctx.step(rate)

    @app.function
    def blocking(ctx: flo.sync.Context) -> float:
        found = ctx.step(rate)
        ctx.compensate(log.append, "refunded")
        return found

    return app


@pytest.mark.parametrize("name", ["order", "blocking"])
async def test_a_step_without_a_result_runs_again_only_when_it_is_resumed(client, name):
    app = shop(log := [], [NAN, NAN, 0.5])
    async with serving(client, app):
        reason = await blocked(run := await client.start(app.functions[name]))
    assert "the result of step rate: expected a finite float" in reason
    assert f"roll the run back: flo run cancel {run.id}" in reason
    async with serving(client, app):
        await run.pause()
        await run.resume()
        await seen(run, lambda it: it.status.blocked and it.notes[-1].kind == "blocked")
    assert log == ["rated"]
    assert await run.resume()
    async with serving(client, app):
        await blocked(run)
    assert await run.resume()
    async with serving(client, app):
        assert await run.result(PATIENCE_S) == 0.5
    assert log == ["rated"] * 3
    assert "run.resumed" in [each.type for each in await run.history()]


async def test_a_step_without_a_result_can_be_patched_or_rolled_back(node, client):
    node.serve(app := shop(log := [], [NAN, NAN]))
    patched, cancelled = [await client.start(app.functions["order"]) for _ in range(2)]
    assert f"flo run patch {patched.id} 1 VALUE" in await blocked(patched)
    await blocked(cancelled)
    await patched.patch("rate", 2)
    assert await patched.result(PATIENCE_S) == 2
    await cancelled.cancel("wrong data")
    assert await error_of(cancelled) == "wrong data"
    assert log == ["rated", "rated", "refunded"]


async def test_other_branches_finish_before_the_run_waits(node, client, app):
    log, has_rated = [], asyncio.Event()

    async def rate() -> float:
        has_rated.set()
        return NAN

    async def book(ctx):
        await ctx.step(has_rated.wait)
        await ctx.step(log.append, "booked")
        ctx.compensate(log.append, "unbooked")
        await asyncio.sleep(3600)

    @app.function
    async def order(ctx: Context) -> None:
        ctx.compensate(log.append, "refunded")
        await asyncio.gather(book(ctx), ctx.step(rate))

    node.serve(app)
    await blocked(run := await client.start(order))
    await run.cancel()
    await error_of(run)
    assert log == ["booked", "unbooked", "refunded"]


def with_refused_branch(log, *, is_fixed=False, has_undo=True, **options):
    app, has_begun, has_notified = App(edition=2), asyncio.Event(), asyncio.Event()

    async def charge() -> None:
        log.append("charged")
        has_begun.set()
        await has_notified.wait()
        if options:
            await asyncio.sleep(3600)

    async def pay(ctx):
        await ctx.step(charge)
        ctx.compensate(log.append, "refunded")
        await ctx.step(log.append, "shipped")

    async def notify(ctx):
        await ctx.step(has_begun.wait)
        await ctx.emit("ordered", [1] if is_fixed else [(1, 2)])

    async def in_group(work, ctx):
        async with asyncio.TaskGroup() as group:
            group.create_task(work).add_done_callback(lambda _: has_notified.set())
        ctx.compensate(log.append, "retracted")

    @app.function(**options)
    async def order(ctx: Context) -> None:
        if has_undo:
            ctx.compensate(log.append, "released")
        await asyncio.gather(in_group(notify(ctx), ctx), pay(ctx))

    return app


@pytest.mark.parametrize("has_undo", [True, False])
async def test_a_step_that_runs_beside_a_refusal_is_compensated(node, client, has_undo):
    node.serve(app := with_refused_branch(log := [], has_undo=has_undo))
    await blocked(run := await client.start(app.functions["order"]))
    await run.cancel("wrong data")
    assert await error_of(run) == "wrong data"
    assert log == ["charged", "refunded"] + ["released"] * has_undo


async def test_a_step_that_runs_beside_a_refusal_is_not_repeated(client):
    async with serving(client, app := with_refused_branch(log := [])):
        await blocked(run := await client.start(app.functions["order"]))
    await run.resume()
    async with serving(client, with_refused_branch(log, is_fixed=True)):
        await run.result(PATIENCE_S)
    assert log == ["charged", "shipped"]


async def test_the_timeout_ends_a_step_that_runs_beside_a_refusal(node, client):
    node.serve(app := with_refused_branch([], timeout=0.5))
    assert "tuple" in await blocked(await client.start(app.functions["order"]))


async def test_a_saga_whose_own_result_is_refused_waits(node, client, app):
    log = []

    @app.function
    async def order(ctx: Context) -> float:
        ctx.compensate(log.append, "refunded")
        return await ctx.step(int) or NAN

    node.serve(app)
    fixed, cancelled = [await client.start(order) for _ in range(2)]
    assert "the result of order: expected a finite float" in await blocked(fixed)
    await blocked(cancelled)
    await fixed.pause()
    await fixed.patch("int", 3)
    await fixed.patch("refused", None)
    await fixed.resume()
    assert await fixed.result(PATIENCE_S) == 3
    await cancelled.cancel()
    await error_of(cancelled)
    assert log == ["refunded"]


@interpreted_only("it lowers the limits of a run")
@pytest.mark.parametrize("edition", [1, 2])
@pytest.mark.parametrize("limit", ["steps", "steps in the cluster", "bytes"])
async def test_a_saga_at_a_limit_undoes_all_that_it_has_done(node, client, app, monkeypatch, limit):
    if limit == "bytes":
        monkeypatch.setattr(run_terms, "LARGE_RUN_BYTES_MAX", 5000)
    else:
        monkeypatch.setattr(run_terms, "LARGE_STEPS_MAX", 21)
    if limit == "steps":
        monkeypatch.setattr(journal, "STEPS_MAX", 21)
        monkeypatch.setattr(replay, "STEPS_MAX", 21)
    booked, undone, failures = [], [], [RuntimeError("x" * 5000)]

    async def book(number: int) -> str:
        booked.append(number)
        await asyncio.sleep(0.001 * (number % 3))
        return "x" * 500

    async def undo(number: int) -> None:
        if failures:
            raise failures.pop()
        undone.append(number)

    async def branch(ctx, first):
        for number in range(first, 1000, 2):
            await ctx.step(book, number)
            ctx.compensate(undo, number)
            await ctx.checkpoint()

    @app.function(backoff=0)
    async def order(ctx: Context) -> None:
        await asyncio.gather(branch(ctx, 0), branch(ctx, 1))

    node.serve(app)
    assert "the run would have" in await error_of(run := await client.start(order))
    assert (await run.status()).state == "failed"
    assert 4 < len(booked) < 30
    assert sorted(undone) == sorted(booked)
