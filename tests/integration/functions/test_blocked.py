"""Code that cannot replay a run blocks it, and honest failures still end it."""

import asyncio
from dataclasses import dataclass

import pydantic
import pytest

import flo.testing
from flo import App, Context, NonRetryableError, StepError, ValidationError
from flo.functions._history.reasons import reasons
from flo.functions._runtime.worker import blocked
from tests.integration.functions.kit import PATIENCE_S, error_of, in_state, seen
from tests.support.deploys import serve_ready
from tests.support.editions import both_editions


@dataclass
class Parcel:
    id: int


@dataclass
class NewParcel:
    id: int
    carrier: str


class Weight(pydantic.BaseModel):
    grams: int = pydantic.Field(exclude=True)


async def weigh() -> Weight:
    return Weight(grams=1)


@pytest.fixture(autouse=True)
def quick_looks(monkeypatch):
    monkeypatch.setattr(blocked, "LOOK_EVERY_S", 0.05)


@pytest.fixture
def no_timed_tries(monkeypatch):
    monkeypatch.setattr(blocked, "_PAUSE_MS", 3_600_000)


def app_of(code, edition=2, **options):
    app = App(edition=edition)
    app.function(name="order", **{"backoff": 0, **options})(code)
    return app


async def is_blocked(run):
    return (await seen(run, lambda details: details.status.blocked)).status


def shop(effects, edit="", edition=2):
    """An order that has passed a step, a message, an event and a call when it waits for `end`."""

    def kind(what):
        return NewParcel if edit == what else Parcel

    app = App(edition=edition)

    @app.function
    async def pack() -> kind("child"):
        return Parcel(1)

    async def ship() -> kind("result"):
        effects.append("ship")
        return Parcel(1)

    async def broken() -> None:
        raise NonRetryableError("a new step")

    async def wait(ctx):
        if edit == "branch":
            raise NonRetryableError("a new branch")
        await ctx.receive("end")

    @app.function(backoff=0)
    async def order(ctx: Context, parcel: kind("input")) -> None:
        await ctx.step(ship)
        ctx.compensate(effects.append, "recall")
        if edit == "raises":
            raise KeyError("setting")
        if edit == "inserted":
            await ctx.step(broken)
        try:
            await ctx.receive("label", kind("message"))
        except StepError:
            await ctx.options(name="complain").step(effects.append, "complain")
        await ctx.call(pack)
        async with asyncio.TaskGroup() as group:
            sleeping = group.create_task(ctx.sleep("1d"))
            await group.create_task(wait(ctx))
            sleeping.cancel()
        if await ctx.receive("verdict") != "good":
            raise NonRetryableError("returned")

    return app


async def waiting_order(node, client, effects, edition=2):
    async with node.serve(shop(effects, edition=edition)) as worker:
        await worker.announce()
        run = await client.start("order", {"id": 1})
        await run.send("label", {"id": 1})
        await seen(run, lambda it: it.status.state == "waiting" and it.status.waits == 2)
    await run.send("end")
    return run


@pytest.mark.usefixtures("no_timed_tries")
@pytest.mark.parametrize(
    ("edition", "edit", "reason"),
    [
        (2, "input", "input, which an earlier version accepted"),
        (2, "result", "cannot read step 0 (step:ship#1)"),
        (2, "message", "cannot read step 2 (receive:label#1)"),
        (1, "message", "cannot read step 2 (receive:label#1)"),
        (2, "child", "(call:pack#1)"),
        (2, "raises", "KeyError: 'setting'"),
        (2, "inserted", "asks for the new step step:broken#1 first"),
        (1, "inserted", "a new step"),
        (1, "raises", "KeyError: 'setting'"),
        (1, "branch", "a new branch"),
        (2, "branch", "a new branch"),
    ],
)
@pytest.mark.extended(after=2)
async def test_a_bad_deploy_blocks_and_fitting_code_beside_it_goes_on(
    node, client, edition, edit, reason
):
    effects = []
    run = await waiting_order(node, client, effects, edition)
    before = (await run.details()).steps
    node.serve(shop(effects, edit, edition))
    status = await is_blocked(run)
    assert reason in status.blocked
    assert (status.state, status.failures) == ("delayed", 0)
    assert reason in reasons(await run.details())[0]
    assert await run.resume()
    await is_blocked(run)
    assert (await run.details()).steps[: len(before)] == before
    await run.send("verdict", "good")
    node.serve(shop(effects, edition=edition))
    await run.result(PATIENCE_S)
    assert effects == ["ship"]
    assert "run.blocked" in [entry.type for entry in await run.history()]


