"""Keys over HTTP and WebSocket: refusals, revocation, what a key sees, and the routes of keys."""

import asyncio
import json
import logging
from itertools import count

import httpx
import pytest
import pytest_asyncio
from websockets.asyncio.client import connect
from websockets.exceptions import ConnectionClosed, InvalidStatus

from cluster.config.http import HttpConfig
from cluster.gate.callers import ConnectionOrigin
from cluster.gate.gate import AccessGate
from cluster.protocols.http.caller import HttpCaller
from flo import FloClient
from flo.web import create_app
from flo.wire.messages.core import KvPut
from flo.wire.messages.run import (
    FunctionDefine,
    NewStep,
    RunTaskPoll,
    RunTaskReport,
    ServedFunction,
)
from flo.wire.messages.stream import StreamRead
from flo.wire.run_terms import NextRunAction, StepKind, StepStatus
from flo.wire.status import Status
from flo.wire.subscriptions import Subscribe
from tests.access.kit import PATIENCE_S, ROOT_KEY, running
from tests.access.web import bearer, http_client, rest_of, sent
from tests.client_port.kit import Socket
from tests.support.waiting import until
from tests.web.support import ok, refused

pytestmark = pytest.mark.asyncio(loop_scope="module")

SHOP = "https://shop.example"
_numbers = count()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    settings = {"http": HttpConfig(origins=[SHOP])}
    async with running(tmp_path_factory.mktemp("door"), **settings) as started:
        await started.create_key("first", "admin")
        yield started


@pytest_asyncio.fixture(loop_scope="module")
async def http(nodes):
    nodes.gate()._wrong.clear()
    async with http_client(nodes) as client:
        yield client


@pytest_asyncio.fixture(loop_scope="module")
async def root(nodes):
    async with http_client(nodes) as client:
        client.headers.update(bearer(ROOT_KEY))
        yield client


@pytest.fixture
def name():
    """For a key, and for its namespace."""
    return f"own{next(_numbers)}"


def websocket(nodes, query="", **options):
    url = f"ws://{nodes.endpoint()}/ws{query}"
    return connect(url, subprotocols=["flo-proto"], proxy=None, open_timeout=PATIENCE_S, **options)


async def test_a_connection_has_the_key_of_each_request(nodes, http, name):
    own, path = bearer(await nodes.create_key(name, "write", name)), f"/v1/kv/a?namespace={name}"
    ok(await http.put(path, headers=own))
    refused(await http.get(path), 401, "no_key")
    assert (await http.get(path, headers=own)).status_code == 200
    refused(await http.get(path, headers=bearer("flo_wrong")), 401, "wrong_key")
    refused(await http.get(path, headers={"Authorization": "Basic YTpi"}), 401, "no_key")
    refused(await http.get("/v1/kv?limit=0"), 401)
    for default in ("/v1/kv/a", "/v1/kv/a?namespace="):
        assert "read in the namespace 'default'" in refused(
            await http.get(default, headers=own), 403
        )
    rights = [{"allow": "write", "namespace": name}]
    told = ok(await http.get("/v1/access", headers=own))
    assert told == {"required": True, "key": name, "rights": rights}


async def test_many_wrong_keys_are_slowed_and_right_ones_served(nodes, http, monkeypatch):
    monkeypatch.setattr(nodes.gate(), "_wrong_since", float("inf"))  # The minute does not end.
    answers = [await http.get("/v1/kv", headers=bearer("flo_wrong")) for _ in range(9)]
    for status in (401, 429):
        with pytest.raises(InvalidStatus) as raised:
            await websocket(nodes, "?token=flo_wrong")
        assert raised.value.response.status_code == status
    assert [each.status_code for each in answers] == [401] * 9
    slowed = await http.get("/v1/kv", headers=bearer("flo_wrong"))
    refused(slowed, 429, "too_many_wrong_keys")
    assert "retry-after" in slowed.headers
    ok(await http.get("/v1/kv", headers=bearer(ROOT_KEY)))


async def test_a_node_that_is_behind_asks_to_come_again():
    gate = AccessGate(is_required=True)
    gate.is_behind = True
    visitor = HttpCaller(gate.enter("unknown", ConnectionOrigin("127.0.0.1")))
    for header in (None, b"Bearer flo_new"):
        assert visitor.refuse_key(header)[:2] == (503, "keys_behind")


async def test_a_body_is_not_awaited_without_the_right(nodes, name):
    key = await nodes.create_key(name, "read")
    head = ("PUT /v1/kv/a HTTP/1.1", "Content-Length: 1", "Expect: 100-continue", f"Origin: {SHOP}")
    for given, status in (("", b"401"), (key, b"403"), (ROOT_KEY, b"100")):
        reader, writer = await sent(nodes, *head, f"Authorization: Bearer {given}")
        answer = await reader.readuntil(b"\r\n\r\n")
        assert answer.split()[1] == status
        assert (SHOP.encode() in answer) == (status != b"100")
        writer.close()


