"""Runs that meet edited code: what blocks them, the ways out, and the check before a deploy."""

import asyncio
import json
from contextlib import suppress

import pytest
from click.testing import CliRunner

import flo.sync
import flo.testing
from flo import App, StepError, ValidationError
from flo.cli import main
from flo.functions._runtime.determinism import checking
from flo.functions._runtime.durable import replay
from flo.functions._store.gateway import Gateway
from flo.functions._store.step_fingerprints import StepFingerprints
from flo.wire.messages.run import RunTaskReport
from tests.integration.functions.edited_orders import app_of, charge, done, fee_and_goods, goods
from tests.support.deploys import serve_ready
from tests.support.waiting import until

jobs = App("shop", edition=2)


async def notify() -> None:
    done.append("notify")


@jobs.function(attempts=1)
async def job(what: str) -> str:
    if what == "bad":
        raise OSError(what)
    return what


@pytest.fixture(autouse=True)
def _forget():
    done.clear()


@pytest.fixture
def play(node, client):
    async def play(code, edition=2):
        """Serves the run until it rests, and its calls."""
        await node.clock.jump("2h")
        function = app_of(code, edition).functions["order"]
        await serve_ready(client, function)
        while await serve_ready(client, job):
            await serve_ready(client, function)

    return play


@pytest.fixture
def begun(client, play):
    async def begun(code, edition=2):
        """A run that has done `code`, and is ready."""
        await client.new_worker(jobs).announce()
        run = await client.start(app_of(code, edition).functions["order"])
        await play(code, edition)
        assert (await run.status()).state == "waiting"
        await run.send("go")
        done.clear()
        return run

    return begun


async def reason_of(run):
    details = await run.details()
    assert (details.status.state, details.status.failures) == ("delayed", 0)
    return details.status.blocked


async def notified(ctx):
    await ctx.step(notify)
    await goods(ctx)


async def nothing(ctx):
    pass


async def compensate(ctx, what):
    ctx.compensate(charge, what)


async def enqueue(ctx, what):
    ctx.outbox.queue.enqueue("mail", what)


OPERATIONS = {
    "step:charge": lambda ctx, what: ctx.step(charge, what),
    "step:<lambda>": lambda ctx, what: ctx.step(
        (lambda: charge("fee")) if what == "fee" else (lambda: charge("goods"))
    ),
    "call:job#1)": lambda ctx, what: ctx.call(job, what),
    "call:job#1.0": lambda ctx, what: ctx.map(job, [what]),
    "post:start job": lambda ctx, what: ctx.start(job, what),
    "post:emit paid": lambda ctx, what: ctx.emit("paid", what),
    "post:queue.enqueue": enqueue,
    "compensate charge": compensate,
}


async def test_an_operation_before_its_like_blocks_until_the_code_is_back(client, begun, play):
    for name, operation in OPERATIONS.items():

        async def old(ctx, operation=operation):
            await operation(ctx, "goods")

        async def new(ctx, operation=operation):
            ctx.outbox.kv.put("early", b"1")
            await operation(ctx, "fee")
            await operation(ctx, "goods")

        run = await begun(old)
        await play(new)
        reason = await reason_of(run)
        assert name in reason
        assert "with other arguments" in reason
        assert f"flo run accept {run.id} 0" in reason
        await play(old)
        assert (await run.status()).state == "completed"
        assert (done, await client.kv.get("early")) == ([], None)


@pytest.mark.parametrize(
    ("edit", "said", "after_accept"),
    [
        ("argument", "with other arguments", []),
        ("insert", "the new step step:notify#1", ["notify"]),
        ("delete", "skips that step", []),
    ],
)
async def test_a_blocking_function_is_blocked_too(client, edit, said, after_accept):
    inside = []

    def function_with(edit):
        @App("shop", edition=2).function
        def order(ctx: flo.sync.Context) -> None:
            inside.append(None)
            try:
                ctx.compensate(charge, "refund")
                if edit == "insert":
                    ctx.step(notify)
                if edit != "delete":
                    ctx.step(charge, "fee" if edit == "argument" else "goods")
                ctx.receive("go")
            except Exception:
                ctx.step(charge, "handler")
            finally:
                inside.pop()

        return order

    old, new = function_with(""), function_with(edit)
    runs = [await client.start(old) for _ in range(2)]
    await serve_ready(client, old)
    done.clear()
    for run in runs:
        await run.send("go")
    await serve_ready(client, new)
    for run in runs:
        reason = await reason_of(run)
        assert said in reason
        assert reason.endswith(f"flo run accept {run.id} 1")
    await until(lambda: not inside)
    assert done == []
    await runs[0].accept(1)
    await serve_ready(client, new)
    await runs[1].resume()
    await serve_ready(client, old)
    assert [(await run.status()).state for run in runs] == ["completed"] * 2
    assert done == after_accept


