"""The configurations of HAProxy and nginx, with the real programs, through the loss of a node."""

import asyncio
import http.client
import json
import os
import socket
import ssl
from contextlib import ExitStack, closing, suppress

import pytest
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect

from bench.harness.cluster_view import wait_until_led
from bench.harness.local_cluster import LocalCluster
from cluster.testing import HeldPorts
from flo.sync import FloClient
from flo.wire.messages.core import KvGet
from tests.access.certificates import Authority
from tests.access.tls_kit import answer_to, served
from tests.client_port.kit import frame_of
from tests.deploy.balancers import NAME, haproxy, nginx, shown
from tests.deploy.kit import output_of
from tests.resp.connection import TIMEOUT_S, Connection, words
from tests.support.browser import chromium
from tests.support.prerequisites import require_program
from tests.support.processes import child_environment
from tests.support.waiting import until, until_sync

MIB = 1 << 20


class Hidden(LocalCluster):
    """Clients cannot reach the addresses that its nodes advertise, as in another network."""

    def __init__(self, directory, closed_ports):
        super().__init__(3, 2, directory, keep=True)
        self._closed_ports = closed_ports

    def _environment(self, node):
        return child_environment(
            FLO_ADVERTISE=f"127.0.0.1:{self._closed_ports[node - 1]}",
            FLO_HTTP_HOSTS=NAME,
            FLO_REQUEST_TIMEOUT_MS="50s",
        )


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with HeldPorts(3) as closed, Hidden(tmp_path_factory.mktemp("nodes"), closed.numbers) as nodes:
        yield nodes


@pytest.fixture
def cluster(nodes):
    for node, process in nodes.processes.items():
        if process.poll() is not None:
            nodes.start(node)
    asyncio.run(wait_until_led(nodes))
    until_sync(lambda: all(ask_node(nodes, node, "/ready")[0] == 200 for node in nodes.processes))
    return nodes


def ask_node(cluster, node, path):
    with closing(http.client.HTTPConnection("127.0.0.1", cluster.client_ports[node], 60)) as direct:
        direct.request("GET", path)
        answer = direct.getresponse()
        return answer.status, json.load(answer)


def nodes_with(cluster, **fields):
    """Those with such a client."""
    return [
        node
        for node, process in cluster.processes.items()
        if process.poll() is None
        for client in ask_node(cluster, node, "/v1/clients")[1]["clients"]
        if fields.items() <= client.items()
    ]


# --- HAProxy ---


@pytest.fixture
def balancer(cluster, tmp_path):
    with haproxy(tmp_path / "haproxy", cluster.client_ports.values()) as balancer:
        wait_for_checks(balancer)  # Until the first one, a single failure takes a node out.
        yield balancer


def wait_for_checks(balancer):
    until_sync(lambda: {*balancer.servers("check_status").values()} == {"L7OK"}, pause_s=0.05)


@pytest.fixture
def redis(cluster, balancer):
    """Makes a connection through the balancer, and says at which node it ends."""

    def redis():
        client = stack.enter_context(closing(Connection(balancer.port)))
        own_address = client.call("CLIENT INFO").text.partition(b"laddr=")[2].split()[0].decode()
        [node] = [n for n, port in cluster.client_ports.items() if own_address.endswith(f":{port}")]
        return client, node

    with ExitStack() as stack:
        yield redis


def test_clients_go_on_through_haproxy_when_their_node_is_killed(cluster, balancer, redis):
    scanner, doomed = redis()
    keys = [b"key%03d" % number for number in range(100)]
    scanner.call("MSET", *[word for key in keys for word in (key, b"v")])
    others = (client for client, node in iter(redis, None) if node != doomed)
    popper, subscriber = next(others), next(others)
    popper.send([words("BLPOP jobs 0")])
    subscriber.call("SUBSCRIBE news")
    with FloClient(f"127.0.0.1:{balancer.port}", timeout_ms=TIMEOUT_S * 1000) as own:
        own.kv.put("before", b"1")
        cursor, first = scanner.call("SCAN 0 MATCH key* COUNT 30").items
        scanner.call("DEL", *first.texts)  # Also shows that the peers have all that came before.

        cluster.kill(doomed)
        with pytest.raises(ConnectionError):
            scanner.call("PING")
        found = first.texts
        scanner, _ = redis()
        scanner.call("SET", first.texts[0], b"v")  # A scan that began again would return it.
        while cursor.text != b"0":
            cursor, page = redis()[0].call("SCAN", cursor.text, *words("MATCH key* COUNT 30")).items
            found += page.texts
        assert found == keys

        scanner.call("RPUSH jobs one")
        assert popper.read().texts == [b"jobs", b"one"]
        scanner.call("PUBLISH news hello")
        assert subscriber.read().texts == [b"message", b"news", b"hello"]
        own.kv.put("after", b"2")
        assert own.kv.get("before").value == b"1"
    until_sync(lambda: balancer.servers("status")[doomed] == "DOWN")


