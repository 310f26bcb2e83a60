"""When a saga has ended without success, every effect that began was undone after it ended, or the
run says which was not."""

import asyncio
import logging

import pytest

import flo.testing
from flo import App, Context, NonRetryableError, StepError, current_run
from flo.functions import blocking
from flo.functions._runtime.durable import children
from tests.property.sagas.bank import Bank
from tests.property.sagas.trial import Trial
from tests.property.sagas.world import simulated, start


@pytest.fixture(autouse=True)
def _no_tracebacks(caplog):
    caplog.set_level(logging.CRITICAL, "flo.worker")


@pytest.fixture
def app():
    return App("shop", edition=2)


@pytest.fixture
def bank():
    return Bank()


def kinds(bank):
    return [entry[1] for entry in bank.log]


@pytest.mark.parametrize("first", range(0, 1000, 25))
@pytest.mark.nightly(after=1)
def test_the_books_of_random_sagas_balance(first):
    for seed in range(first, first + 25):
        assert not Trial(seed).breaches, f"python -m tests.property.sagas {seed}"


@pytest.mark.parametrize(
    "seed", [670, 675, 1328, 20787], ids=["child", "caught map", "forced cancel", "second cancel"]
)
def test_they_balance_in_rare_cases(seed):
    assert not Trial(seed).breaches


@pytest.mark.parametrize("seed", [24437, 24677, 24905])
def test_a_failed_map_fails_at_the_same_point_in_each_replay(seed):
    assert not Trial(seed).breaches


@pytest.mark.parametrize("seed", range(12))
@pytest.mark.nightly
def test_they_balance_after_a_crash_at_every_report(seed):
    for crash in range(2, 2 * Trial(seed, set()).world.reports + 2):
        assert not Trial(seed, {crash}).breaches, crash


@pytest.mark.parametrize("seconds", [0, 1])
@pytest.mark.parametrize("form", ["declared", "before", "after"])
@simulated
async def test_a_step_with_an_undo_costs_at_most_one_more_commit(app, bank, form, seconds):
    async def plain(ctx):
        await ctx.step(bank.charge, "a")

    async def declared(ctx):
        await plain(ctx.options(undo=bank.refund_key))

    async def before(ctx):
        ctx.compensate(bank.refund_key)
        await plain(ctx)

    async def after(ctx):
        await plain(ctx)
        ctx.compensate(bank.refund_key)

    @app.function
    async def order(ctx: Context) -> None:
        ctx.compensate(bank.refund_key)
        for _ in range(10):
            await pay(ctx)

    reports = []
    for pay in (plain, {"declared": declared, "before": before, "after": after}[form]):
        world, run = await start(app, order, seconds=seconds)
        assert (await world.end_of(run)).state == "completed", pay
        reports.append(world.reports)
    assert reports[0] < reports[1] <= reports[0] + 10


@pytest.mark.parametrize("cut", ["first", "timeout", "asyncio.timeout"])
@simulated
async def test_the_undo_after_a_cut_step_gets_its_late_result(app, bank, cut):
    @app.function(attempts=1)
    async def order(ctx: Context) -> None:
        async with asyncio.timeout(1 if cut == "asyncio.timeout" else None):
            charge = ctx.options(timeout=1 if cut == "timeout" else None).step(bank.charge, "a")
            receipt = await (ctx.first(charge, ctx.sleep(1)) if cut == "first" else charge)
        if receipt is None:
            raise NonRetryableError("too slow")
        ctx.options(attempts=5).compensate(bank.refund_receipt, receipt)

    world, run = await start(app, order)
    assert (await world.end_of(run)).rollback == "finished"
    assert (kinds(bank), bank.standing) == (["charge", "refund"], {})


def test_a_def_function_undoes_the_loser_of_a_race(app, bank):
    @app.function
    def order(ctx: blocking.Context) -> None:
        def pay():
            ctx.compensate(bank.refund_receipt, ctx.step(bank.request, "a", 0.2))

        ctx.options(undo=bank.refund_key).step(bank.request, "b", 0)
        ctx.first(pay, lambda: ctx.step(bank.decline, 0.05))

    assert flo.testing.record(order).compensations == ["refund_receipt", "refund_key"]
    assert not bank.standing


