"""An endpoint gives runs of edition 2 the same behaviour as a worker."""

from contextlib import AsyncExitStack

import pytest

from flo import App, Context
from flo.functions._store import leases
from tests.integration.functions.hotel import Hotel
from tests.integration.functions.kit import PATIENCE_S, error_of
from tests.integration.functions.lasting_work import Work, define
from tests.support.shop import reason_of, shop, waiting, waits_for
from tests.support.waiting import until


@pytest.fixture
def log():
    return []


@pytest.fixture
async def deploy(client, port, log):
    """Replaces the endpoint behind the URL."""
    endpoints = []

    async def deploy(**options):
        await lifespan.aclose()
        endpoints.append(client.new_endpoint(shop(log, **options), url=port.url, unsigned=True))
        await lifespan.enter_async_context(endpoints[-1].lifespan())

    async def newest(scope, receive, send):
        await endpoints[-1](scope, receive, send)

    async with port.serving(newest), AsyncExitStack() as lifespan:
        await deploy()
        yield deploy


async def test_a_mismatch_blocks_until_a_deploy_or_an_accept(client, deploy, log, monkeypatch):
    monkeypatch.setattr("flo.functions._runtime.worker.blocked._PAUSE_MS", 3_600_000)
    runs = [await waiting(client, "order") for _ in range(2)]
    await deploy(has_fee=True)
    for run in runs:
        await run.send("go")
        assert "with other arguments" in await reason_of(run)
    await runs[0].accept(0)
    assert await runs[0].result(PATIENCE_S) == "goods"
    assert await reason_of(runs[1])
    await deploy()
    assert await runs[1].result(PATIENCE_S) == "goods"
    assert log == ["goods", "goods"]


async def test_a_run_that_an_old_instance_blocks_again_still_ends(client, port, log, monkeypatch):
    monkeypatch.setattr("flo.functions._runtime.worker.blocked._PAUSE_MS", 3_600_000)
    monkeypatch.setattr("flo.functions._runtime.worker.blocked.LOOK_EVERY_S", 0.02)
    old, new = (
        client.new_endpoint(shop(log, has_fee=has_fee), url=port.url, unsigned=True)
        for has_fee in (True, False)
    )
    instances = [new, *[old] * 5]

    async def balancer(scope, receive, send):
        await (instances.pop(0) if instances else new)(scope, receive, send)

    async with port.serving(balancer), old.lifespan():
        run = await waiting(client, "order")
        await run.send("go")
        assert await reason_of(run)
        async with new.lifespan():
            assert await run.result(PATIENCE_S) == "goods"
    assert (instances, log) == ([], ["goods"])


async def test_waits_see_early_events_each_once(node, client, deploy):
    await client.emit("paid", 0)
    await node.clock.jump("1s")
    run = await client.start("collect", delay="1h")
    await client.emit("paid", 1)
    await client.emit("paid", 2)
    await node.clock.jump("1h")
    await waits_for(run, "go")
    await run.send("go")
    await waits_for(run, "paid")
    await client.emit("paid", 3)
    assert await run.result(PATIENCE_S) == [1, 2, 3]


async def test_a_cancel_compensates(client, deploy, log):
    run = await waiting(client, "trip")
    await run.cancel("no need")
    assert await error_of(run) == "no need"
    assert ((await run.status()).state, log) == ("cancelled", ["a", "b", "-b", "-a"])


async def test_a_step_that_runs_at_the_cancel_is_undone(client, port, monkeypatch):
    monkeypatch.setattr(leases, "_TOUCH_EVERY_S_MAX", 0.02)
    app, hotel = App(edition=2), Hotel()

    @app.function
    async def trip(ctx: Context) -> None:
        ctx.compensate(hotel.unbook, await ctx.step(hotel.book, "a"))
        await ctx.receive("go")

    async with port.serving(client.new_endpoint(app, url=port.url, unsigned=True), lifespan="on"):
        run = await client.start(trip)
        await until(lambda: hotel.log)
        await run.cancel("no need")
        hotel.may_answer.set()
        assert await error_of(run) == "no need"
    assert hotel.log == ["+a", "-a"]


async def test_a_run_continues_as_new_with_its_messages(client, deploy, log):
    run = await client.start("rounds", [])
    for word in "a", "b", "end":
        await run.send("word", word)
    assert await run.result(PATIENCE_S) == ["a", "b"]
    assert log == ["a", "b", "end"]


async def test_the_next_run_of_a_key_waits_for_cancelled_code(client, port, monkeypatch):
    monkeypatch.setattr(leases, "_TOUCH_EVERY_S_MAX", 0.02)
    app, work = App(edition=2), Work()
    function = define(app, work, "job", concurrency=1)
    endpoint = client.new_endpoint(app, url=port.url, unsigned=True)
    async with port.serving(endpoint), endpoint.lifespan():
        try:
            first = await client.start(function)
            await until(lambda: work.log)
            await first.cancel()
            second = await client.start(function)
            await until(lambda: work.has_seen_cancel)
            assert (await second.status()).state == "delayed"
        finally:
            work.end()
        await second.result(PATIENCE_S)
    assert work.log == ["begin", "end", "begin"]
