"""The server around the handlers, with handlers of its own and no node."""

import asyncio
import gzip
import json
from functools import partial

import ironflow
import pytest
from ironflow.rpc import v1
from websockets.exceptions import ConnectionClosed, InvalidStatus

from cluster.engine.ironflow import server
from cluster.engine.ironflow.calls import ApiError
from cluster.engine.ironflow.http import app, bodies, connections, probes
from cluster.engine.ironflow.http.connect import frame
from flo import exceptions
from flo.wire.messages.access import ADMIN, READ, WRITE
from flo.wire.status import Ran
from tests.ironflow.server_kit import PATIENCE_S, SHOP, SUBSCRIBE, SYNC, Door, keys, opened
from tests.support.waiting import until


@pytest.fixture
async def door(caplog):
    async with opened(Door(), caplog) as door:
        yield door


def get(path):
    return f"GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n".encode()


async def test_a_rest_handler_gets_decoded_parts_and_an_inflated_body(door):
    answer = await door.http.post(
        "/echo/a%2Fb/c/d:%C3%A9?q=1+2&empty=",
        content=gzip.compress(b"x" * 300_000),
        headers={"content-encoding": "gzip", "authorization": "Bearer any"},
    )
    assert (answer.status_code, answer.headers["etag"]) == (201, "1")
    parts = {"word": "a/b", "rest": "c/d:é", "q": "1 2", "empty": ""}
    assert answer.json() == {"in": "env_default", "bytes": 300_000, **parts}


async def test_an_environment_has_three_places_and_two_spellings(door):
    async def named(query="", **headers):
        headers = {f"x-ironflow-{k}".replace("_", "-"): v for k, v in headers.items()}
        answer = (await door.http.get(f"/do/x?{query}", headers=headers)).json()
        return answer.get("code") or answer["in"]

    assert await named(environment="a") == await named(environment_id="env_a") == "env_a"
    assert await named("env=a") == await named("env=env_a", environment_id="a") == "env_a"
    for wrong in ("_sys", "a b", "a" * 64, "env_"):
        assert await named(environment=wrong) == "invalid_argument"
    assert await named(environment="a", environment_id="b") == "invalid_argument"


async def test_a_method_speaks_json_and_protobuf(door):
    answer = await door.http.post(SYNC, json={"data": [1]})
    assert answer.json() == {"results": [{"status": "failed", "outputValue": [1]}]}
    async with ironflow.AsyncIronflowRPC(door.url, timeout=PATIENCE_S) as rpc:
        (result,) = (await rpc.runs.trigger_sync(v1.TriggerSyncRequest(event="x"))).results
        assert result.status == v1.RunStatus.FAILED
        with pytest.raises(ironflow.IronflowRPCError, match="no such thing") as caught:
            await rpc.runs.trigger_sync(v1.TriggerSyncRequest(event="fail"))
        assert caught.value.code == "not_found"


async def test_a_stream_ends_with_its_error_or_without(door):
    async with ironflow.AsyncIronflowRPC(door.url, timeout=PATIENCE_S) as rpc:
        items = rpc.pubsub.subscribe(v1.SubscribeRequest(pattern="x"))
        assert [each.topic async for each in items] == ["first", "last"]
        items = rpc.pubsub.subscribe(v1.SubscribeRequest(pattern="fail"))
        assert (await anext(items)).topic == "first"
        with pytest.raises(ironflow.IronflowRPCError, match="no such thing"):
            await anext(items)
    kind = {"content-type": "application/connect+json"}
    answer = await door.http.post(SUBSCRIBE, content=frame(b'{"pattern":"x"}'), headers=kind)
    frames = frame(b'{"topic":"first"}'), frame(b'{"topic":"last"}'), frame(b"{}", 2)
    assert answer.content == b"".join(frames)
    for wrong in (b"", frame(b"{}")[:-1], frame(b"{}", 1), frame(b"{}") * 2, frame(b"[")):
        answer = await door.http.post(SUBSCRIBE, content=wrong, headers=kind)
        assert json.loads(answer.content[5:])["error"]["code"] == "invalid_argument"


@pytest.mark.parametrize(
    ("body", "headers", "status"),
    [
        (b"{", {}, 400),
        (b"{}", {"content-type": "text/plain"}, 415),
        (b"{}", {"content-encoding": "br"}, 415),
        (b"{}", {"content-encoding": "gzip"}, 400),
        (gzip.compress(b"{}")[:-1], {"content-encoding": "gzip"}, 400),
        (gzip.compress(b" " * 2000), {"content-encoding": "gzip"}, 413),
        (b" " * 1001, {}, 413),
        (b"{}", {"connect-timeout-ms": "soon"}, 400),
        (b'{"event": "wait"}', {"connect-timeout-ms": "1"}, 504),
    ],
    ids=range(9),
)
async def test_a_bad_call_is_refused(door, monkeypatch, body, headers, status):
    monkeypatch.setattr(bodies, "BODY_BYTES_MAX", 1000)
    headers = {"content-type": "application/json", **headers}
    assert (await door.http.post(SYNC, content=body, headers=headers)).status_code == status
    assert (await door.http.post(SYNC, json={})).status_code == 200
    assert door.waiting == 0


