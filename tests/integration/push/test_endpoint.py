"""An app as an ASGI application."""

import asyncio
import json
import threading
import time
from contextlib import contextmanager, nullcontext

import httpx
import pytest
from fastapi import FastAPI

from flo import App, Context, FloClient, RetryAfterError, current_run
from flo.functions._store import leases
from flo.functions._store import push as _pushing
from flo.functions._store import secrets as _secrets
from tests.integration.functions.kit import PATIENCE_S, error_of, in_state, seen
from tests.integration.push.kit import KEY
from tests.support.editions import both_editions
from tests.support.waiting import until


def set_key(client, key=KEY):
    return _secrets.put(client.runs._gateway, _pushing.SIGNING_KEY, key, None)


@both_editions
async def test_all_of_a_durable_function_works(node, client, app, port):
    steps = []

    @app.function(spread=True)
    def double(number: int) -> int:
        return 2 * number

    @app.function(on="order.placed", version=3, lease="5m")
    async def order(ctx: Context, number: int) -> list[object]:
        await ctx.step(steps.append, "first")
        doubled = await ctx.map(double, range(number))
        await ctx.sleep("1d")
        said = await ctx.receive("word", str)
        paid = await ctx.wait_for("order.paid")
        await ctx.step(steps.append, "last")
        return [ctx.version, doubled, said, paid, ctx.event.name]

    await set_key(client)
    async with port.serving(client.new_endpoint(app, url=port.url, signing_key=KEY), lifespan="on"):
        run = client.runs.get((await client.emit("order.placed", 8)).runs["order"])
        for kind, end in [
            ("sleep", lambda: node.clock.advance("1d")),
            ("receive", lambda: run.send("word", "yes")),
            ("event", lambda: client.emit("order.paid", 5)),
        ]:
            await seen(run, lambda found: kind in [step.kind for step in found.steps])  # noqa: B023
            await end()
        assert await run.result(PATIENCE_S) == [3, list(range(0, 16, 2)), "yes", 5, "order.placed"]
    assert steps == ["first", "last"]


async def test_a_job_says_when_to_retry(node, client, app, port):
    @app.function(backoff="1d")
    def busy() -> str:
        if current_run().attempt == 1:
            raise RetryAfterError("10ms")
        return "done"

    await set_key(client)
    async with port.serving(client.new_endpoint(app, url=port.url, signing_key=KEY), lifespan="on"):
        assert await (await client.start(busy)).result(PATIENCE_S) == "done"


async def test_it_is_a_route_of_fastapi_and_opens_and_closes_its_client(node, client, app, port):
    app.function(name="job")(lambda: "done")
    own = FloClient(node.endpoint)
    endpoint = own.new_endpoint(app, url=f"{port.url}/flo", unsigned=True)
    api = FastAPI(lifespan=endpoint.lifespan)
    api.add_route("/flo", endpoint)
    async with port.serving(api, lifespan="on"):
        assert await client.call("job", timeout=PATIENCE_S) == "done"
    assert not own.is_connected


async def test_the_start_fails_without_a_cluster(app, port):
    app.function(name="job")(lambda: "done")
    client, sent = FloClient(port.url.removeprefix("http://"), timeout_ms=50), asyncio.Queue()
    endpoint = client.new_endpoint(app, url=port.url, unsigned=True)
    await endpoint({"type": "lifespan"}, lambda: asyncio.sleep(0), sent.put)
    assert sent.get_nowait()["type"] == "lifespan.startup.failed"


async def test_a_missing_or_wrong_key_names_the_remedy(client, app, port):
    app.function(name="job", attempts=1)(lambda: "done")
    async with port.serving(client.new_endpoint(app, url=port.url, signing_key=KEY), lifespan="on"):
        error = await error_of(await client.start("job"))
        assert "calls are unsigned" in error
        assert "`flo secret set IRONFLOW_SIGNING_KEY`" in error
        await set_key(client, "another")
        assert "does not match the key" in await error_of(await client.start("job"))
        await set_key(client)
        assert await client.call("job", timeout=PATIENCE_S) == "done"


async def test_failures_timeouts_and_cancels_are_as_on_a_worker(client, app, port, monkeypatch):
    monkeypatch.setattr(leases, "_TOUCH_EVERY_S_MAX", 0.02)
    told = []

    @app.function(attempts=2, backoff=0)
    async def broken() -> None:
        told.append("broken")
        raise ValueError("no stock")

    async def hang() -> None:
        told.append("began")
        try:
            await asyncio.Event().wait()
        finally:
            told.append("ended")

    app.function(hang)
    app.function(name="limited", timeout=0.01, attempts=1, lease="5m")(hang)
    async with port.serving(client.new_endpoint(app, url=port.url, unsigned=True), lifespan="on"):
        assert "ValueError: no stock" in await error_of(await client.start(broken))
        run = await client.start("hang")
        await until(lambda: "began" in told)
        await run.cancel()
        await until(lambda: "ended" in told)
        assert told == ["broken", "broken", "began", "ended"]
        assert "timeout" in await error_of(await client.start("limited"))