@pytest.mark.parametrize("way", ["step", "call"])
@simulated
async def test_code_that_outlasts_the_wait_is_undone_when_the_rollback_continues(app, bank, way):
    charge = app.function(bank.charge)

    @app.function
    async def order(ctx: Context) -> None:
        undone = ctx.options(undo=bank.refund_key)
        await undone.step(bank.request, "quick", 0)
        await ctx.first(getattr(undone, way)(charge, "slow"), ctx.step(bank.decline, 1))

    world, run = await start(app, order, seconds=400)
    assert "still executing" in (await world.end_of(run)).not_undone
    assert kinds(bank) == ["charge", "refund"]
    assert await run.roll_back()
    assert (await world.end_of(run)).rollback == "finished"
    assert (kinds(bank), bank.standing) == (["charge", "refund"] * 2, {})
    assert not await run.roll_back()


@pytest.mark.parametrize("guards", [True, False])
@simulated
async def test_a_retry_restarts_only_after_the_refund_or_its_patch(app, bank, guards):
    @app.function(compensate_on_cancel=guards)
    async def order(ctx: Context) -> None:
        await ctx.options(undo=bank.refund_key).step(bank.charge, "a")
        await ctx.step(bank.decline, 0)

    bank.refuses_refunds = True
    world, run = await start(app, order)
    first = await world.end_of(run)
    assert first.not_undone == "refund_key failed: NonRetryableError: the bank is closed"
    await run.retry()
    assert (await world.end_of(run)).error == first.error
    assert len(bank.standing) == 2 - guards
    await run.patch((await run.details()).steps[-2].number, None)
    await run.retry()
    await world.end_of(run)
    assert len(bank.standing) == 3 - guards


@pytest.mark.parametrize(("fails", "after_s"), [(True, 3), (False, 62)])
@simulated
async def test_a_further_cancel_stops_only_a_failed_or_long_undo(app, fails, after_s):
    async def refund():
        await asyncio.sleep(2 if fails else 100)
        raise ConnectionError

    @app.function(deadline=1)
    async def order(ctx: Context) -> None:
        ctx.compensate(refund)
        await ctx.receive("paid")

    _, run = await start(app, order)
    await asyncio.sleep(after_s - 2 + fails)
    assert not await run.cancel()
    await asyncio.sleep(2)
    assert await run.cancel()
    assert (await run.status()).rollback == "unfinished"


@simulated
async def test_a_key_changes_only_with_the_round_or_a_discarded_result(app):
    keys = []

    async def charge() -> None:
        keys.append(current_run().idempotency_key)
        if len(keys) in (2, 3):
            raise ConnectionError

    @app.function(attempts=2)
    async def order(ctx: Context, is_again: bool | None) -> None:
        await ctx.step(charge)
        if not is_again:
            ctx.continue_as_new(True)

    world, run = await start(app, order)
    for from_step in (None, 0):
        await world.end_of(run)
        await run.retry(from_step)
    await world.end_of(run)
    assert [keys.index(each) for each in keys] == [0, 1, 1, 1, 4]


@simulated
async def test_the_next_run_of_a_key_waits_for_a_losing_thread(app, bank):
    @app.function(concurrency=1)
    async def race(ctx: Context) -> None:
        await ctx.first(ctx.step(bank.charge, "a"), ctx.sleep(0.1))

    world, _ = await start(app, race)
    await world.end_of(await world.start(race))
    await asyncio.sleep(3)
    assert bank.log[1][0] - bank.log[0][0] >= 3


def test_an_undo_that_cannot_take_the_arguments_is_refused_before_its_step(app, bank):
    @app.function
    async def order(ctx: Context) -> None:
        await ctx.options(undo=bank.refund_receipt).step(bank.request, "a", 0)

    assert "let it take the result, and then" in flo.testing.record(order).error
    assert not bank.log


async def crash_and_cancel(app, function):
    world, run = await start(app, function)
    await asyncio.sleep(1.5)
    world.crash()
    await run.cancel()
    return world, run


async def patch_and_continue(world, run, value=None):
    (step,) = [it for it in (await run.details()).steps[-3:] if it.id.startswith("@undo/@")]
    await run.patch(step.number, value)
    await run.roll_back()
    assert (await world.end_of(run)).rollback == "finished"


@pytest.mark.parametrize(("begin", "count"), [(start, 3), (crash_and_cancel, 1)])
@simulated
async def test_undos_before_the_steps_of_a_loop_get_their_keys(app, bank, begin, count):
    @app.function
    async def order(ctx: Context) -> None:
        for label in "abc":
            ctx.compensate(bank.refund_key)
            await ctx.step(bank.request, label, 3)
        raise NonRetryableError("no")

    world, run = await begin(app, order)
    assert (await world.end_of(run)).rollback == "finished"
    assert (kinds(bank), bank.standing) == (["charge"] * count + ["refund"] * count, {})