@both_editions
async def test_a_failure_after_a_deploy_was_taken_back_compensates(node, client, edition):
    effects = []
    run = await waiting_order(node, client, effects, edition)
    async with node.serve(shop(effects, "inserted", edition)):
        await is_blocked(run)
    await run.send("verdict", "bad")
    node.serve(shop(effects, edition=edition))
    assert "returned" in await error_of(run)
    assert effects == ["ship", "recall"]


@pytest.mark.usefixtures("no_timed_tries")
async def test_each_worker_tries_each_run_once(node, client):
    tries = []

    async def good(ctx: Context) -> None:
        await ctx.receive("go")

    async def bad(ctx: Context) -> None:
        tries.append(ctx.run_id)
        raise KeyError

    async with node.serve(app_of(good)) as worker:
        await worker.announce()
        runs = [await client.start("order") for _ in range(12)]
        for run in runs:
            await in_state(run, "waiting")
    for run in runs:
        await run.send("go")
    for _ in range(3):
        node.serve(app_of(bad), concurrency=2)
    for run in runs:
        await seen(run, lambda it, run=run: it.status.blocked and tries.count(run.id) >= 3)
    assert await runs.pop().cancel()
    node.serve(app_of(good))
    await asyncio.gather(*[run.result(PATIENCE_S) for run in runs])
    assert len(tries) < 48, "36, unless a worker took seconds to take a run that it had asked for"


@both_editions
async def test_a_failure_after_a_dropped_step_or_a_bad_message_ends_the_run(node, client, edition):
    async def old(ctx: Context) -> None:
        await ctx.step(abs, 1)
        await new(ctx)

    async def new(ctx: Context) -> None:
        with pytest.raises(StepError):
            await ctx.receive("first", int)
        try:
            await ctx.receive("second", int)
        except StepError as error:  # Edition 2 would skip the message without this.
            raise NonRetryableError(str(error)) from None

    async with node.serve(app_of(old, edition)) as worker:
        await worker.announce()
        run = await client.start("order")
        await run.send("first", "no number")
        await seen(run, lambda it: it.status.state == "waiting" and it.status.step_count == 3)
    node.serve(app_of(new, edition))
    await run.send("second", "none either")
    assert "second" in await error_of(run)


async def test_a_failure_beside_a_branch_that_is_slower_in_a_replay_ends_the_run(node, client):
    sent = []

    async def send(run_id: str) -> None:
        await seen(client.runs.get(run_id), lambda it: it.status.waits)
        sent.append(await client.runs.get(run_id).send("go"))

    async def slower(ctx):
        if sent:
            await asyncio.Event().wait()
        await ctx.step(send, ctx.run_id)

    async def failing(ctx):
        await ctx.receive("go")
        await seen(client.runs.get(ctx.run_id), lambda it: it.status.step_count > 1)
        raise OSError("honest")

    async def order(ctx: Context) -> None:
        await asyncio.gather(failing(ctx), slower(ctx))

    await node.serve(app_of(order, attempts=2)).announce()
    assert "honest" in await error_of(await client.start("order"))


