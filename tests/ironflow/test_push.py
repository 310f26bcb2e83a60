"""Push mode with the SDK's own ASGI application under uvicorn."""

import asyncio
import hmac
import json
from contextlib import asynccontextmanager

import httpx
import pytest
from ironflow.serve import Webhook, WebhookEvent, register, serve, verify_signature
from ironflow.upcaster import UpcasterRegistry
from ironflow.worker import InvokeError, NonRetryableError, Worker, function
from starlette.applications import Starlette
from starlette.responses import JSONResponse, Response
from starlette.routing import Mount

from cluster.engine.ironflow.runs.runs import read
from cluster.engine.push.http_client import retry_after_ms
from flo import App, FloClient
from flo.functions._store.endpoints import endpoint_of
from tests.integration.functions.kit import PATIENCE_S, error_of, seen
from tests.integration.push.kit import KEY, Port, answering
from tests.ironflow.conftest import ENVIRONMENT_HEADER, TIMEOUT_S

ONCE = {"max_attempts": 1}
QUICKLY = {"max_attempts": 3, "initial_delay": 0.01}


class Shop:
    """An environment, and a port for its endpoint."""

    def __init__(self, url, env, flo, http, port):
        self.place = {"server_url": url, "environment": env}
        self.flo, self.http, self.port = flo, http, port

    async def call(self, method, **request):
        return await self.http.post(f"/ironflow.v1.IronflowService/{method}", json=request)

    async def emit(self, event, data=None, **fields):
        answer = await self.call("Trigger", event=event, data=data or {}, **fields)
        runs = answer.raise_for_status().json().get("runIds")
        return self.flo.runs.get(runs[0]) if runs else None

    async def set_secret(self, value, name="IRONFLOW_SIGNING_KEY"):
        await self.http.delete(f"/api/v1/secrets/{name}")
        answer = await self.http.post("/api/v1/secrets", json={"name": name, "value": value})
        answer.raise_for_status()

    @asynccontextmanager
    async def pushed(self, functions, application=None, path="", **options):
        async with self.port.serving(application or serve(functions, **self.place, **options)):
            await register(functions, endpoint_url=self.port.url + path, **self.place)
            yield

    @asynccontextmanager
    async def polled(self, functions):
        worker = Worker(functions=functions, **self.place)
        working = asyncio.create_task(worker.start())
        try:
            async with asyncio.timeout(PATIENCE_S):
                while not (await self.http.get("/api/v1/workers")).json()["workers"]:  # noqa: ASYNC110
                    await asyncio.sleep(0.01)
            yield
        finally:
            await worker.stop()
            await working


@pytest.fixture
async def shop(url, env, endpoint):
    port, headers = Port(), {ENVIRONMENT_HEADER: env}
    options = {"timeout": TIMEOUT_S, "trust_env": False, "verify": False}
    with port.socket:
        async with (
            FloClient(endpoint, namespace=env) as flo,
            httpx.AsyncClient(base_url=url, headers=headers, **options) as http,
        ):
            yield Shop(url, env, flo, http, port)


def on(event, **options):
    """With a timeout that outlasts a stall of the host."""
    return function(id=event, triggers=[{"event": event}], **{"timeout": 60} | options)


def echo(**options):
    @on("echo", **options)
    async def handle(ctx):
        return ctx.event.data

    return handle


def story(told):
    @function(id="double", timeout=60)
    async def double(ctx):
        if ctx.event.data["n"] < 0:
            raise NonRetryableError("below zero")
        return 2 * ctx.event.data["n"]

    @on("order", retry=QUICKLY, secrets=["TOKEN"])
    async def order(ctx):
        def charge():
            told.append("charge")
            if told.count("charge") == 1:
                raise ValueError("the bank is busy")
            return {"paid": "ü"}

        await ctx.step.run("reserve", lambda: told.append("reserve"))
        paid = await ctx.step.run("charge", charge)
        await ctx.step.sleep("rest", 0.01)
        doubled = await ctx.step.invoke("double", {"n": ctx.event.data["n"]}, timeout=60)
        try:
            await ctx.step.invoke("double", {"n": -1}, timeout=60)
        except InvokeError as error:
            refused = "below zero" in str(error)
        approval = await ctx.step.wait_for_event("approval", event="approved", match="data.n")
        return [paid, doubled, refused, approval.data, ctx.secrets["TOKEN"], ctx.event.name]

    @on("trip", retry=QUICKLY)
    async def trip(ctx):
        for name in ("flight", "hotel"):
            await ctx.step.run(name, lambda name=name: told.append(name))
            ctx.step.compensate(name, lambda name=name: told.append(f"undo {name}"))
        raise ValueError(f"no car at attempt {ctx.run.attempt}")

    return [double, order, trip]