async def test_no_branch_begins_before_all_are_compared(begun, play):
    async def long(ctx, last):
        for what in "a", "b", last:
            await ctx.step(charge, what)

    async def old(ctx):
        await asyncio.gather(goods(ctx), long(ctx, "c"))

    async def new(ctx):
        await asyncio.gather(goods(ctx), ctx.step(notify), long(ctx, "d"))

    run = await begun(old)
    await play(new)
    assert "long()#1/step:charge#3" in await reason_of(run)
    assert done == []


async def test_an_inserted_step_runs_once_the_stored_one_is_accepted(begun, play):
    run = await begun(goods)
    with pytest.raises(ValidationError, match="the run is not blocked on step 0"):
        await run.accept(0)
    for _ in range(2):
        await play(notified)
    reason = await reason_of(run)
    assert "step 0 (step:charge#1 of " in reason
    assert "the new step step:notify#1" in reason
    assert (done, (await run.status()).step_count) == ([], 3)
    await run.accept(0, "meant so")
    assert (await run.status()).state == "ready"
    # That does not accept other arguments.
    await play(fee_and_goods)
    assert "with other arguments" in await reason_of(run)
    await play(notified)
    assert (done, (await run.status()).state) == (["notify"], "completed")
    assert "meant so" in [entry.reason for entry in await run.history()]


async def test_a_deleted_step_and_other_arguments_can_be_accepted(begun, play):
    async def spelled(ctx):
        done.append(await ctx.step(charge, "GOODS"))

    for new, said, seen in (nothing, "skips that step", []), (spelled, "other arg", ["goods"]):
        run = await begun(goods)
        await play(new)
        assert said in await reason_of(run)
        await run.accept(0)
        await play(new)
        assert (done, (await run.status()).state) == (seen, "completed")


async def test_harmless_edits_go_on(begun, play):
    async def pay(item: str, currency: str = "EUR") -> str:
        raise AssertionError

    async def new(ctx):
        ctx.now()
        await ctx.options(name="charge").step(pay, item="goods")
        await ctx.step(notify)

    run = await begun(notified)
    await play(new)
    assert (done, (await run.status()).state) == ([], "completed")


async def test_steps_without_marks_are_not_compared(client, begun, play, monkeypatch):
    with monkeypatch.context() as old_worker:
        old_worker.setattr(StepFingerprints, "put", lambda *_: None)
        run = await begun(goods)
    report = await flo.testing.check(app_of(notified), client)
    assert (report.ok, report.unmarked) == (True, 1)
    await play(notified)
    assert (done, (await run.status()).state) == (["notify"], "completed")


def counting(count, changed=None):
    async def code(ctx):
        for number in range(count):
            await ctx.step(charge, "other" if number == changed else str(number))
            if number % 10 == 0:
                await ctx.checkpoint()

    return code


async def test_the_reports_of_a_long_run_do_not_grow(begun, monkeypatch):
    sizes, write = [], Gateway.write

    def measuring(self, body, slot):
        if isinstance(body, RunTaskReport):
            sizes.append(len(body.memo or b"") + sum(len(note.detail) for note in body.notes))
        return write(self, body, slot)

    monkeypatch.setattr(Gateway, "write", measuring)
    run = await begun(counting(1000))
    assert max(sizes) < 2100
    assert sum(sizes) < 1000 * len(sizes)
    assert not (await run.details()).notes
    assert "note" not in [entry.type for entry in await run.history()]