@pytest.mark.parametrize("form", ["cleans", "takes_result", "ambiguous"])
@simulated
async def test_a_step_between_two_undos_is_repeated_only_if_the_second_is_its_own(app, bank, form):
    async def clean_up(): ...

    @app.function
    async def cleans(ctx: Context) -> None:
        ctx.compensate(clean_up)
        await ctx.step(bank.request, "a", 3)
        ctx.compensate(bank.refund_key)
        await ctx.step(clean_up)

    @app.function
    async def takes_result(ctx: Context) -> None:
        ctx.compensate(clean_up)
        receipt = await ctx.step(bank.request, "a", 3)
        await clean_up()
        ctx.compensate(bank.refund_key, receipt)

    @app.function
    async def ambiguous(ctx: Context) -> None:
        ctx.compensate(clean_up)
        await ctx.step(bank.request, "a", 3)
        ctx.compensate(bank.refund_key)

    world, run = await crash_and_cancel(app, app.functions[form])
    found = (await world.end_of(run)).rollback, kinds(bank).count("charge"), len(bank.standing)
    assert found == (("unfinished", 1, 1) if form == "ambiguous" else ("finished", 2, 0))


@pytest.mark.parametrize("form", ["gather", "group", "caught"])
@simulated
async def test_a_charge_beside_a_failed_task_is_reported(app, bank, form):
    @app.function
    async def gather(ctx: Context) -> None:
        await asyncio.gather(ctx.step(bank.request, "a", 3), ctx.step(bank.decline, 1))
        ctx.compensate(bank.refund_label, "a")

    @app.function
    async def group(ctx: Context) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(ctx.step(bank.request, "a", 3))
            tasks.create_task(ctx.step(bank.decline, 1))
        ctx.compensate(bank.refund_label, "a")

    @app.function
    async def caught(ctx: Context) -> None:
        try:
            await asyncio.gather(ctx.step(bank.request, "a", 3), ctx.step(bank.decline, 1))
            ctx.compensate(bank.refund_label, "a")
        except StepError:
            ctx.compensate(bank.refund_label, "b")
            raise

    world, run = await start(app, app.functions[form])
    assert (await world.end_of(run)).not_undone.startswith("request: it has begun")
    await patch_and_continue(world, run)


@pytest.mark.parametrize("begin", [start, crash_and_cancel])
@simulated
async def test_undos_after_a_gather_share_no_key(app, bank, begin):
    keys = set()

    async def refund():
        keys.add(current_run().idempotency_key)

    @app.function
    async def order(ctx: Context) -> None:
        charges = ctx.step(bank.request, "a", 0), ctx.step(bank.request, "b", 3)
        await asyncio.gather(*charges, ctx.step(bank.decline, 0), return_exceptions=True)
        ctx.compensate(refund)
        ctx.compensate(refund)
        raise NonRetryableError("no")

    world, run = await begin(app, order)
    assert (await world.end_of(run)).rollback == "finished"
    assert len(keys | set(bank.standing)) == 4


@pytest.mark.parametrize("is_declared", [False, True])
@simulated
async def test_only_a_declared_undo_follows_the_rollback_of_a_child(app, bank, is_declared):
    @app.function
    async def child(ctx: Context) -> None:
        await ctx.options(undo=bank.refund_key).step(bank.request, "a", 0)
        await ctx.sleep(50)

    @app.function
    async def order(ctx: Context) -> None:
        await ctx.options(undo=bank.refund_key if is_declared else None).call(child)
        ctx.compensate(bank.refund_key)

    world, run = await crash_and_cancel(app, order)
    assert (await world.end_of(run)).rollback == "finished"
    assert kinds(bank).count("refund") == 1 + is_declared


@simulated
async def test_a_retry_reuses_a_keyed_child_only_if_it_has_no_undo(app, bank):
    pay = app.function(bank.charge)

    @app.function
    async def order(ctx: Context) -> None:
        await ctx.call(pay, "fee", key="fee")
        await ctx.options(undo=bank.refund_key).call(pay, "goods", key="goods")
        await ctx.step(bank.decline, 0)

    world, run = await start(app, order)
    for _ in range(2):
        await world.end_of(run)
        await run.retry()
    await world.end_of(run)
    assert (kinds(bank), bank.breaches) == (["charge"] + ["charge", "refund"] * 3, [])