async def test_with_keys_any_host_will_do_but_no_other_origin(http, root):
    ok(await root.get("/v1/kv", headers={"Host": "flo.example"}))
    refused(await root.get("/v1/kv", headers={"Origin": "http://other.example"}), 403)
    asked = {
        "Access-Control-Request-Method": "GET",
        "Access-Control-Request-Headers": "authorization",
    }
    preflight = await http.options("/v1/kv", headers={"Origin": SHOP, **asked})
    assert preflight.headers["access-control-allow-headers"] == "authorization"


async def test_a_withdrawal_ends_what_waits(nodes, root, name):
    key, query = await nodes.create_key(name, "write", name), {"namespace": name}
    admission = nodes.nodes[1]._core.router.admission
    lines = (
        f"POST /v1/queues/q/dequeue?wait=5m&namespace={name} HTTP/1.1",
        f"GET /v1/kv/a?wait=5m&namespace={name} HTTP/1.1",
        f"GET /v1/streams/s/follow?namespace={name} HTTP/1.1",
    )
    waiting = [await sent(nodes, line, f"Authorization: Bearer {key}") for line in lines]
    async with websocket(nodes, f"?token={key}") as connection:
        subscribe = Subscribe(7, StreamRead(name.encode(), b"s", tail=True))
        assert (await Socket(connection).ask(1, subscribe)).status == 0
        await until(lambda: admission.blocked == 4)
        clients = ok(await root.get("/v1/clients"))["clients"]
        protocols = sorted(each["protocol"] for each in clients if each["key"] == name)
        assert protocols == ["http", "http", "http", "websocket"]

        ok(await root.delete(f"/v1/keys/{name}"))
        for path in ("queues/q/messages", "streams/s/records"):
            ok(await root.post(f"/v1/{path}", params=query, content=b"secret"))
        ok(await root.put("/v1/kv/a", params=query, content=b"secret"))
        with pytest.raises(ConnectionClosed):
            await asyncio.wait_for(connection.recv(), PATIENCE_S)
    answers = [await rest_of(reader) for reader, _ in waiting]
    for _, writer in waiting:
        writer.close()
    assert [each.split()[1] for each in answers] == [b"401", b"401", b"200"]
    assert [json.loads(each.split(b"\r\n\r\n")[1])["ran"] for each in answers[:2]] == [
        "unknown",
        "no",
    ]
    assert all(b"secret" not in each for each in answers)
    taken = ok(await root.post("/v1/queues/q/dequeue", params=query))["messages"]
    assert [each["delivery_count"] for each in taken] == [1]
    await until(lambda: admission.blocked == 0)


async def test_a_websocket_has_the_rights_of_its_token(nodes, http, name, caplog):
    caplog.set_level(logging.DEBUG, "flo")
    key = await nodes.create_key(name, "read", name)
    for query in ("", "?token=", "?token=flo_wrong"):
        with pytest.raises(InvalidStatus) as raised:
            await websocket(nodes, query)
        assert raised.value.response.status_code == 401
        assert raised.value.response.headers["www-authenticate"].startswith("Bearer")
    encoded = f"?a=b&token={key.replace('_', '%5F')}"
    for query, headers in ((encoded, {}), ("", bearer(key))):
        async with websocket(nodes, query, additional_headers=headers) as connection:
            client, own = Socket(connection), name.encode()
            asked = (
                Subscribe(7, StreamRead(own, b"s", tail=True)),
                Subscribe(8, StreamRead(b"other", b"s", tail=True)),
                KvPut(own, b"a", b""),
            )
            statuses = [(await client.ask(1, each)).status for each in asked]
            assert statuses == [0, Status.UNAUTHORIZED, Status.UNAUTHORIZED]
    assert "is refused" in caplog.text
    assert key[4:] not in caplog.text
    assert "flo_wrong" not in caplog.text


async def test_a_key_of_one_namespace_sees_no_other(nodes, http, root, name):
    own = bearer(await nodes.create_key(name, "read", name))
    for namespace in (name, "foreign"):
        ok(await root.post(f"/v1/queues/q/messages?namespace={namespace}"))
        ok(await root.put(f"/v1/kv/a?namespace={namespace}"))
    ok(await root.put("/v1/redis/3/strings/a"))
    async with asyncio.timeout(PATIENCE_S):
        while 'namespace="foreign"' not in (await root.get("/metrics")).text:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    scraped = (await http.get("/metrics", headers=own)).text
    assert (f'namespace="{name}"' in scraped, "foreign" in scraped) == (True, False)
    listed = ok(await http.get("/v1/namespaces", headers=own))["namespaces"]
    assert [each["namespace"] for each in listed] == [name]
    assert ok(await http.get("/v1/redis", headers=own)) == {"databases": []}
    assert ok(await root.get("/v1/redis")) == {"databases": [{"database": 3, "keys": 1}]}


async def test_what_a_route_asks_of_the_node_is_checked_again(nodes, http, name, monkeypatch):
    own = bearer(await nodes.create_key(name, "read", name))
    monkeypatch.setattr("flo.web._app._namespace_of", lambda *_: name.encode())
    assert "kv.get" in refused(await http.get("/v1/kv/a?namespace=other", headers=own), 403)


