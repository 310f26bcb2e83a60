"""What a node does with HTTP connections, whatever their routes."""

import asyncio
import socket

import pytest

from cluster import HttpConfig, Limits
from cluster.protocols.http import connection, server
from flo import FloClient
from tests.client_port.kit import gateway_of, one_node, raw, request, until_blocked
from tests.support.waiting import until

CHUNKED = {"Transfer-Encoding": "chunked"}
MIB = 1 << 20


@pytest.fixture
async def node(tmp_path):
    async with one_node(tmp_path) as running:
        yield running


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(server, "LOOK_S", 0.01)


async def test_pipelined_requests_run_in_their_order(node):
    async with raw(node.endpoint) as client:
        for number in range(50):
            client.send(request("PUT /v1/kv/a", b"%d" % number) + request("GET /v1/kv/a"))
        client.writer.write_eof()
        answers = [await client.answer() for _ in range(100)]
        assert [each.body for each in answers[1::2]] == [b"%d" % number for number in range(50)]
        assert answers[0].headers["date"].endswith(" GMT")
        assert await client.rest() == b""


async def test_every_way_to_send_a_body(node):
    h2c = {"Connection": "Upgrade, HTTP2-Settings", "Upgrade": "h2c", "HTTP2-Settings": ""}
    async with raw(node.endpoint) as client:
        client.send(
            request("PUT /v1/kv/chunks", headers=CHUNKED) + b"1\r\na\r\n1\r\nb\r\n0\r\n\r\n"
        )
        assert (await client.answer()).status == 200
        assert (await client.ask("PUT /v1/kv/offer", b"ab", h2c)).status == 200
        expects = {"Expect": "100-continue", "Content-Length": 2}
        assert (await client.ask("PUT http://localhost/v1/kv/asks", headers=expects)).status == 100
        client.send(b"ab")
        assert (await client.answer()).status == 200
        assert (await client.ask("PUT /v1/kv/large", b"x" * MIB)).status == 200
        client.send(request("HEAD /v1/kv/large"))
        assert (await client.answer(has_body=False)).headers["content-length"] == str(MIB)
        for key in ("chunks", "offer", "asks"):
            assert (await client.ask(f"GET /v1/kv/{key}")).body == b"ab"


async def test_a_connection_ends_when_its_client_says_so(node):
    for sent in (
        b"GET /health HTTP/1.0\r\n\r\n",
        request("GET /health", b"", {"Connection": "close"}),
    ):
        async with raw(node.endpoint) as client:
            client.send(sent)
            answer = await client.answer()
            assert (answer.status, answer.headers["connection"]) == (200, "close")
            assert await client.rest() == b""


WRONG = (
    (b"PING / HTTP/1.1\r\n", 400, "invalid HTTP/1.1 request"),
    (b"GET /health HTTP/1.1\n\n", 400, "invalid HTTP/1.1 request"),
    (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 400, "invalid HTTP/1.1 request"),
    (b"GET /health HTTP/2.0\r\n\r\n", 505, "use HTTP/1.1"),
    (b"GET /health HTTP/1.1\r\n\r\n", 400, "one Host"),
    (request("GET /health", headers={"host": "other"}), 400, "one Host"),
    (request("PUT /v1/kv/a", b"1", CHUNKED), 400, "invalid HTTP/1.1 request"),
    (request("PUT /v1/kv/a", headers={"Content-Length": "-1"}), 400, "Content-Length"),
    (request("PUT /v1/kv/a", headers={"Content-Length": "9" * 5000}), 400, "Content-Length"),
    (request("PUT /v1/kv/a", headers={"Transfer-Encoding": "gzip, chunked"}), 501, "chunked"),
    (request("PUT /v1/kv/a", headers={"Content-Length": 600 * MIB}), 413, "1048576 bytes"),
    (request("PUT /v1/kv/a", b"x" * (3 * MIB)), 413, "1048576 bytes"),
    (request("PUT /v1/kv/a", headers=CHUNKED) + b"200000\r\n" + b"x" * (2 * MIB), 413, "1048576"),
    (request("PUT /v1/kv/a", headers=CHUNKED) + b"0\r\nA: " + b"x" * MIB, 431, "trailer"),
    (request("GET /" + "a" * 40_000), 431, "32768 bytes"),
    (request("GET /", headers={f"h{each}": 1 for each in range(100)}), 431, "100 headers"),
)