@pytest.mark.parametrize("is_in_memo", [False, True])
async def test_each_step_of_a_long_run_is_compared(client, begun, play, monkeypatch, is_in_memo):
    def longer(changed=None):
        async def code(ctx):
            await counting(450, changed)(ctx)
            await ctx.receive("go")

        return code

    with monkeypatch.context() as first_worker:
        if is_in_memo:
            first_worker.setattr(StepFingerprints, "page_out", lambda *_: (0, ()))
        run = await begun(counting(450))
    await play(counting(450, 7))
    assert "step:charge#8 " in await reason_of(run)
    await play(longer())
    await run.send("go")
    for changed in 0, 181, 182, 449:
        (problem,) = (await flo.testing.check(app_of(longer(changed)), client)).problems
        assert f"step:charge#{changed + 1} " in problem.reason
    await play(longer())
    assert (done, (await run.status()).state) == ([], "completed")


async def test_edition_1_notes_an_early_step_of_a_long_run_once(begun, play):
    async def new(ctx):
        await counting(250, 3)(ctx)
        await ctx.sleep(1)

    run = await begun(counting(250), 1)
    for _ in range(2):
        await play(new, 1)
    details = await run.details()
    assert (details.status.state, [it.kind for it in details.notes]) == ("completed", ["mismatch"])


def test_a_long_run_is_compared_without_a_server():
    replays = iter(range(100))

    async def code(ctx):
        await counting(250, 3 if next(replays) else None)(ctx)
        await ctx.sleep(1)

    with pytest.raises(ValidationError, match="with other arguments"):
        flo.testing.run(app_of(code).functions["order"])


async def test_edition_1_warns_and_notes_once(begun, play, caplog):
    async def new(ctx):
        await ctx.step(charge, "fee")
        await ctx.sleep(1)

    run = await begun(goods, 1)
    for _ in range(2):
        await play(new, 1)
    details = await run.details()
    (note,) = details.notes
    assert (details.status.state, note.kind) == ("completed", "mismatch")
    assert "step:charge#1" in note.detail
    assert caplog.text.count("with other arguments") == 1


async def test_the_abandoned_calls_of_a_failed_map_are_no_mismatch(client, play, node):
    async def code(ctx):
        with suppress(StepError):
            await ctx.map(job, ["bad", "a", "b"])
        await goods(ctx)

    function = app_of(code).functions["order"]
    run = await client.start(function)
    await serve_ready(client, function)
    await client.runs.get((await run.details()).steps[0].child).cancel()
    await node.clock.jump(1)
    await serve_ready(client, function)
    await run.send("go")
    await play(code)
    assert (done, (await run.status()).state) == (["goods"], "completed")


async def test_a_branch_that_waits_for_something_else_gets_time(begun, play, monkeypatch):
    monkeypatch.setattr(replay, "CATCH_UP_S", 0.01)
    gate = asyncio.Event()

    async def late(ctx):
        await gate.wait()
        await goods(ctx)

    async def opener(ctx):
        await ctx.step(notify)
        gate.set()

    async def old(ctx):
        await asyncio.gather(late(ctx), nothing(ctx))

    async def new(ctx):
        await asyncio.gather(late(ctx), opener(ctx))

    gate.set()
    run = await begun(old)
    gate.clear()
    await play(new)
    # The root's wait is stored too, and its branch is not the one that is late.
    assert "receive:go#1" in await reason_of(run)
    assert done == []
    await run.accept(1)
    await play(new)
    assert (done, (await run.status()).state) == (["notify"], "completed")


