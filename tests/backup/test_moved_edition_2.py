"""Runs of edition 2 behave the same after an import, and after a restore into more partitions."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from tests.access.kit import running
from tests.backup.restore_kit import back_up, client_of, restored
from tests.integration.functions.kit import PATIENCE_S, error_of, seen
from tests.support.deploys import serve_ready
from tests.support.shop import reason_of, shop, waiting, waits_for, working
from tests.support.waiting import until


async def leave_runs(client, log):
    """Returns their ids, by what is special about them."""
    runs = {}
    async with working(client, shop(log)):
        for name in "marked", "blocked", "accepted":
            runs[name] = await waiting(client, "order")
        for name in "guarded", "stopped":
            runs[name] = await waiting(client, "trip")
        await client.emit("paid", 0)
        runs["continued"] = await client.start("rounds", [])
        await runs["continued"].send("word", "one")
        await seen(runs["continued"], lambda details: details.notes)
        await waits_for(runs["continued"], "word")
        runs["early"] = await waiting(client, "collect")
        await client.emit("paid", 1)
        await waits_for(runs["early"], "go")
    async with working(client, shop(log, has_fee=True)):
        for name in "blocked", "accepted":
            await runs[name].send("go")
            await reason_of(runs[name])
    await runs["accepted"].accept(0)
    await runs["stopped"].cancel("before")
    runs["untaken"] = await client.start("collect")
    await client.emit("paid", 2)
    log.clear()
    return {name: run.id for name, run in runs.items()}


@asynccontextmanager
async def imported(nodes, client, directory):
    objects = [each async for each in client.export()]
    async with running(directory / "new") as new, client_of(new) as other:
        assert not (await other.import_objects(objects, source="old")).problems
        yield other


@asynccontextmanager
async def repartitioned(nodes, client, directory):
    await back_up(nodes, directory / "backups")
    arguments = (directory / "backups", "--partitions", 4)
    async with restored(arguments, directory / "new") as new, client_of(new) as other:
        yield other


@pytest.mark.parametrize("moved", [imported, repartitioned])
async def test_moved_runs_go_on_as_they_would_have(tmp_path, monkeypatch, moved):
    monkeypatch.setattr("flo.functions._runtime.worker.blocked._PAUSE_MS", 3_600_000)
    monkeypatch.setattr("flo.functions._runtime.worker.blocked.LOOK_EVERY_S", 0.05)
    log = []
    async with running(tmp_path / "old") as nodes, client_of(nodes) as old:
        ids = await leave_runs(old, log)
        reason = await reason_of(old.runs.get(ids["blocked"]))
        async with moved(nodes, old, tmp_path) as client:
            runs = {name: client.runs.get(each) for name, each in ids.items()}
            assert (await runs["blocked"].status()).blocked == reason
            async with working(client, shop(log, has_fee=True)):
                assert await runs["accepted"].result(PATIENCE_S) == "goods"
                await runs["marked"].send("go")
                assert "with other arguments" in await reason_of(runs["marked"])

                assert await error_of(runs["stopped"]) == "before"
                await runs["guarded"].cancel("after")
                assert await error_of(runs["guarded"]) == "after"
                for name in "stopped", "guarded":
                    assert (await runs[name].status()).state == "cancelled"

                for word in "two", "end":
                    await runs["continued"].send("word", word)
                assert await runs["continued"].result(PATIENCE_S) == ["one", "two"]

                for name in "early", "untaken":
                    await runs[name].send("go")
                    await waits_for(runs[name], "paid")
                for number in 3, 4:
                    await client.emit("paid", number)
                assert await runs["early"].result(PATIENCE_S) == [1, 2, 3]
                assert await runs["untaken"].result(PATIENCE_S) == [2, 3, 4]
            async with working(client, shop(log)):
                for name in "marked", "blocked":
                    assert await runs[name].result(PATIENCE_S) == "goods"
    assert log == ["-b", "-a", "-b", "-a", "two", "end"]


@pytest.mark.parametrize("moved", [imported, repartitioned])
@pytest.mark.parametrize("hangs", ["b", "-a"], ids=["in a step", "in an undo"])
async def test_a_cancelled_run_that_a_worker_holds_ends_its_rollback(tmp_path, moved, hangs):
    before, after = [], []
    async with running(tmp_path / "old") as nodes, client_of(nodes) as old:
        function = shop(before, hangs=[hangs]).functions["trip"]
        run = await old.start(function)

        async def serve():
            while True:
                await serve_ready(old, function)

        async with asyncio.TaskGroup() as tasks:
            serving = tasks.create_task(serve())
            if hangs == "b":
                await until(lambda: "b" in before)
                await seen(run, lambda details: details.steps)
            else:
                await waits_for(run, "go")
            await run.cancel("no need")
            await until(lambda: hangs in before)
            if hangs == "-a":
                await seen(run, lambda details: details.steps[-1].id.startswith("@undo"))
            serving.cancel()
        assert (await run.status()).state == "running"
        async with moved(nodes, old, tmp_path) as client, working(client, shop(after)):
            run = client.runs.get(run.id)
            assert await error_of(run) == "no need"
            undone = ["b", "-b", "-a"] if hangs == "b" else ["-a"]
            assert ((await run.status()).state, after) == ("cancelled", undone)