async def test_errors_become_answers(door, caplog):
    for door.error, status, code in (
        (ApiError("failed_precondition", "no"), 412, "failed_precondition"),
        (exceptions.ValidationError("no"), 400, "invalid_argument"),
        (exceptions.ValueTooLargeError("no"), 413, "invalid_argument"),
        (exceptions.NotFoundError("no"), 404, "not_found"),
        (exceptions.ConflictError("no"), 409, "aborted"),
        (exceptions.OverloadedError("no", ran=Ran.NO), 429, "resource_exhausted"),
        (exceptions.UnavailableError("no", ran=Ran.NO), 503, "unavailable"),
        (exceptions.ConnectionFailedError("no"), 503, "unavailable"),
        (exceptions.UnavailableError("no", ran=Ran.UNKNOWN), 504, "deadline_exceeded"),
        (exceptions.RequestTimeoutError("no"), 504, "deadline_exceeded"),
        (KeyError("private"), 500, "internal"),
    ):
        answer = await door.http.get("/do/fail")
        told = answer.json()
        assert (answer.status_code, told["code"], told["error"]) == (status, code, told["message"])
        assert told["retryable"] == (status in (429, 503, 504))
        assert ("retry-after" in answer.headers) == (status in (429, 503))
    assert "private" not in answer.text
    assert "private" in caplog.text
    door.error = ApiError("aborted", "too late", name="STALE")
    assert (await door.http.get("/do/fail")).json()["error"] == "STALE"


async def test_pages_of_other_sites_are_kept_away(door):
    for headers in ({"origin": "https://other.example"}, {"host": "other.example"}):
        assert (await door.http.get("/do/x", headers=headers)).status_code == 403
    with pytest.raises(InvalidStatus, match="403"):
        await door.socket("/watch/x", origin="https://other.example")
    answer = await door.http.get("/do/x", headers={"origin": SHOP, "host": "flo.example"})
    assert (answer.status_code, answer.headers["access-control-allow-origin"]) == (201, SHOP)
    asked = {"origin": SHOP, "access-control-request-headers": "x-ironflow-environment"}
    allowed = (await door.http.options(SYNC, headers=asked)).headers
    assert allowed["access-control-allow-headers"] == "x-ironflow-environment"
    assert allowed["access-control-allow-origin"] == SHOP


async def test_a_handler_without_a_stated_right_needs_them_all(door):
    for table, status in ((keys(ADMIN, b"a"), 403), (keys(WRITE), 403), (keys(ADMIN), 201)):
        door.gate.set_table(table)
        answer = await door.http.get("/do/x", headers={"authorization": "bearer  k"})
        assert answer.status_code == status


async def test_a_key_may_come_in_the_header_of_the_projection_runner(door):
    door.gate.set_table(keys(ADMIN))
    for key, status in (("k", 201), ("other", 401)):
        answer = await door.http.get("/do/x", headers={"x-ironflow-api-key": key})
        assert answer.status_code == status


async def test_a_node_that_lacks_keys_says_so_and_ends_what_waits(door):
    waiting = asyncio.create_task(door.http.post(SYNC, json={"event": "wait"}))
    await until(lambda: door.waiting)
    door.gate.is_behind = True
    answer = await door.http.post(SYNC, json={})
    assert (answer.status_code, answer.headers["retry-after"]) == (503, "1")
    assert (await door.http.get("/health")).status_code == 200
    assert (await waiting).status_code == 504


async def test_what_an_open_cluster_let_in_ends_when_it_lacks_the_right(door):
    post = partial(door.http.post, SYNC, json={"event": "wait"})
    waiting = asyncio.gather(post(), post(headers={"authorization": "Bearer k"}))
    await until(lambda: door.waiting == 2)
    door.gate.set_table(keys(READ))
    assert [each.status_code for each in await waiting] == [401, 403]
    assert (door.waiting, door.gate._callers) == (0, set())


async def test_a_watch_tells_its_items_and_its_end(door):
    for word, second, code in (("x", "last", 1001), ("fail", "no such thing", 1011)):
        async with door.socket(f"/watch/{word}") as watch:
            assert json.loads(await watch.recv()) == {"topic": "first"}
            assert second in json.loads(await watch.recv()).values()
            with pytest.raises(ConnectionClosed, match=str(code)):
                await watch.recv()
    for path, status in (("/watch/x?before=fail", "404"), ("/ws", "501"), ("/health", "405")):
        with pytest.raises(InvalidStatus, match=status):
            await door.socket(path)