async def test_the_check_lists_what_a_deploy_would_do(client, begun, monkeypatch, caplog):
    async def posting(ctx):
        await goods(ctx)
        await ctx.start(job, "new")
        await ctx.emit("paid")

    async def hanging(ctx):
        await asyncio.Event().wait()

    async def broken(ctx):
        raise KeyError("typo")

    async def verdicts(app):
        calls = []
        report = await flo.testing.check(app, client, progress=lambda *each: calls.append(each))
        assert (report.checked, calls, report.ok) == (1, [(1, 1)], not report.problems)
        assert {each.id for each in report.problems} <= {run.id}
        return [each.verdict for each in report.problems]

    run = await begun(goods)
    before = await run.details()
    assert await verdicts(app_of(goods)) == await verdicts(app_of(goods, 1)) == []
    for code in fee_and_goods, notified, posting:
        assert await verdicts(app_of(code)) == ["blocks"]
        assert await verdicts(app_of(code, 1)) == ["repeats"]
    assert await verdicts(app_of(nothing, 1)) == []
    assert await verdicts(app_of(broken, 1)) == await verdicts(jobs) == ["blocks"]
    monkeypatch.setattr(checking, "REPLAY_S", 0.01)
    assert await verdicts(app_of(hanging)) == ["unknown"]
    assert (done, await run.details(), await client.runs.list(job)) == ([], before, [])
    assert not [each for each in caplog.records if each.name == "flo.worker"]


async def test_the_check_reads_inputs_and_versions_and_runs_no_job(node, client):
    await client.start(job, "bad")
    await client.start("job", 7)
    await client.start(app_of(goods, version=2).functions["order"])
    app = app_of(goods)
    app.function(name="job")(charge)

    def check():
        with flo.sync.FloClient(node.endpoint) as blocking:
            return flo.testing.check(app, blocking)

    report = await asyncio.to_thread(check)
    assert (report.checked, done) == (3, [])
    assert [(each.function, each.verdict) for each in report.problems] == [
        ("job", "fails"),
        ("order", "blocks"),
    ]
    with pytest.raises(ValidationError, match="expected a FloClient"):
        flo.testing.check(app, node.endpoint)


SHOP = """
from tests.integration.functions.edited_orders import app_of, fee_and_goods, goods
print("imported")
old, new = app_of(goods), app_of(fee_and_goods)
"""


async def test_the_commands(node, begun, play, tmp_path, monkeypatch):
    async def flo_json(*arguments):
        given = ["--host", node.endpoint, "--format", "json", *arguments]
        ran = await asyncio.to_thread(CliRunner().invoke, main, given)
        return ran.exit_code, json.loads(ran.stdout or ran.stderr)

    (tmp_path / "checked_shop.py").write_text(SHOP)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    run = await begun(goods)
    fine = {"ok": True, "checked": 1, "unmarked": 0, "problems": []}
    assert await flo_json("worker", "check", "checked_shop:old") == (0, fine)
    code, report = await flo_json("worker", "check", "checked_shop:new")
    (problem,) = report["problems"]
    assert (code, problem["id"], problem["verdict"]) == (1, run.id, "blocks")
    await play(fee_and_goods)
    assert await flo_json("run", "accept", run.id, "0") == (0, {"id": run.id, "accepted": 0})
    # The goods would now be a new step, before the stored wait.
    (problem,) = (await flo_json("worker", "check", "checked_shop:new"))[1]["problems"]
    assert "the new step step:charge#2" in problem["reason"]


OLD_WORKER = """
import asyncio, sys
import flo

app = flo.App("shop")  # no edition: 0.12 has none

async def charge(what: str) -> str:
    raise AssertionError("a stored step runs again")

@app.function
async def order(ctx: flo.Context) -> None:
    await ctx.step(charge, "goods")
    await ctx.receive("go")
    await ctx.step(len, "old")

async def main():
    async with flo.FloClient(sys.argv[1]) as client:
        run = client.runs.get(sys.argv[2])
        async with client.new_worker(app) as worker:
            working = asyncio.create_task(worker.start())
            await run.result(40)
        await working
        print([(step.name, step.child) for step in (await run.details()).steps])
        print(len(await run.history()) > 0)

asyncio.run(main())
"""


async def test_a_worker_of_0_12_serves_a_marked_run(node, client, begun, play, release_0_12):
    run = await begun(goods)
    await play(fee_and_goods)
    await node.clock.jump("2h")
    ran = await asyncio.to_thread(release_0_12.python, "-c", OLD_WORKER, node.endpoint, run.id)
    names = "charge", "go", "accept step 0", "accept arguments", "len"
    assert ran.stdout.splitlines() == [str([(each, None) for each in names]), "True"], ran.stderr
    # It has kept the marks.
    await run.retry(3)
    await play(fee_and_goods)
    assert "with other arguments" in await reason_of(run)