@pytest.mark.parametrize("mode", ["pushed", "polled"])
async def test_an_endpoint_and_a_worker_give_the_same_results(shop, mode):
    told = []
    await shop.set_secret("t0ken", "TOKEN")
    async with getattr(shop, mode)(story(told)):
        run = await shop.emit("order", {"n": 21})
        await seen(run, lambda found: "event" in [step.kind for step in found.steps])
        await shop.emit("approved", {"n": 20})
        await shop.emit("approved", {"n": 21, "by": "Ada"})
        approval = {"n": 21, "by": "Ada"}
        assert await run.result(PATIENCE_S) == [{"paid": "ü"}, 42, True, approval, "t0ken", "order"]
        assert "no car at attempt 3" in await error_of(await shop.emit("trip"))
    assert told == ["reserve", "charge", "charge", "flight", "hotel", "undo hotel", "undo flight"]


async def test_a_missing_or_wrong_key_names_the_remedy(shop, monkeypatch):
    monkeypatch.setenv("IRONFLOW_SIGNING_KEY", KEY)
    async with shop.pushed([echo(retry=ONCE)]):
        error = await error_of(await shop.emit("echo"))
        assert "401 (SIGNATURE_MISSING" in error
        assert "`flo secret set IRONFLOW_SIGNING_KEY`" in error
        await shop.set_secret("another")
        assert "401 (SIGNATURE_INVALID" in await error_of(await shop.emit("echo"))
        await shop.set_secret(KEY)
        assert await (await shop.emit("echo", {"a": 1})).result(PATIENCE_S) == {"a": 1}


async def test_one_header_satisfies_both_sdks(shop):
    calls = []

    async def handle(request):
        calls.append((request.headers["x-ironflow-signature"], await request.body()))
        return JSONResponse({"status": "completed", "steps": None, "result": 1})

    await shop.set_secret(KEY)
    async with shop.pushed([echo()], answering(handle)):
        run = await shop.emit("echo", {"a": 1})
        assert await run.result(PATIENCE_S) == 1
    [(header, body)] = calls
    verify_signature(body, header, KEY)
    assert header.startswith(f"sha256={hmac.new(KEY.encode(), body, 'sha256').hexdigest()},")
    expected = {"run_id": run.id, "function_id": "echo", "attempt": 1, "steps": []}
    assert json.loads(body).items() >= expected.items()


async def test_a_function_that_the_endpoint_lacks_fails_with_its_name(shop):
    async with shop.pushed([echo(retry=ONCE)], serve([], **shop.place)):
        error = await error_of(await shop.emit("echo"))
    assert "404 (FUNCTION_NOT_FOUND: function not found: echo)" in error


async def test_a_mounted_endpoint_takes_webhooks_and_upcasts(shop, env):
    results = asyncio.Queue()

    @on("paid")
    async def paid(ctx):
        results.put_nowait((ctx.event.data, ctx.run.environment))

    upcasters = UpcasterRegistry()
    upcasters.register("paid", 1, 2, lambda data: {"cents": 100 * data["euros"]})
    hook = Webhook("bank", lambda body: WebhookEvent("paid", json.loads(body)))
    route = serve([paid], upcasters=upcasters, webhooks=[hook], **shop.place)
    await shop.set_secret(KEY)  # An endpoint without a key checks no signature.
    async with shop.pushed([paid], Starlette(routes=[Mount("/in", route)]), "/in/"):
        answer = await shop.http.post(f"{shop.port.url}/in/webhooks/bank", json={"euros": 3})
        assert answer.status_code == 200, answer.text
        assert await asyncio.wait_for(results.get(), PATIENCE_S) == ({"cents": 300}, env)