async def test_a_handler_is_cancelled_when_its_client_leaves(door):
    asked = frame(b'{"pattern":"wait"}')
    stream = (
        f"POST {SUBSCRIBE} HTTP/1.1\r\ncontent-type: application/connect+json\r\n"
        f"content-length: {len(asked)}\r\n\r\n"
    )
    async with door.raw(get("/do/wait")), door.raw(stream.encode() + asked):
        async with door.socket("/watch/wait"):
            await until(lambda: door.waiting == 3)
        await until(lambda: door.waiting == 2)
    await until(lambda: not door.api.part(probes.CallCounters).under_way)
    metrics = (await door.http.get("/metrics")).text
    assert 'flo_ironflow_calls_total{call="GET /do/{word}",status="499"} 1\n' in metrics


async def test_a_stop_ends_calls_watches_and_work(door, monkeypatch):
    monkeypatch.setattr(server, "FINISH_S", 0.01)
    door.api.spawn(door.do("wait"))
    async with door.raw(get("/do/wait") * 2) as reader, door.socket("/watch/wait") as watch:
        await until(lambda: door.waiting == 3)
        door.serving.cancel()
        await watch.wait_closed()
        assert (watch.close_code, await reader.read()) == (1012, b"")
    await until(lambda: door.serving.done() and not door.waiting)


async def test_calls_and_bodies_at_once_are_limited(door, monkeypatch):
    door.api._budget.bytes_max = 30_000
    large = b"POST /echo/wait/x HTTP/1.1\r\ncontent-length: 20000\r\n\r\n" + b"x" * 20_000
    async with door.raw(large):
        await until(lambda: door.waiting)
        assert (await door.http.post("/echo/x/x", content=b"x" * 20_000)).status_code == 429
        assert (await door.http.post("/echo/x/x", content=b"x" * 16_000)).status_code == 201
        monkeypatch.setattr(app, "CALLS_MAX", 1)
        assert (await door.http.get("/do/x")).status_code == 503
    await until(lambda: not door.waiting)
    assert (await door.http.post("/echo/x/x", content=b"x" * 20_000)).status_code == 201


async def test_connections_beyond_the_limit_wait(door):
    door.server._most = 1
    async with door.raw(get("/do/wait")):
        await until(lambda: door.waiting)
        second = asyncio.create_task(door.http.get("/do/x"))
        assert not (await asyncio.wait([second], timeout=0.05))[0]
    assert (await second).status_code == 201


@pytest.mark.parametrize(
    ("data", "status"),
    [
        (b"\x00\x01\x02", b"400"),
        (b"GET http:// HTTP/1.1\r\n\r\n", b"400"),
        (b"GET /do/x HTTP/1.1\r\na: " + b"x" * 33_000, b"431"),
        (b"GET /do/x HTTP/1.1\r\na: " + b"x" * 33_000 + b"\r\n\r\n", b"431"),
        (b"POST /echo/x/x HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\nwrong", b"400"),
    ],
    ids=range(5),
)
async def test_what_is_no_request_ends_its_connection(door, data, status):
    async with door.raw(data) as reader:
        assert (await reader.read()).split()[1] == status


async def test_spaces_and_capitals_in_headers_do_not_count(door):
    head = b"GET /do/x HTTP/1.1\r\nx-ironflow-environment: a \r\nconnection: Close\r\n\r\n"
    async with door.raw(head) as reader:
        assert b'"in":"env_a"' in await reader.read()


async def test_a_client_that_sends_all_before_it_reads_learns_of_the_limit(door):
    client = ironflow.IronflowClient(door.url, timeout=PATIENCE_S)
    with pytest.raises(ironflow.PayloadTooLargeError, match="at most 8388608 bytes"):
        await asyncio.to_thread(client.request, "POST", "/echo/x/x", body="x" * (9 << 20))


async def test_slow_and_idle_clients_are_disconnected_but_not_those_that_wait(door):
    known = door.server._state.connections
    async with (
        door.raw(b"GET /do") as head,
        door.raw(b"POST /echo/x/x HTTP/1.1\r\ncontent-length: 2\r\n\r\nx") as body,
        door.raw(b"") as idle,
        door.raw(get("/do/wait")),
        door.socket("/watch/flood", max_size=None, max_queue=1, close_timeout=0),
    ):
        await until(lambda: door.waiting and len(known) == 5)
        await until(lambda: {"head", "body"} <= {getattr(each, "_part", "") for each in known})
        for _ in range(connections.IDLE_S + 1):
            door.server._look()
        assert b"timed out after 10 s while reading the head" in await head.read()
        assert (await body.read()).split()[1] == b"408"
        assert await idle.read() == b""
        await until(lambda: door.server._look() or len(known) == 1)
        assert door.waiting == 1


async def test_not_ready_names_the_partition(door):
    answer = await door.http.get("/ready")
    assert (answer.status_code, answer.json()["issues"]) == (503, ["partition 1: no leader"])


async def test_a_client_that_gives_up_ends_its_call(door):
    client = ironflow.IronflowClient(door.url, timeout=0.05, max_attempts=1)
    with pytest.raises(ironflow.IronflowError, match="timed out") as caught:
        await asyncio.to_thread(client.request, "GET", "/do/wait")
    assert caught.value.retryable
    await until(lambda: "499" in door.api.part(probes.CallCounters).text())
    assert door.waiting == 0