async def test_the_audit_has_the_key_and_address_of_admins(nodes, http, name):
    http.headers.update(bearer(await nodes.create_key(name, "admin")))
    ok(await http.post("/v1/queues/q/purge?namespace=shop"))
    ok(await http.post("/v1/cluster/hand-over"))
    _, writer = await sent(nodes, "GET /health HTTP/1.1")
    address = "{}:{}".format(*writer.get_extra_info("sockname"))
    gateway = nodes.nodes[1]._core._gateway
    await until(lambda: address in [each.address for each in gateway.connections()])
    (number,) = [each.id for each in gateway.connections() if each.address == address]
    ok(await http.delete(f"/v1/clients/{number}"))
    writer.close()
    ok(await http.post("/v1/keys", json={"name": f"{name}-2", "allow": "read"}))
    actions = {"queue.purge", "cluster.hand_over", "client.end", "key.create"}
    own = []
    async with asyncio.timeout(PATIENCE_S):
        while len(own) < len(actions):
            own = [it for it in ok(await http.get("/v1/audit"))["records"] if it["who"] == name]
    assert {each["action"] for each in own} == actions
    assert {(each["address"], each["door"]) for each in own} == {("127.0.0.1", "http")}
    first = ok(await http.get("/v1/audit?limit=1"))
    second = ok(await http.get(f"/v1/audit?limit=1&cursor={first['cursor']}"))
    assert first["records"] != second["records"] != []


async def test_keys_are_managed_from_an_open_cluster_on(tmp_path):
    async with running(tmp_path) as nodes, http_client(nodes) as http:
        everything = [{"allow": "admin", "namespace": None}]
        told = ok(await http.get("/v1/access", headers=bearer("any")))
        assert told == {"required": False, "key": None, "rights": everything}
        web = {"name": "web", "allow": "write", "namespace": "shop", "expires": "90d"}
        assert not ok(await http.post("/v1/keys", json=web | {"keep_open": True}))["required"]
        refused(await http.post("/v1/keys", json=web), 409)
        assert "letters" in refused(await http.post("/v1/keys", json=web | {"name": "a b"}), 400)
        refused(await http.get("/v1/kv", headers={"Host": "flo.example"}), 403)

        # The response comes although the request locks its sender out.
        made = ok(await http.post("/v1/keys", json={"name": "boss", "allow": "admin"}))
        assert (made["required"], made["unconfirmed"]) == (True, [])
        refused(await http.get("/v1/keys"), 401)
        http.headers.update(bearer(made["key"]))
        listed = await http.get("/v1/keys")
        assert made["key"] not in listed.text
        boss, listed_web = ok(listed)["keys"]
        assert (boss["namespace"], boss["expires_ms"]) == (None, None)
        assert listed_web["expires_ms"] - listed_web["created_ms"] == 90 * 86_400_000
        refused(await http.delete("/v1/keys/nobody"), 404)
        for required in (False, True):
            assert (
                ok(await http.put("/v1/access", json={"required": required}))["required"]
                is required
            )
            assert nodes.gate().is_closed is required
        ok(await http.delete("/v1/keys/boss"))
        refused(await http.get("/v1/keys"), 401)


async def test_in_another_program_the_clients_key_decides(nodes, name):
    key = await nodes.create_key(name, "read", name)
    async with FloClient(nodes.endpoint(), namespace=name, key=key) as client:
        transport = httpx.ASGITransport(create_app(client))
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as http:
            ok(await http.get("/v1/kv"))
            refused(await http.put("/v1/kv/a", headers=bearer(ROOT_KEY)), 403, "forbidden")
            refused(await http.get("/v1/keys"), 403, "forbidden")
            assert ok(await http.get("/v1/access"))["rights"] is None


async def test_an_edit_needs_write_and_names_its_key(nodes, http, name):
    keys = {right: await nodes.create_key(name + right, right, name) for right in ("read", "write")}
    space, query = name.encode(), {"namespace": name}
    async with FloClient(nodes.endpoint(), namespace=name, key=keys["write"]) as client:
        gateway = client.runs._gateway
        await gateway.write(FunctionDefine(space, home := gateway.home(b"f"), b"f"), home)
        run = f"/v1/runs/{(await client.start('f')).id}"
        (task,) = (
            await gateway.write(RunTaskPoll(space, home, (ServedFunction(b"f"),), b"w"), home)
        ).tasks
        steps = (NewStep(b"a", b"a", StepKind.STEP.value, StepStatus.DONE.value),)
        report = RunTaskReport(
            space, task.run, task.task, 1, b"w", NextRunAction.COMPLETE.value, steps=steps
        )
        await gateway.write(report, home)
    for right, status in ("read", 403), ("write", 200):
        given = {"params": query, "headers": bearer(keys[right])}
        assert (await http.post(f"{run}/steps/0/patch", json=1, **given)).status_code == status
    history = await http.get(f"{run}/history", params=query, headers=bearer(keys["read"]))
    assert [it["by"] for it in ok(history)["entries"] if it["by"]] == [name + "write"]