async def test_bad_answers_are_failed_attempts(shop):
    answers = [Response("<html>"), Response("[" * 5000), JSONResponse([]), Response(None, 503)]
    answers.append(JSONResponse({"status": "progress"}))
    attempts = []

    async def handle(request):
        attempts.append((await request.json())["attempt"])
        return answers.pop(0)

    async with shop.pushed([echo(retry=QUICKLY | {"max_attempts": 5})], answering(handle)):
        assert "responded without a status" in await error_of(await shop.emit("echo"))
        assert attempts == [1, 2, 3, 4, 5]
        answers.append(JSONResponse({"status": "yielded", "yield": 7}))
        assert "yield" in await error_of(await shop.emit("echo"))


async def test_a_call_without_a_timeout_has_that_of_the_dialect(shop, monkeypatch):
    from cluster.engine.push import ironflow

    monkeypatch.setattr(ironflow, "TIMEOUT_MS", 50)
    async with shop.pushed([echo(retry=ONCE, timeout=None)], answering(lambda _: asyncio.Future())):
        assert "did not answer within 0.05 s" in await error_of(await shop.emit("echo"))


def test_a_call_has_the_ten_minutes_of_a_function_by_default():
    from cluster.engine.push import ironflow

    assert ironflow.TIMEOUT_MS == 600_000


async def test_retry_after_replaces_the_pause_of_a_function(shop):
    answers = [JSONResponse({"status": "completed", "result": 7})]
    answers.append(Response(status_code=429, headers={"retry-after": "1"}))

    async def handle(_request):
        return answers.pop()

    slowly = {"max_attempts": 2, "initial_delay": 3600, "max_delay": 3600}
    async with shop.pushed([echo(retry=slowly)], answering(handle)):
        assert await (await shop.emit("echo")).result(timeout=PATIENCE_S) == 7


async def test_retry_after_delays_a_function_of_an_app(shop):
    async def handle(_request):
        return Response(status_code=503, headers={"retry-after": "1800"})

    app, gateway = App(edition=2), shop.flo.runs._gateway
    app.function(name="f")(lambda: None)
    async with shop.port.serving(answering(handle)):
        await shop.flo.new_endpoint(app, url=shop.port.url, unsigned=True).announce()
        run = await shop.flo.start("f")
        async with asyncio.timeout(PATIENCE_S):
            while not (details := await read(gateway, run.id)).error:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
    assert details.summary.due_ms - details.summary.created_ms >= 1_800_000


@pytest.mark.parametrize(
    ("header", "ms"),
    [
        ("120", 120_000),
        ("9" * 5000, 3_600_000),
        ("Thu, 01 Jan 1970 00:01:00 GMT", 50_000),
        ("Thu Jan  1 00:01:00 1970", 50_000),
        ("Thu, 01 Jan 1970 00:00:01 GMT", None),
        ("Thu, 01 Jan 99999999999 00:00:01 GMT", None),
        *[(each, None) for each in ("", "0", "-1", "soon")],
    ],
    ids=lambda value: str(value)[:40],
)
def test_retry_after_has_seconds_or_a_date_and_a_limit(header, ms):
    assert retry_after_ms(header, 10) == ms


async def test_the_endpoint_goes_with_the_mode_or_the_function(shop):
    gateway, app = shop.flo.runs._gateway, App(edition=2)
    app.function(name="echo")(lambda: None)
    push = {"id": "echo", "preferredMode": "push"}
    for end in (
        lambda: shop.call("RegisterFunction", id="echo", preferredMode="pull"),
        lambda: shop.call("DeleteFunction", id="echo"),
        shop.flo.new_worker(app).announce,
    ):
        await shop.call("RegisterFunction", **push, endpointUrl=shop.port.url, timeoutMs=70_000)
        assert (await endpoint_of(gateway, b"echo"))[:3] == (shop.port.url, "ironflow", 70_000)
        await end()
        assert await endpoint_of(gateway, b"echo") is None
    for bad in ({}, {"endpointUrl": "shop.example"}):
        assert (await shop.call("RegisterFunction", **push, **bad)).status_code == 400