async def test_a_wrong_request_is_told_why(node):
    for sent, status, says in WRONG:
        async with raw(node.endpoint) as client:
            client.send(sent)
            answer = await client.answer()
            assert (answer.status, answer.json()["ran"]) == (status, "no"), sent[:80]
            assert says in answer.json()["detail"], sent[:80]
            assert await client.rest() == b""
    assert await node.client().kv.get("a") is None
    await until(lambda: not gateway_of(node).connection_count)
    assert gateway_of(node).scheduler.held_bytes == 0


async def test_http_never_turns_into_another_protocol(node):
    command = b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n1\r\n"
    async with raw(node.endpoint) as client:
        client.send(request("POST /", command) + command)
        assert [(await client.answer()).status for _ in range(2)] == [405, 400]
    assert not (await node.client("redis0").kv.scan()).names


@pytest.mark.usefixtures("impatient")
async def test_slow_and_idle_clients_are_ended(tmp_path, monkeypatch):
    monkeypatch.setattr(connection, "HEAD_S", 0.05)
    monkeypatch.setattr(connection, "IDLE_S", 0.05)
    async with one_node(tmp_path, limits=Limits(connection_stall_s=0.05)) as node:
        whole = request("PUT /v1/kv/a", b"value")
        for sent, says in ((whole[:20], "head"), (whole[:-1], "body")):
            async with raw(node.endpoint) as client:
                client.send(sent)
                answer = await client.answer()
                assert (answer.status, says in answer.json()["detail"]) == (408, True)
        async with raw(node.endpoint) as waiting, raw(node.endpoint) as idle:
            waiting.send(request("GET /v1/kv/a?wait=1m"))
            await until_blocked(node)
            idle.send(request("GET /health") + b"\r\n")
            assert (await idle.answer()).status == 200
            assert await idle.rest() == b""
            await node.client().kv.put("a", b"late")
            assert (await waiting.answer()).body == b"late"


@pytest.mark.usefixtures("impatient")
async def test_a_client_that_reads_nothing_holds_one_answer_and_is_ended(tmp_path, caplog):
    async with one_node(tmp_path, limits=Limits(connection_stall_s=0.5)) as node:
        await node.client().kv.put("a", b"x" * MIB)
        gateway, taken = gateway_of(node), [0]
        async with raw(node.endpoint, receive_bytes=4096) as client:
            client.send(request("GET /v1/kv/a") * 100)
            await until(
                lambda: taken.append(gateway.unread.taken) or "stopped reading" in caplog.text
            )
        await until(lambda: not gateway.connection_count)
        assert 0 < max(taken) < 1.1 * MIB
        assert gateway.unread.taken == 0


async def test_large_reads_are_refused_while_too_much_is_unread(node):
    await node.client().kv.put("a", b"x" * MIB)
    unread = gateway_of(node).unread
    unread.take(unread.bytes_max)
    async with raw(node.endpoint) as client:
        assert (await client.ask("PUT /v1/kv/b", b"1")).status == 200
    for asked in (("GET /v1/kv/a",), ("POST /v1/mget", b'{"keys": ["a"]}')):
        async with raw(node.endpoint) as client:
            refused = await client.ask(*asked)
            assert (refused.status, refused.headers["retry-after"]) == (503, "1")


@pytest.mark.usefixtures("impatient")
async def test_a_slow_client_gets_the_end_of_its_last_answer(tmp_path):
    async with one_node(tmp_path, limits=Limits(connection_close_s=0.01)) as node:
        await node.client().kv.put("a", b"x" * 15_000)
        async with raw(node.endpoint, receive_bytes=1024) as client:
            await client.ask("GET /health")
            client.writer.transport.pause_reading()
            (served,) = gateway_of(node)._connections
            kernel = served.transport.get_extra_info("socket")
            kernel.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1024)
            client.send(request("GET /v1/kv/a", headers={"Connection": "close"}))
            await until(lambda: gateway_of(node).unread.taken or served.transport.is_closing())
            client.writer.transport.resume_reading()
            assert (await client.answer()).body == b"x" * 15_000


