"""The engine as the worker of functions with endpoints."""

import asyncio
from collections import Counter

import pytest
from starlette.responses import JSONResponse

from cluster.engine.engine import Engine
from cluster.engine.push import pusher
from cluster.testing import ClockedNode
from flo import App, current_run
from flo.functions._store import leases
from flo.functions._store.endpoints import endpoint_of
from flo.wire.messages.run import RunTaskPoll
from tests.integration.functions.kit import PATIENCE_S, error_of, in_state, seen
from tests.integration.push.kit import answering
from tests.support.waiting import until


def app_of(*names, **options):
    app = App(edition=2)
    for name in names:
        app.function(name=name, **options)(lambda: "done")
    return app


async def test_a_dead_endpoint_is_a_failed_attempt_with_a_pause(node, client, port):
    endpoint = client.new_endpoint(
        app_of("job", backoff="1h"), url=f"{port.url}/flo?token=hidden", unsigned=True
    )
    await endpoint.announce()
    run = await client.start("job")
    details = await seen(run, lambda details: details.error)
    assert details.status.state == "delayed"
    assert f"the endpoint {port.url}/flo cannot be reached (Connection refused)" in details.error
    async with port.serving(endpoint), endpoint.lifespan():
        await node.clock.advance("2h")
        assert await run.result(PATIENCE_S) == "done"


async def test_another_server_at_the_url_is_a_failed_attempt(client, port):
    await client.new_endpoint(app_of("job", attempts=1), url=port.url, unsigned=True).announce()
    async with port.serving(JSONResponse({"status": "ok"})):
        assert "is not an endpoint of a Flo App" in await error_of(await client.start("job"))


async def test_calls_are_bounded_and_endpoints_that_hang_hold_up_no_other(
    client, port, monkeypatch
):
    monkeypatch.setattr(pusher, "FUNCTION_CALLS_MAX", 4)
    monkeypatch.setattr(pusher, "CALLS_MAX", 7)
    app, calls, go = app_of("quick"), Counter(), asyncio.Event()

    async def hang(name: str) -> None:
        calls[name] += 1
        await go.wait()

    bounds = {"first": 4, "second": 3, "third": pusher.CALLS_ASSURED}
    for name in bounds:
        app.function(name=name, lease="5m")(hang)
    endpoint, runs = client.new_endpoint(app, url=port.url, unsigned=True), []
    async with port.serving(endpoint, lifespan="on"):
        for name, bound in bounds.items():
            runs += await asyncio.gather(*[client.start(name, name) for _ in range(6)])
            await until(lambda: calls[name] >= bound)  # noqa: B023
        assert await client.call("quick", timeout=PATIENCE_S) == "done"
        assert calls == bounds
        go.set()
        await asyncio.gather(*[run.result(PATIENCE_S) for run in runs])
    assert calls == dict.fromkeys(bounds, 6)


async def test_the_engine_renews_the_lease_and_hangs_up_on_a_cancelled_run(
    node, client, port, monkeypatch
):
    monkeypatch.setattr(leases, "_TOUCH_EVERY_S_MAX", 0.02)
    calls = []

    async def handle(request):
        await request.body()
        calls.append("began")
        calls.append((await request.receive())["type"])
        return JSONResponse({})

    await client.new_endpoint(app_of("job"), url=port.url, unsigned=True).announce()
    async with port.serving(answering(handle)):
        run = await client.start("job")
        await until(lambda: calls)
        for _ in range(3):
            await node.clock.jump("1m")
        await run.cancel()
        await until(lambda: len(calls) > 1)
    assert calls == ["began", "http.disconnect"]
    assert (await run.status()).attempt == 1


async def test_idle_functions_of_a_partition_share_a_take(client, port, monkeypatch):
    monkeypatch.setattr(pusher, "_WAIT_S", 0.2)
    gateway, takes = client.runs._gateway, {}
    ask = type(gateway).ask

    def noting(self, body, slot, wait_ms=0):
        if isinstance(body, RunTaskPoll):
            assert wait_ms
            takes[slot] = len(body.functions)
        return ask(self, body, slot, wait_ms)

    monkeypatch.setattr(type(gateway), "ask", noting)
    await client.new_endpoint(app_of(*"abcdefghijkl"), url=port.url, unsigned=True).announce()
    await until(lambda: sum(takes.values()) == 12)