async def test_only_a_signed_call_for_a_present_task_runs_code(client, app, port):
    calls, bodies, go = [], [], asyncio.Event()

    @app.function(lease="5m")
    async def job() -> None:
        calls.append(1)
        await go.wait()

    endpoint = client.new_endpoint(app, url=port.url, signing_key=KEY)

    async def noting(scope, receive, send):
        async def noted():
            message = await receive()
            bodies.append(message.get("body", b""))
            return message

        await endpoint(scope, noted, send)

    async def status_of(body, key=KEY, age_s=0):
        headers = {"flo-signature": _pushing.signature(key, body, int(time.time()) - age_s)}
        return (await http.post("/", content=body, headers=headers)).status_code

    await set_key(client)
    http = httpx.AsyncClient(transport=httpx.ASGITransport(endpoint), base_url=port.url)
    async with endpoint.lifespan(), port.serving(noting), http:
        run = await client.start(job)
        await until(lambda: calls)
        body = b"".join(bodies)
        assert await status_of(body) == 409
        go.set()
        await in_state(run, "completed")
        assert await status_of(body) == 409
        assert await status_of(body, key="another") == await status_of(body, age_s=400) == 401
        assert (await http.post("/", content=body)).status_code == 401
        assert (await http.get("/")).status_code == 405
        assert await status_of(bytes(_pushing.NOTICE_BYTES_MAX + 1)) == 413
        for bad in (b"", b"[]", b"[" * 9000, b"\xff"):
            assert await status_of(bad) == 400
        changes = [({"task": each}, 400) for each in (0, -1, 1 << 64, True, "1")]
        for change, status in [*changes, ({"run": "r"}, 400), ({"namespace": "other"}, 404)]:
            assert await status_of(json.dumps(json.loads(body) | change).encode()) == status
    assert calls == [1]


@pytest.mark.parametrize(("name", "lack"), [("other", "no function 'job'"), ("job", "version 2")])
async def test_older_code_at_the_url_refuses_the_run(client, app, port, name, lack):
    app.function(name="job", version=2, attempts=1)(lambda: "new")
    await client.new_endpoint(app, url=port.url, unsigned=True).announce()
    older = App(edition=2)
    older.function(name=name)(lambda: "old")
    async with port.serving(client.new_endpoint(older, url=port.url, unsigned=True)):
        assert lack in await error_of(await client.start("job"))


async def test_an_announcement_lets_blocked_runs_go_on(node, client, port, monkeypatch):
    monkeypatch.setattr("flo.functions._runtime.worker.blocked._PAUSE_MS", 3_600_000)
    app, is_broken = App(edition=2), False

    @app.function
    async def order(ctx: Context) -> None:
        if is_broken:
            raise KeyError("setting")
        await ctx.receive("go")

    endpoint = client.new_endpoint(app, url=port.url, unsigned=True)
    async with port.serving(endpoint, lifespan="on"):
        run = await client.start(order)
        await in_state(run, "waiting")
        is_broken = True
        await run.send("go")
        await seen(run, lambda found: found.status.blocked)
        is_broken = False
        await endpoint.announce()
        await run.result(PATIENCE_S)


async def test_the_middleware_and_lifespan_of_the_app_apply(client, port):
    told = []

    @contextmanager
    def lifespan():
        yield "pool"
        told.append("closed")

    app = App(
        lifespan=lifespan, middleware=[lambda call: nullcontext(told.append(call.name))], edition=2
    )
    app.function(name="job")(lambda: current_run().state)
    async with port.serving(client.new_endpoint(app, url=port.url, unsigned=True), lifespan="on"):
        assert await client.call("job", timeout=PATIENCE_S) == "pool"
    assert told == ["job", "closed"]


@pytest.mark.nightly
async def test_all_requests_can_be_in_to_thread_at_once(client, app, port):
    everyone = threading.Barrier(33, timeout=PATIENCE_S)

    @app.function(attempts=1)
    async def job() -> int:
        return await asyncio.to_thread(everyone.wait)

    async with port.serving(client.new_endpoint(app, url=port.url, unsigned=True), lifespan="on"):
        places = await asyncio.gather(*[client.call(job, timeout=PATIENCE_S) for _ in range(33)])
    assert sorted(places) == list(range(33))


async def test_a_lifespan_that_fails_stops_the_web_server(client, port):
    app = App(lifespan=lambda: {}["database"], edition=2)
    app.function(name="job")(lambda: None)
    received, sent = asyncio.Queue(), asyncio.Queue()
    received.put_nowait({"type": "lifespan.startup"})
    endpoint = client.new_endpoint(app, url=port.url, unsigned=True)
    await endpoint({"type": "lifespan"}, received.get, sent.put)
    answer = sent.get_nowait()
    assert answer["type"] == "lifespan.startup.failed"
    assert "KeyError: 'database'" in answer["message"]
