"""The findings about work without progress: each appears, its advice is followed, and it ends."""

import asyncio
import json
from collections.abc import AsyncIterator

import pytest

from cluster.engine.host.inline import InProcessEngine
from cluster.findings.progress import LASTING_S
from flo import App, Context, FloClient, NackOptions, Run, RunFailedError
from flo.sync import FloClient as SyncClient
from tests.integration.kit import eventually
from tests.integration.monitor.watched import Watched, follow, serving


@pytest.fixture
async def client(one: Watched, soon: None, monkeypatch) -> AsyncIterator[FloClient]:
    monkeypatch.setattr("cluster.monitor.work_scan.STALLED_S", 0.1)
    for code in LASTING_S:
        monkeypatch.setitem(LASTING_S, code, 0)
    await one.start(1, engine=InProcessEngine)
    async with one.client(namespace="shop") as client:
        yield client


async def test_attempts_failing(one: Watched, client: FloClient) -> None:
    app, fixed, trying, ending = App(edition=2), asyncio.Event(), asyncio.Event(), asyncio.Event()
    error = "ConnectionError: the bank is down"

    async def charge() -> None:
        if not fixed.is_set():
            raise ConnectionError("the bank is down")
        trying.set()
        await ending.wait()

    @app.function(attempts=1000, backoff=("10ms", "500ms"))
    async def pay(ctx: Context) -> None:
        await ctx.step(charge)
        await ctx.sleep("1h")

    def blocking_error() -> str | None:
        with SyncClient(one.endpoints, namespace="shop") as blocking:
            return blocking.runs.get(run.id).status().error

    async with serving(client, app):
        run = await client.start(pay)
        async with one.finding("attempts_failing", f"step charge, last with {error}") as found:
            assert (found["function"], found["run"]) == ("pay", run.id)
            assert "in charge" in (await run.status()).traceback
            assert "in charge" in await follow(one, found, "show")
            assert await asyncio.to_thread(blocking_error) == error
            assert [each.error for each in await client.runs.list(pay)] == [error]
            fixed.set()
            await trying.wait()
            assert (await run.status()).error == error, "also during the next attempt"
            ending.set()
        assert (await run.status()).error is None


async def test_a_postponed_job_is_named_and_frees_its_slot(one: Watched, client: FloClient) -> None:
    app = App(edition=2)

    @app.function(concurrency=2)
    async def send(queue: str) -> None:
        await client.queue.enqueue_batch(queue, [b"a", b"b"])

    await client.queue.set_limits("narrow", max_messages=2)
    await client.queue.enqueue("narrow", b"")
    async with serving(client, app):
        first, second, other = [await client.start(send, to) for to in ("narrow", "narrow", "wide")]
        await other.result(timeout=20)
        async with one.finding("attempts_failing", "without using an attempt"):
            assert "max_messages=2" in (await first.status()).error
            await client.queue.set_limits("narrow", max_messages=0)
        await second.result(timeout=20)


async def test_compensation_failed(one: Watched, client: FloClient) -> None:
    app = App(edition=2)

    async def refund() -> None:
        raise ConnectionError("the bank is down")

    @app.function(attempts=1)
    async def pay(ctx: Context) -> None:
        ctx.compensate(refund)
        raise ValueError("sold out")

    async with serving(client, app):
        run = await client.start(pay)
        async with one.finding("compensation_failed", f"{run.id}, refund with Conn") as found:
            await eventually("the run has failed", lambda: one.findings("function_failing"))
            assert "flo run retry" not in str(await one.findings("function_failing"))
            await follow(one, found, "patch")
        async with one.finding("rollback_unfinished", run.id):
            await follow(one, found, "rollback")
        assert await _end_of(run) == ("failed", "finished")
        await eventually("the run has failed", lambda: one.findings("function_failing"))
        assert "flo run retry" in str(await one.findings("function_failing"))


async def _end_of(run: Run) -> tuple[str, str | None]:
    with pytest.raises(RunFailedError):
        await run.result(timeout=20)
    return (status := await run.status()).state, status.rollback


async def _waiting_saga(client: FloClient, refunds: list[int]) -> tuple[App, Run]:
    """Its worker has stopped."""
    app = App("shop", edition=2)

    @app.function(name="pay", deadline="1h")
    async def pay(ctx: Context) -> None:
        ctx.compensate(refunds.append, 1)
        await ctx.receive("never", int)

    async def is_waiting() -> bool:
        return (await run.status()).state == "waiting"

    async with serving(client, app):
        run = await client.start(pay)
        await eventually("the run waits", is_waiting)
    return app, run


