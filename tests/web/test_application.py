"""The application without a node's server: guard, limits, errors, and other ASGI hosts."""

import asyncio
import socket

import httpx
import pytest
import uvicorn
from starlette.applications import Starlette
from starlette.routing import Mount

from flo import FloClient
from flo import exceptions as errors
from flo.types import Ran, Reason
from flo.web import _events, create_app
from tests.support.waiting import until
from tests.web.support import PATIENCE_S, Exchange, events, ok, refused

SHOP = "https://shop.example"


@pytest.fixture
async def client(web_cluster, flo_namespace):
    async with web_cluster.client(flo_namespace) as connected:
        yield connected


def through(app, url="http://localhost"):
    return httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url=url)


async def test_foreign_pages_and_names_are_refused_before_anything_runs(client):
    async with through(create_app(client, origins=[SHOP], hosts=["flo.example"])) as http:
        for headers in (
            {"Origin": "https://evil.example"},
            {"Origin": "null"},
            {"Host": "evil.example"},
        ):
            for line in ("PUT /v1/kv/a", "OPTIONS /v1/kv/a", "GET /", "GET /nothing"):
                response = await http.request(*line.split(), headers=headers)
                refused(response, 403, "forbidden")
                assert "access-control-allow-origin" not in response.headers
        both = [("Origin", "https://evil.example"), ("Origin", SHOP)]
        refused(await http.put("/v1/kv/a", headers=both), 403)
        assert not await client.kv.exists("a")
        own = await http.put(
            "/v1/kv/a", headers={"Host": "flo.example", "Origin": "http://flo.example"}
        )
        assert own.status_code == 200
        assert "access-control-allow-origin" not in own.headers
        assert own.headers["vary"] == "Origin"


async def test_a_listed_origin_may_ask_and_read(client):
    async with through(create_app(client, origins=[SHOP])) as http:
        asked = {
            "Access-Control-Request-Method": "PUT",
            "Access-Control-Request-Headers": "If-Match",
        }
        before = await http.options("/v1/kv/a", headers={"Origin": SHOP, **asked})
        assert before.status_code == 204
        assert "PUT" in before.headers["access-control-allow-methods"]
        assert before.headers["access-control-allow-headers"] == "if-match"
        missing = await http.get("/v1/kv/a", headers={"Origin": SHOP})
        for response in (before, missing):
            assert response.headers["access-control-allow-origin"] == SHOP
        assert "ETag" in missing.headers["access-control-expose-headers"]


@pytest.mark.parametrize("given", [{"origins": ["*"]}, {"hosts": ["a:1"]}, {"requests_max": 0}])
def test_wrong_settings_are_refused(given):
    with pytest.raises(ValueError, match=r"is not a valid|at least 1"):
        create_app(FloClient("localhost:9000"), **given)


async def test_requests_at_once_are_limited_without_those_that_wait(client):
    app = create_app(client, requests_max=2, address_requests_max=1)
    waits = [Exchange(app, "GET /v1/kv/a?wait=5m") for _ in range(3)]
    await until(lambda: all(each.reads for each in waits))
    follows = Exchange(app, "GET /v1/streams/s/follow")
    await until(lambda: follows.sent)
    first = Exchange(app, "PUT /v1/kv/a", parts=())
    same = await Exchange(app, "GET /v1/kv/a").response()
    second = Exchange(app, "PUT /v1/kv/b", address="10.0.0.2", parts=())
    other = await Exchange(app, "GET /v1/kv/a", address="10.0.0.3").response()
    refused(same, 429)
    refused(other, 503)
    assert same.headers["retry-after"] == other.headers["retry-after"] == "1"
    ok(await Exchange(app, "GET /health").response())
    second.give(b"half", more=True)
    second.hang_up()
    first.give(b"x")
    follows.task.cancel()
    await asyncio.wait([each.task for each in (first, second, follows)])
    assert [(await each.response()).content for each in waits] == [b"x"] * 3
    refused(await Exchange(app, "GET /v1/kv/b", address="10.0.0.2").response(), 404)


async def test_a_body_is_limited_however_it_comes(client):
    app = create_app(client, body_bytes_max=4)
    ok(await Exchange(app, "PUT /v1/kv/a", parts=(b"12", b"", b"34")).response())
    refused(await Exchange(app, "PUT /v1/kv/a", parts=(b"123", b"45")).response(), 413)
    announced = Exchange(app, "PUT /v1/kv/a", headers=[(b"content-length", b"9" * 5000)], parts=())
    refused(await announced.response(), 413)
    assert (await client.kv.get("a")).value == b"1234"


async def test_a_slow_reader_is_read_for_slowly_and_a_quiet_one_kept_awake(client, monkeypatch):
    monkeypatch.setattr(_events, "QUIET_MS", 5)
    tasks, reads, read = asyncio.all_tasks(), [], client.stream.read
    monkeypatch.setattr(client.stream, "read", lambda *given: reads.append(1) or read(*given))
    follows = Exchange(create_app(client), "GET /v1/streams/s/follow")
    await until(lambda: b"\n:\n\n" in follows.body)
    follows.may_send.clear()
    count = len(follows.sent)
    await until(lambda: len(follows.sent) > count)
    before = len(reads)
    await client.stream.append_batch("s", [b"x"] * 250)
    assert len(reads) == before
    follows.may_send.set()
    await until(lambda: len(list(events([follows.body]))) == 250)
    follows.hang_up()
    await follows.task
    await until(lambda: asyncio.all_tasks() <= tasks)