def test_a_blocked_client_that_leaves_haproxy_takes_nothing(cluster, redis):
    (leaving, _), (other, _) = redis(), redis()
    leaving.call("CLIENT SETNAME leaving")
    leaving.send([words("BLPOP left 0")])
    until_sync(lambda: nodes_with(cluster, name="leaving", waiting=1))
    leaving.close()
    until_sync(lambda: not nodes_with(cluster, name="leaving"))
    other.call("RPUSH left one")
    assert other.call("LPOP left").text == b"one"


@pytest.mark.long
def test_haproxy_disconnects_the_clients_of_a_node_that_hangs(cluster, redis):
    client, node = redis()
    with cluster.frozen(node):
        with pytest.raises(ConnectionError):
            client.read()
        assert redis()[0].call("SET a b").text == b"OK"


@pytest.mark.parametrize("check", ["ready", "ping"])
async def test_haproxy_checks_a_node_with_tls_and_keys(tmp_path, check, caplog):
    async with served(tmp_path) as node:
        key = await node.nodes.create_key("cache", "write")
        tls = shown("check-ssl").replace("/etc/flo/tls/ca.crt", str(node.authority.path))
        changes = {"    server flo1 ": tls + "    server flo1 "}
        if check == "ping":
            changes["    option httpchk GET /serving\n"] = shown("tcp-check")
        with (
            HeldPorts(2) as closed,
            haproxy(tmp_path / "haproxy", [node.port, *closed.numbers], changes) as balancer,
        ):
            await until(lambda: balancer.servers("check_status")[1] == "L7OK", pause_s=0.05)
            sent = f"AUTH {key}\r\nINCR n\r\nQUIT\r\n".encode()
            assert await answer_to(balancer.port, sent, ssl=node.context) == b"+OK\r\n:1\r\n+OK\r\n"
    assert not [each for each in caplog.messages if "client" in each]


def test_haproxy_checks_with_an_inline_ping(cluster, tmp_path):
    changes = {"    option httpchk GET /serving\n": shown("tcp-check")}
    with haproxy(tmp_path / "haproxy", cluster.client_ports.values(), changes) as balancer:
        wait_for_checks(balancer)


# --- nginx ---


class Front:
    """Reaches nginx as a client does that has resolved its name."""

    def __init__(self, port, context, stack):
        self.host, self.port = f"{NAME}:{port}", port
        self._context, self._stack = context, stack

    def _dial(self):
        return socket.create_connection(("127.0.0.1", self.port), TIMEOUT_S)

    def send(self, method, path, body=None, **headers):
        connection = self._stack.enter_context(closing(http.client.HTTPConnection("127.0.0.1")))
        connection.sock = self._context.wrap_socket(self._dial(), server_hostname=NAME)
        connection.request(method, path, body, {"Host": self.host, **headers})
        return connection

    def open(self, *request, **headers):
        return self._stack.enter_context(self.send(*request, **headers).getresponse())

    def ask(self, *request, **headers):
        answer = self.open(*request, **headers)
        return answer.status, answer.read()

    def websocket(self, path):
        # This client reads and writes one TLS socket in two threads. With TLS 1.3, whose tickets
        # arrive after the handshake, its request is sometimes never sent.
        self._context.maximum_version = ssl.TLSVersion.TLSv1_2
        options = {"origin": f"https://{self.host}", "subprotocols": ["flo-proto"], "proxy": None}
        return connect(f"wss://{self.host}{path}", sock=self._dial(), ssl=self._context, **options)


@pytest.fixture
def front(cluster, tmp_path):
    authority = Authority(tmp_path / "tls")
    issued = authority.server(hosts=[NAME])
    with (
        nginx(tmp_path / "nginx", cluster.client_ports.values(), issued) as port,
        ExitStack() as stack,
    ):
        yield Front(port, authority.client_context(), stack)


def test_nginx_passes_requests_unchanged(front):
    value = os.urandom(MIB)
    for key in ("large", "a//b/../c%2Fd%FF", "%C3%A4" * 2000):
        assert front.ask("PUT", f"/v1/kv/{key}", value)[0] == 200
        assert front.ask("GET", f"/v1/kv/{key}") == (200, value)
    assert front.ask("GET", "/v1/kv/a/c%2Fd%FF")[0] == 404
    assert front.ask("PUT", "/v1/kv/chunks", iter([b"a", b"b"]))[0] == 200
    assert front.ask("GET", "/v1/kv/chunks") == (200, b"ab")
    status, body = front.ask("PUT", "/v1/kv/large", **{"Content-Length": 99 * MIB})
    assert (status, json.loads(body)["code"]) == (413, "body_too_large")
    front.ask("POST", "/v1/streams/traced/records", b"x", **{"Flo-Header-trace_id": "7"})
    [record] = json.loads(front.ask("GET", "/v1/streams/traced/records")[1])["records"]
    assert record["headers"] == {"trace_id": "7"}
    for key in ("a%00", "../../../a"):
        status, body = front.ask("GET", f"/v1/kv/{key}")
        assert (status, b"nginx" in body) == (400, True)