async def test_rollback_unfinished(one: Watched, client: FloClient) -> None:
    async def flo_run(*arguments: str, exit_code: int = 0) -> str:
        ran = await one.flo("run", *arguments, "-n", "shop")
        assert ran.exit_code == exit_code, ran.output
        return ran.output

    app, run = await _waiting_saga(client, refunds := [])
    assert "has no unfinished rollback" in await flo_run("rollback", run.id, exit_code=1)
    await flo_run("cancel", run.id)
    assert "ends after that: --force" in await flo_run("cancel", run.id, exit_code=1)
    assert "single run" in await flo_run("cancel", "--function", "pay", "--force", exit_code=2)
    await flo_run("cancel", run.id, "--force")
    assert "has ended already" in await flo_run("cancel", run.id, exit_code=1)
    assert (await flo_run("ls")).split()[-1] == "unfinished"
    async with serving(client, app):
        async with one.finding("rollback_unfinished", run.id) as found:
            shown = await follow(one, found, "show")
            assert "rollback  unfinished\nleft      the rollback was stopped" in shown
            await follow(one, found, "rollback")
        assert (await _end_of(run), refunds) == (("cancelled", "finished"), [1])
    retry = ("retry", "--state", "cancelled")
    assert f"{run.id} would start again" in await flo_run(*retry, "--dry-run")
    assert json.loads(await flo_run(*retry, "--format", "json"))["rolled_back"] == [run.id]


async def test_rollback_blocked(one: Watched, client: FloClient) -> None:
    _, run = await _waiting_saga(client, [])
    changed = App("shop", edition=2)

    @changed.function(name="pay")
    async def pay(ctx: Context) -> None:
        raise ValueError("a bad deploy")

    one.clocks[1].wall_ahead_s += 3700
    async with serving(client, changed), one.finding("rollback_blocked", run.id) as found:
        await follow(one, found, "cancel")
    assert (await _end_of(run))[1] == "unfinished"


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("rule", "words"),
    [({"concurrency": 1}, "the concurrency limit of 1"), ({"throttle": (1, "1h")}, "the throttle")],
)
async def test_runs_behind_limit(one: Watched, client: FloClient, rule: dict, words: str) -> None:
    async def wait(ctx: Context) -> None:
        await ctx.sleep("1h")

    old, new = App("shop", edition=2), App("shop", edition=2)
    function = old.function(**rule)(wait)
    new.function(version=2, concurrency=2)(wait)
    async with serving(client, old):
        runs = [await client.start(function) for _ in range(2)]
        async with one.finding("runs_behind_limit", words) as found:
            assert found["run"] == runs[1].id
            assert runs[0].id in await follow(one, found, "ls")
            await client.new_worker(new).announce()


@pytest.mark.nightly
@pytest.mark.parametrize("is_named", [False, True])
async def test_schedule_skipping(one: Watched, client: FloClient, is_named: bool) -> None:
    """It ends with the run, long before the schedule's next time."""
    app = App(edition=2)

    @app.function(name="hang", every=None if is_named else "1h")
    async def function(ctx: Context) -> None:
        await ctx.receive("never", int)

    async def has_skipped() -> bool:
        if await one.findings("schedule_skipping"):
            return True
        one.clocks[1].wall_ahead_s += 600
        return False

    async with serving(client, app):
        if is_named:
            await client.schedules.set(function, "ada", every="1h")
        await eventually("a time is skipped", has_skipped)
        async with one.finding("schedule_skipping", "function hang in namespace shop") as found:
            await follow(one, found, "cancel")


@pytest.mark.nightly
async def test_runs_stalled(one: Watched, client: FloClient) -> None:
    app, begun = App(edition=2), asyncio.Event()

    @app.function(lease="5s")
    async def function() -> None:
        begun.set()
        await asyncio.Event().wait()

    async with serving(client, app):
        run = await client.start(function)
        await begun.wait()
        one.clocks[1].wall_ahead_s += 61
        async with one.finding("runs_stalled", f"{run.id} is executing on worker") as found:
            assert run.id in await follow(one, found, "ls")
            await run.cancel()


def _with_number(found: dict) -> dict:
    return {"advice": found["advice"].replace(" N", " 10000000")}


@pytest.mark.nightly
async def test_namespace_full(one: Watched, client: FloClient) -> None:
    await client.kv.put("large", bytes(30_000))
    await one.order("namespace", "limit", "shop", "--max-bytes", "16KiB")
    async with one.finding("namespace_full", "shop has reached its limit of 16.0 KiB") as found:
        await follow(one, found, "usage")
        await follow(one, _with_number(found), "limit")
    await client.kv.put("more", b"")


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize(
    ("limit", "words"), [({"max_messages": 1}, "1 message"), ({"max_bytes": 8}, "8 bytes")]
)
async def test_queue_full(one: Watched, client: FloClient, limit: dict, words: str) -> None:
    await client.queue.set_limits("mail", **limit)
    seq = await client.queue.enqueue("mail", b"hello")
    async with one.finding("queue_full", f"has reached its limit of {words}"):
        await client.queue.dequeue("mail", 1)
        await client.queue.nack("mail", [seq], NackOptions(to_dlq=True))
    async with one.finding("queue_dead_letters", f"its limit of {words}") as found:
        await follow(one, found, "requeue")
    async with one.finding("queue_full", "queue mail in namespace shop") as found:
        await follow(one, _with_number(found), "limit")


@pytest.mark.nightly
async def test_queue_stalled(one: Watched, client: FloClient) -> None:
    await client.queue.enqueue("mail", b"hello")
    async with one.finding("queue_stalled", "no consumer") as found:
        await follow(one, found, "purge")


@pytest.mark.nightly
async def test_group_stalled(one: Watched, client: FloClient) -> None:
    await client.stream.append("facts", b"hello")
    await client.stream.group_create("facts", "audit")
    async with one.finding("group_stalled", "no consumer") as found:
        await follow(one, found, "delete")