@simulated
async def test_the_undo_after_a_helper_is_not_that_of_an_earlier_step(app, bank):
    async def pay(ctx):
        return await ctx.step(bank.charge, "a")

    @app.function
    async def order(ctx: Context) -> None:
        await ctx.step(bank.request, "mail", 3)
        receipt = await pay(ctx)
        ctx.compensate(bank.refund_receipt, receipt)

    world, run = await crash_and_cancel(app, order)
    assert ((await world.end_of(run)).not_undone, kinds(bank)) == (None, ["charge"])


@simulated
async def test_a_single_attempt_that_timed_out_is_reported_and_not_repeated(app, bank):
    @app.function
    async def order(ctx: Context) -> None:
        await ctx.options(attempts=1, timeout=2).step(bank.transaction, "a", 3)
        ctx.compensate(bank.refund_key)

    world, run = await start(app, order)
    assert ((await world.end_of(run)).rollback, kinds(bank)) == ("unfinished", ["charge"])


@pytest.mark.parametrize("result", [None, "receipt"])
@simulated
async def test_a_refused_repeat_is_reported_and_its_patch_is_the_result(app, bank, result):
    async def book() -> str:
        if bank.standing:
            raise NonRetryableError("already booked")
        return await bank.transaction("a", 2)

    @app.function
    async def order(ctx: Context) -> None:
        await ctx.step(book)
        ctx.compensate(bank.refund_key)

    world, run = await crash_and_cancel(app, order)
    assert "already booked" in (await world.end_of(run)).not_undone
    await patch_and_continue(world, run, result)
    assert kinds(bank).count("refund") == bool(result)


@simulated
async def test_a_cancel_during_the_backoff_after_a_lost_reply_refunds(app, bank):
    @app.function(backoff=(3600, 3600))
    async def order(ctx: Context) -> None:
        ctx.compensate(bank.refund_receipt, await ctx.step(bank.lose_reply, "a"))

    world, run = await crash_and_cancel(app, order)
    assert ((await world.end_of(run)).rollback, bank.standing) == ("finished", {})


@pytest.mark.parametrize(("seconds", "end"), [(90, ["refund"]), (400, [])])
@simulated
async def test_a_long_step_is_repeated_once(app, bank, seconds, end):
    async def provision() -> None:
        bank.charge("a")
        await asyncio.sleep(seconds)

    @app.function
    async def order(ctx: Context) -> None:
        await ctx.step(provision)
        ctx.compensate(bank.refund_key)

    world, run = await crash_and_cancel(app, order)
    assert (await world.end_of(run)).rollback == ("finished" if end else "unfinished")
    assert kinds(bank) == ["charge", "charge", *end]


@simulated
async def test_each_cut_step_costs_a_few_replays_under_a_timeout(app, bank):
    replays = []

    @app.function(timeout=100)
    async def order(ctx: Context) -> None:
        replays.append(None)
        for at in range(20):
            try:
                receipt = await ctx.options(timeout=1, attempts=1).step(bank.charge, str(at))
            except StepError:
                continue
            ctx.compensate(bank.refund_receipt, receipt)
        raise NonRetryableError("no")

    world, run = await start(app, order)
    assert ((await world.end_of(run)).rollback, len(bank.refunded)) == ("finished", 20)
    assert len(replays) < 5 * 20


@pytest.mark.parametrize("way", ["step", "call"])
@pytest.mark.parametrize("is_declared", [False, True])
@simulated
async def test_a_patch_settles_code_that_has_outlasted_the_wait(app, bank, way, is_declared):
    charge = app.function(bank.charge)

    async def pay(ctx):
        await getattr(ctx.options(undo=bank.refund_key if is_declared else None), way)(charge, "a")
        ctx.compensate(bank.refund_key)

    @app.function
    async def order(ctx: Context) -> None:
        await ctx.first(pay(ctx), ctx.step(bank.decline, 1))

    world, run = await start(app, order, seconds=400)
    await world.end_of(run)
    await patch_and_continue(world, run)
    assert "refund" not in kinds(bank)


@pytest.mark.parametrize("edition", [1, 2])
@simulated
async def test_only_edition_2_waits_for_a_first_undo_with_options(bank, edition):
    app = App("shop", edition=edition)

    async def pay(ctx):
        await ctx.step(bank.transaction, "a", 4)
        ctx.options(attempts=2).compensate(bank.refund_label, "a")

    @app.function
    async def order(ctx: Context) -> None:
        await asyncio.gather(pay(ctx), ctx.step(bank.decline, 1))

    world, run = await start(app, order)
    await world.end_of(run)
    assert kinds(bank) == ([] if edition == 1 else ["charge", "refund"])