async def test_following_outlasts_an_outage_and_ends_with_a_refusal(client, monkeypatch):
    monkeypatch.setattr(_events, "_PAUSE_S", 0)
    await client.stream.append("s", b"x")
    read = client.stream.read
    turns = [errors.ConnectionFailedError(), None, errors.NotConnectedError("closed")]

    async def failing(*given):
        if error := turns.pop(0):
            raise error
        return await read(*given)

    monkeypatch.setattr(client.stream, "read", failing)
    response = await Exchange(create_app(client), "GET /v1/streams/s/follow").response()
    record, problem = events([response.content])
    assert (record[2], problem[1]) == ("x", "problem")
    assert '"code": "not_connected"' in problem[2]


@pytest.mark.parametrize(
    ("error", "status", "ran"),
    [
        (errors.UnavailableError(reason=Reason.LEADER_UNKNOWN, ran=Ran.NO), 503, "no"),
        (errors.OverloadedError(reason=Reason.SHARD_BUSY, ran=Ran.NO), 503, "no"),
        (errors.ConnectionFailedError(), 503, "no"),
        (errors.UnavailableError(reason=Reason.WRITES_STOPPED, ran=Ran.NO), 507, "no"),
        (errors.UnavailableError(reason=Reason.ANSWER_LOST), 504, "unknown"),
        (
            errors.OverloadedError(reason=Reason.SHARD_BUSY, ran=Ran.NO, outcome="unknown"),
            504,
            "unknown",
        ),
        (errors.RequestTimeoutError(), 504, "unknown"),
        (errors.InternalServerError(reason=Reason.COMMITTED_NOT_APPLIED, ran=Ran.YES), 500, "yes"),
        (errors.BadRequestError(reason=Reason.FIELD_TOO_LONG, ran=Ran.NO), 413, "no"),
        (KeyError("secret"), 500, "unknown"),
    ],
)
async def test_an_error_says_whether_the_request_ran(client, monkeypatch, error, status, ran):
    async def fail(*_):
        raise error

    monkeypatch.setattr(client.queue, "dequeue", fail)
    monkeypatch.setattr(client.kv, "put", fail)
    response = await Exchange(create_app(client), "PUT /v1/kv/a").response()
    assert (response.status_code, response.json()["ran"]) == (status, ran)
    assert ("retry-after" in response.headers) == (status == 503)
    assert "secret" not in response.text
    waited = await Exchange(create_app(client), "POST /v1/queues/q/dequeue?wait=1s").response()
    assert waited.json()["ran"] == ran


async def test_without_a_node(client):
    async with through(create_app(client)) as http:
        assert ok(await http.get("/v1/cluster"))["hosted"] is False
        while (ready := await http.get("/ready")).status_code != 200:
            assert "no leader" in ready.text
        for path in ("/metrics", "/v1/rates", "/v1/clients"):
            refused(await http.get(path), 501)
        refused(await http.post("/v1/cluster/hand-over"), 501)


async def test_without_a_cluster():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        client = FloClient(f"127.0.0.1:{unused.getsockname()[1]}", timeout_ms=50)
        async with through(create_app(client)) as http:
            ok(await http.get("/health"))
            ready = await http.get("/ready")
            assert ready.status_code == 503
            assert "is not responding" in ready.json()["issues"][0]
            refused(await http.put("/v1/kv/a"), 503, "connection_failed")


async def test_mounted_under_a_prefix(web_cluster, flo_namespace):
    client = web_cluster.client(flo_namespace)
    inner = Starlette(routes=[Mount("/flö", create_app(client))])
    try:
        async with through(
            Starlette(routes=[Mount("/ops", inner)]), "http://localhost/ops"
        ) as http:
            ok(await http.put("/flö/v1/kv/a%2F%FF", content=b"x"))
            assert (await client.kv.get(b"a/\xff")).value == b"x"
            page = await http.get("/flö/docs", follow_redirects=True)
            assert (page.url.path, page.url.fragment) == ("/ops/flö/", "/docs")
            assert page.text.startswith("<!doctype html>")
    finally:
        await client.close()


async def test_the_prefix_alone_leads_to_the_console(client):
    transport = httpx.ASGITransport(create_app(client), root_path="/flo")
    async with httpx.AsyncClient(transport=transport) as http:
        page = await http.get("http://localhost/flo", follow_redirects=True)
        assert (page.status_code, page.url.path) == (200, "/flo/")
        ok(await http.get("http://localhost/health"))


async def test_under_uvicorn(web_cluster, client, flo_namespace):
    own = web_cluster.client(flo_namespace)
    server = uvicorn.Server(
        uvicorn.Config(create_app(own), lifespan="on", log_config=None, ws="none")
    )
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        serving = asyncio.create_task(server.serve([listener]))
        try:
            await until(lambda: server.started)
            assert own.is_connected
            async with httpx.AsyncClient(base_url=url, timeout=PATIENCE_S, trust_env=False) as http:
                ok(await http.put("/v1/kv/%FF", content=bytes(500_000)))
                assert len((await client.kv.get(b"\xff")).value) == 500_000
                async with http.stream("GET", "/v1/streams/s/follow") as response:
                    assert response.headers["content-type"] == "text/event-stream"
        finally:
            server.should_exit = True
            await serving  # This waits for the follow to notice that its client has left.
    assert not own.is_connected


async def test_other_scopes(client):
    async def run(kind, *incoming):
        messages, sent = iter(incoming), []

        async def receive():
            return {"type": f"{kind}.{next(messages)}"}

        async def send(message):
            sent.append(message["type"])

        await create_app(client)({"type": kind}, receive, send)
        return sent

    assert await run("websocket", "connect") == ["websocket.close"]
    assert len(await run("lifespan", "startup", "shutdown")) == 2
    assert client.is_connected, "it is its owner's to close"