@pytest.mark.parametrize(
    ("edition", "reason"),
    [(1, "the compensation 'recall'"), (2, "compensate recall#1), and the code skips that step")],
)
async def test_a_rollback_waits_for_the_code_of_an_undo(node, client, edition, reason):
    undone = []

    def release(*, has_undo):
        async def order(ctx: Context) -> None:
            ctx.options(name="refund").compensate(undone.append, "refund")
            if has_undo:
                ctx.options(name="recall").compensate(undone.append, "recall")
            await ctx.receive("go")
            raise NonRetryableError("returned")

        return app_of(order, edition)

    async with node.serve(release(has_undo=True)) as worker:
        await worker.announce()
        run = await client.start("order")
        await in_state(run, "waiting")
    await run.send("go")
    async with node.serve(release(has_undo=False)):
        assert reason in (await is_blocked(run)).blocked
    assert undone == []
    node.serve(release(has_undo=True))
    assert "returned" in await error_of(run)
    assert undone == ["recall", "refund"]


async def test_a_job_whose_input_an_earlier_attempt_has_read_is_blocked(node, client):
    async def old(parcel: Parcel) -> None:
        raise OSError

    async def new(parcel: NewParcel) -> None:
        pass

    async with node.serve(app_of(old, backoff="1h")) as worker:
        await worker.announce()
        run = await client.start("order", {"id": 1})
        await in_state(run, "delayed")
    node.serve(app_of(new))
    await node.clock.advance("1h")
    assert (await is_blocked(run)).failures == 1


@pytest.mark.parametrize(("edition", "failures"), [(1, 1), (2, 3)])
async def test_an_input_that_nobody_has_read_fails_its_run(node, client, edition, failures):
    async def order(parcel: NewParcel) -> None:
        pass

    await node.serve(app_of(order, edition, attempts=3)).announce()
    run = await client.start("order", {"id": 1})
    assert "carrier" in await error_of(run)
    assert (await run.status()).failures == failures


def test_a_test_without_a_server_tries_again_and_then_names_the_reason():
    def failing_in(replays):
        count = iter(range(100))

        async def order(ctx: Context) -> None:
            if next(count) in replays:
                raise OSError("the database is down")
            await ctx.sleep(1)

        return app_of(order, attempts=1).functions["order"]

    assert flo.testing.run(failing_in((1, 2))) is None
    with pytest.raises(ValidationError, match=r"would be blocked.*the database is down"):
        flo.testing.run(failing_in(range(1, 100)))


async def test_a_bad_message_before_a_step_with_failed_attempts_blocks_nothing(node, client):
    errors = [OSError()]

    async def complain() -> None:
        if errors:
            raise errors.pop()

    async def order(ctx: Context) -> None:
        try:
            await ctx.receive("label", int)
        except StepError:
            await ctx.step(complain)
        await ctx.receive("go")

    await node.serve(app_of(order)).announce()
    run = await client.start("order")
    await run.send("label", "no number")
    await seen(run, lambda it: it.status.state == "waiting" and it.status.step_count == 4)
    await run.send("go")
    ended = await seen(run, lambda it: it.status.blocked or it.status.ended)
    assert (ended.status.state, ended.status.blocked) == ("completed", None)


async def test_a_failure_beside_calls_that_register_undos_later_compensates(client):
    undone = []
    app = App(edition=2)

    @app.function
    async def book(ctx: Context, room: str) -> None:
        await ctx.receive("answer")

    async def booking(ctx, room):
        await ctx.call(book, room, key=room)
        ctx.compensate(undone.append, room)

    async def failing(ctx):
        await ctx.receive("go")
        raise OSError("honest")

    @app.function(attempts=2, backoff=0)
    async def order(ctx: Context) -> None:
        await asyncio.gather(booking(ctx, "a"), booking(ctx, "b"), failing(ctx))

    async def serve_all():
        while await serve_ready(client, order) + await serve_ready(client, book):
            pass

    run = await client.start(order)
    await serve_all()
    await run.send("go")
    await serve_all()
    for room in "ab":
        await (await client.start(book, room, key=room)).send("answer")
        await serve_all()
    status = await run.status()
    assert (status.state, status.blocked, undone) == ("failed", None, ["b", "a"])


async def test_a_run_whose_next_round_has_an_unreadable_input_is_blocked(client):
    async def old(ctx: Context, parcel: Parcel) -> None:
        ctx.continue_as_new(parcel)

    async def new(ctx: Context, parcel: NewParcel) -> None:
        pass

    run = await client.start(app_of(old).functions["order"], Parcel(1))
    for code in (old, new):
        await serve_ready(client, app_of(code).functions["order"])
    assert "carrier" in ((await run.status()).blocked or "")