def test_the_console_is_its_own_origin_behind_nginx(front, tmp_path):
    status, page = front.ask("GET", "/")
    assert (status, b"<html" in page) == (200, True)
    assert front.open("GET", "/docs").headers["location"] == "./#/docs"
    assert front.ask("PUT", "/v1/kv/c", b"seen", Origin=f"https://{front.host}")[0] == 200
    assert front.ask("PUT", "/v1/kv/c", b"1", Origin="https://other.example")[0] == 403
    assert front.ask("GET", "/v1/kv/c", Host="other.example")[0] == 403
    with front.websocket("/ws?token=secret") as web:
        web.send(frame_of(1, KvGet(b"default", b"c")))
        assert b"seen" in web.recv(TIMEOUT_S)
    # Browsers speak HTTP/2, which has no Host header.
    curl = [require_program("curl"), "-s", "--noproxy", "*", "--http2", "-XPUT", "--data", "2"]
    curl += ["--resolve", f"{front.host}:127.0.0.1", "--cacert", tmp_path / "tls/authority.pem"]
    curl += ["-H", f"Origin: https://{front.host}", "-w", " %{http_version} %{http_code}"]
    assert output_of(*curl, f"https://{front.host}/v1/kv/c").endswith(" 2 200")
    log = tmp_path / "nginx" / "access.log"
    until_sync(lambda: "/ws 101" in log.read_text())
    assert "secret" not in log.read_text()


@pytest.mark.long
async def test_a_browser_shows_the_console_through_nginx(front):
    front.ask("PUT", "/v1/kv/in-the-console", b"v")
    async with chromium(f"--host-resolver-rules=MAP {NAME} 127.0.0.1") as browser:
        page = await browser.new_page(ignore_https_errors=True)
        await page.goto(f"https://{front.host}/#/keys", timeout=TIMEOUT_S * 1000)
        await page.get_by_text("in-the-console").first.wait_for(timeout=TIMEOUT_S * 1000)
        put = "async () => (await fetch('v1/kv/b', { method: 'PUT', body: 'v' })).status"
        assert await page.evaluate(put) == 200


def test_a_long_poll_through_nginx(cluster, front):
    poll = ("POST", "/v1/queues/mail/dequeue?wait=5m")
    leaving = front.send(*poll)
    until_sync(lambda: nodes_with(cluster, protocol="http", waiting=1))
    leaving.close()
    until_sync(lambda: not nodes_with(cluster, protocol="http", waiting=1))
    waiting = front.send(*poll)
    front.ask("POST", "/v1/queues/mail/messages", b"one")
    [message] = json.load(waiting.getresponse())["messages"]
    assert (message["payload"], message["delivery_count"]) == ("one", 1)


def test_nginx_in_front_of_haproxy(balancer, tmp_path):
    authority = Authority(tmp_path / "tls")
    with (
        nginx(tmp_path / "nginx", [balancer.port] * 3, authority.server(hosts=[NAME])) as port,
        ExitStack() as stack,
    ):
        assert Front(port, authority.client_context(), stack).ask("PUT", "/v1/kv/k", b"v")[0] == 200


def next_event(answer):
    fields = {}
    while "data" not in fields:
        line = answer.readline()
        assert line, "the answer has ended"
        name, _, value = line.decode().strip().partition(": ")
        fields[name] = value
    return fields


def test_events_resume_through_nginx_when_their_node_is_killed(cluster, front):
    records, follow = "/v1/streams/events/records", "/v1/streams/events/follow"
    events = front.open("GET", follow, **{"User-Agent": "follower"})
    front.ask("POST", records, b"one")
    first = next_event(events)
    assert first["data"] == "one"

    [doomed] = nodes_with(cluster, protocol="http", library="follower")
    with ExitStack() as stack:
        while doomed not in nodes_with(cluster, protocol="websocket"):
            web = stack.enter_context(front.websocket("/ws"))
        cluster.kill(doomed)
        with pytest.raises(ConnectionClosed):
            web.recv(TIMEOUT_S)
    with suppress(http.client.IncompleteRead, OSError):
        assert b"data" not in events.read()

    # More than there are nodes, so that one is tried at the dead node.
    assert [front.ask("POST", records, b"%d" % number)[0] for number in range(4)] == [200] * 4
    events = front.open("GET", follow, **{"Last-Event-ID": first["id"]})
    assert [next_event(events)["data"] for _ in range(4)] == ["0", "1", "2", "3"]