async def test_large_bodies_take_turns_within_their_budget(tmp_path):
    async def put(number):
        async with raw(node.endpoint) as client:
            return (await client.ask(f"PUT /v1/kv/{number}", b"x" * (MIB // 2))).status

    async with one_node(tmp_path, limits=Limits(requests_bytes_max=MIB // 4)) as node:
        scheduler, held = gateway_of(node).scheduler, []
        puts = asyncio.gather(*map(put, range(20)))
        await until(lambda: held.append(scheduler.held_bytes) or puts.done())
        assert set(puts.result()) == {200}
        assert MIB // 4 < max(held) < 3 * MIB
        assert scheduler.held_bytes == 0


@pytest.mark.parametrize("more", [b"", request("GET /health")])
async def test_a_client_that_hangs_up_takes_nothing(node, more):
    async with raw(node.endpoint) as client:
        client.send(request("POST /v1/queues/mail/dequeue?wait=5m") + more)
        await until_blocked(node)
    await until_blocked(node, 0)
    await node.client().queue.enqueue("mail", b"1")
    assert (await node.client().queue.info("mail")).ready == 1


async def test_a_stopping_node_ends_waits_and_follows_in_order(node):
    async with raw(node.endpoint) as waits, raw(node.endpoint) as follows:
        waits.send(request("GET /v1/kv/a?wait=1m"))
        assert (await follows.ask("GET /v1/streams/events/follow")).status == 200
        await until_blocked(node, 2)
        await node.stop()
        assert (await waits.answer()).status == 503
        assert (await follows.rest()).endswith(b"\r\n0\r\n\r\n")


async def test_a_full_node_says_so_in_http(tmp_path):
    async with (
        one_node(tmp_path, limits=Limits(connections_max=1)) as node,
        raw(node.endpoint) as first,
    ):
        assert (await first.ask("GET /health")).status == 200
        async with raw(node.endpoint) as second:
            second.send(request("GET /health"))
            said = await second.rest()
        # A client that shows its protocol too late is told in Flo's own.
        assert said.startswith((b"HTTP/1.1 503", b"FLO"))
        assert b"too many connections" in said


async def test_clients_of_all_protocols_are_listed_and_can_be_ended(node):
    async with (
        raw(node.endpoint) as silent,
        raw(node.endpoint) as redis,
        FloClient(node.endpoint),
        raw(node.endpoint) as http,
    ):
        redis.send(b"*3\r\n$6\r\nCLIENT\r\n$7\r\nSETNAME\r\n$4\r\nshop\r\n")
        await redis.reader.readline()
        found = (await http.ask("GET /v1/clients", headers={"User-Agent": "curl/8"})).json()
        told = [(each["protocol"], each["library"], each["name"]) for each in found["clients"]]
        assert told == [
            ("unknown", None, None),
            ("resp", None, "shop"),
            ("flo", "flo", None),
            ("http", "curl/8", None),
        ]
        assert (await http.ask(f"DELETE /v1/clients/{found['clients'][0]['id']}")).status == 200
        assert await silent.rest() == b""


async def test_the_settings_name_further_hosts_and_origins(tmp_path):
    http = HttpConfig(origins="https://Shop.example:443/, http://a:1", hosts=["Flo.Internal"])
    cases = (
        ({"Host": "flo.internal:9000"}, 200),
        ({"Host": "node.example"}, 200),
        ({"Host": "[::1]:9000"}, 200),
        ({"Host": "rebound.example", "Origin": "http://rebound.example"}, 403),
        ({"Host": "localhost.rebound.example"}, 403),
        ({"Origin": "https://shop.example"}, 200),
        ({"Origin": "http://localhost"}, 200),
        ({"Origin": "http://localhost:3000"}, 403),
        ({"Origin": "http://shop.example"}, 403),
        ({"Origin": "null"}, 403),
    )
    async with (
        one_node(tmp_path, http=http, advertise="node.example:9000") as node,
        raw(str(node.config.listen)) as client,
    ):
        for headers, status in cases:
            assert (await client.ask("GET /v1/queues", headers=headers)).status == status, headers


@pytest.mark.parametrize(
    "given", [{"origins": "*"}, {"origins": ["https://a/path"]}, {"hosts": "a:9000"}]
)
def test_a_wrong_origin_or_host_is_refused_at_the_start(given):
    with pytest.raises(ValueError, match=r"is not a valid (origin|host name): "):
        HttpConfig(**given)