@pytest.mark.parametrize(("edition", "undos"), [(1, ["refund"]), (2, [])])
async def test_a_result_that_could_never_be_read_ends_a_saga(client, edition, undos):
    """Edition 2 refuses the result, and waits for an operator instead."""
    undone = []

    async def order(ctx: Context) -> None:
        ctx.compensate(undone.append, "refund")
        await ctx.step(weigh)

    function = app_of(order, edition, timeout="1h").functions["order"]
    run = await client.start(function)
    while await serve_ready(client, function):
        pass
    status = await run.status()
    assert (status.state, undone) == ("failed" if edition == 1 else "delayed", undos)
    assert ("waits for an operator" in (status.blocked or "")) == (edition == 2)


@pytest.mark.parametrize("edition", [1, 2])
async def test_a_new_failure_in_a_finished_branch_of_a_saga_blocks(client, edition):
    undone, edits = [], []

    async def bill(ctx):
        await ctx.step(abs, 1)
        ctx.compensate(undone.append, "refund")
        if edits:
            raise NonRetryableError("a bad deploy")

    async def ship(ctx):
        await ctx.receive("packed")
        await ctx.receive("delivered")

    async def order(ctx: Context) -> None:
        await asyncio.gather(bill(ctx), ship(ctx))

    function = app_of(order, edition).functions["order"]
    run = await client.start(function)
    await serve_ready(client, function)
    await run.send("packed")
    await serve_ready(client, function)
    edits.append("deployed")
    await run.send("delivered")
    await serve_ready(client, function)
    assert undone == []
    assert "a bad deploy" in (await run.status()).blocked


async def test_a_saga_compensates_if_the_stored_definition_has_fewer_attempts(client):
    undone = []

    async def order(ctx: Context) -> None:
        ctx.compensate(undone.append, "refund")
        raise OSError("honest")

    run = await client.start(app_of(order, attempts=3).functions["order"])
    while await serve_ready(client, app_of(order, 2).functions["order"]):
        pass
    assert ((await run.status()).state, undone) == ("failed", ["refund"])


async def blocked_by_an_error(client, edition, errors, undone):
    """A saga whose code outside steps raises the first of `errors` while there is one."""

    async def order(ctx: Context) -> None:
        if errors:
            raise errors[0]
        ctx.compensate(undone.append, "refund")
        await asyncio.gather(ctx.receive("go"), ctx.receive("on"), ctx.receive("end"))

    function = app_of(order, edition).functions["order"]
    run = await client.start(function)
    await serve_ready(client, function)
    await run.send("go")
    errors.append(OSError("the database is down"))
    await serve_ready(client, function)
    assert "the database is down" in (await run.status()).blocked
    return function, run


@pytest.mark.parametrize("edition", [1, 2])
async def test_a_run_goes_on_by_itself_after_a_passing_error_outside_steps(node, client, edition):
    errors = []
    function, run = await blocked_by_an_error(client, edition, errors, [])
    errors.clear()
    await node.clock.jump("2s")
    await serve_ready(client, function)
    assert (await run.status()).state == "waiting"
    # A later error begins a new block, although the run has stored no step in between.
    await node.clock.jump("8d")
    errors.append(OSError())
    await run.send("on")
    await serve_ready(client, function)
    status = await run.status()
    assert (status.state, status.failures) == ("delayed", 0)


@pytest.mark.parametrize("edition", [1, 2])
async def test_a_lasting_error_outside_steps_never_fails_the_run(node, client, edition):
    errors, undone = [], []
    function, run = await blocked_by_an_error(client, edition, errors, undone)
    await node.clock.jump("30d")
    assert await serve_ready(client, function)
    assert "the database is down" in (await run.status()).blocked
    errors.clear()
    for name in "on", "end":
        await run.send(name)
    await node.serve(app_of(function._code, edition)).announce()
    await run.result(PATIENCE_S)
    assert undone == []