async def test_an_import_carries_the_endpoint(client, port):
    app = app_of("job")
    await client.new_endpoint(app, url=port.url, unsigned=True).announce()
    objects = [each async for each in client.export()]
    async with ClockedNode() as other:
        await other.client().import_objects(objects, source="test")
        endpoint = other.client().new_endpoint(app, url=port.url, unsigned=True)
        async with port.serving(endpoint):
            assert await other.client().call("job", timeout=PATIENCE_S) == "done"
            endpoint._route.close()


async def test_a_worker_withdraws_the_endpoint_and_the_endpoint_can_return(client, port):
    pushed, polled = app_of("job"), App(edition=2)
    polled.function(name="job")(lambda: "polled")
    endpoint = client.new_endpoint(pushed, url=port.url, unsigned=True)
    async with port.serving(endpoint, lifespan="on"):
        assert await client.call("job", timeout=PATIENCE_S) == "done"
        await client.new_worker(polled).announce()
        assert await endpoint_of(client.runs._gateway, b"job") is None
        await endpoint.announce()
        assert await client.call("job", timeout=PATIENCE_S) == "done"


@pytest.fixture
def engines(monkeypatch):
    made, make = [], Engine.__init__

    def noting(self, *args):
        make(self, *args)
        made.append(self)

    monkeypatch.setattr(Engine, "__init__", noting)
    return made


async def test_a_task_outlasts_its_engine(engines, node, client, app, port, monkeypatch):
    monkeypatch.setattr(leases, "_TOUCH_EVERY_S_MAX", 0.02)
    calls, go = [], asyncio.Event()

    @app.function
    async def slow() -> None:
        calls.append(1)
        await go.wait()

    async with port.serving(client.new_endpoint(app, url=port.url, unsigned=True), lifespan="on"):
        run = await client.start(slow)
        await until(lambda: calls)
        await engines[0]._pusher.stop(0.01)
        for _ in range(3):
            await node.clock.jump("1m")
        go.set()
        assert (await in_state(run, "completed")).status.attempt == len(calls) == 1


async def test_an_engine_that_ends_before_the_call_arrives_costs_no_attempt(
    engines, node, client, port
):
    calls = []

    async def swallow(request):
        await request.body()
        calls.append("began")
        await request.receive()
        return JSONResponse({})

    endpoint = client.new_endpoint(app_of("job", attempts=1), url=port.url, unsigned=True)
    await endpoint.announce()

    async def route(scope, receive, send):
        await (endpoint if calls else answering(swallow))(scope, receive, send)

    async with port.serving(route), endpoint.lifespan():
        run = await client.start("job")
        await until(lambda: calls)
        for each in engines[0]._pusher._calls.values():
            each.cancel()  # Like a crash, it neither reports nor releases.
        await node.clock.jump("1m")
        node.clock._ahead_ms += 60_000  # Another jump would wait for a renewal.
        assert await run.result(PATIENCE_S) == "done"


@pytest.mark.nightly
async def test_a_refusal_in_an_endpoint_costs_no_attempt(client, port):
    app = App(edition=2)

    @app.function(attempts=2)
    async def job() -> str:
        try:
            await client.queue.enqueue("out", b"second")
        finally:
            await client.queue.set_limits("out", max_messages=0)
        return f"attempt {current_run().attempt}"

    await client.queue.set_limits("out", max_messages=1)
    await client.queue.enqueue("out", b"first")
    endpoint = client.new_endpoint(app, url=port.url, unsigned=True)
    async with port.serving(endpoint), endpoint.lifespan():
        await endpoint.announce()
        assert await (await client.start("job")).result(PATIENCE_S) == "attempt 1"