@simulated
async def test_other_runs_share_the_replacement_of_a_refunded_child(app, bank):
    pay = app.function(keep=100)(bank.charge)

    @app.function
    async def order(ctx: Context, ships: bool | None) -> None:
        await ctx.options(undo=bank.refund_key).call(pay, "goods", key="goods")
        if not ships:
            raise NonRetryableError("sold out")

    world, run = await start(app, order)
    await world.end_of(run)
    for ships in (False, True, True):
        await asyncio.sleep(60)
        await world.end_of(await world.start(order, ships))
    assert kinds(bank) == ["charge", "refund"] * 2 + ["charge"]
    assert (len(bank.standing), bank.breaches, world.errors) == (1, [], [])


@simulated
async def test_a_replacement_that_outlasts_the_refunded_child_is_still_shared(app, bank):
    @app.function(keep=100)
    async def pay(ctx: Context, label: str) -> None:
        await ctx.step(bank.charge, label)
        await ctx.sleep(400)

    async def refund(_result, _label) -> None: ...

    @app.function
    async def order(ctx: Context, ships: bool | None) -> None:
        await ctx.options(undo=refund).call(pay, "goods", key="goods")
        if not ships:
            raise NonRetryableError("sold out")

    world, run = await start(app, order)
    await world.end_of(run)
    await world.start(order, True)
    await asyncio.sleep(250)
    await world.end_of(await world.start(order, True))
    assert kinds(bank) == ["charge"] * 2


@pytest.mark.parametrize("depth", [1, 2])
@simulated
async def test_a_rollback_waits_for_the_code_of_an_early_child(app, bank, monkeypatch, depth):
    monkeypatch.setattr(children, "_COMPLETED_MAX", 2)

    @app.function
    async def child(ctx: Context, depth: int) -> None:
        if depth == 2:
            await ctx.call(child, 1)
        elif depth:
            await ctx.first(ctx.step(bank.charge, "a"), ctx.sleep(1))

    @app.function
    async def order(ctx: Context) -> None:
        ctx.compensate(bank.refund_label, "a")
        await ctx.map(child, [depth, 0, 0])
        raise NonRetryableError("no")

    world, run = await start(app, order, seconds=30)
    assert ((await world.end_of(run)).rollback, kinds(bank)) == ("finished", ["charge", "refund"])


@simulated
async def test_an_undo_that_reads_its_key_between_two_steps_is_reported(app, bank):
    async def validate(): ...

    @app.function
    async def order(ctx: Context) -> None:
        await ctx.step(validate)
        ctx.compensate(bank.refund_key)
        await ctx.step(bank.charge, "a")
        raise NonRetryableError("no")

    world, run = await start(app, order)
    assert not (await world.end_of(run)).not_undone
    assert "key of validate, but may belong to charge" in str(await run.details())
    assert kinds(bank) == ["charge", "refund"]


@pytest.mark.parametrize("is_retry", [False, True])
@simulated
async def test_the_reuse_of_a_compensated_child_is_noted(app, bank, is_retry):
    pay = app.function(bank.charge)

    @app.function(compensate_on_cancel=not is_retry)
    async def order(ctx: Context) -> None:
        ctx.compensate(bank.refund_receipt, await ctx.call(pay, "goods", key="goods"))
        await ctx.step(bank.decline, 0)

    world, run = await start(app, order)
    await world.end_of(run)
    assert "may have undone" not in str(await run.details())
    if is_retry:
        await run.retry()
    else:
        run = await world.start(order)
    await world.end_of(run)
    assert "may have undone" in str(await run.details())
    assert kinds(bank).count("charge") == 1


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("is_closed", [False, True])
@simulated
async def test_a_forgotten_await_is_noted(app, bank, is_closed):
    @app.function
    async def order(ctx: Context) -> None:
        undone = ctx.options(undo=bank.refund_key)
        for each in ctx.step(bank.charge, "a"), undone.call("f"), ctx.sleep(1), ctx.receive("paid"):
            if is_closed:
                each.close()
        await asyncio.gather(ctx.sleep(5), ctx.step(bank.charge, "b"))

    world, run = await start(app, order)
    assert (await world.end_of(run)).state == "completed"
    found = str(await run.details())
    assert "never awaited" not in found if is_closed else "executed: 4, such as 'charge'" in found
