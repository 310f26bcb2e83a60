"""HTTP/1.1 as both servers of a node speak it: that of the client port and that of Ironflow's."""

import base64
import gzip
import json
import socket
from contextlib import ExitStack
from email.utils import parsedate_to_datetime
from http.client import parse_headers
from itertools import count
from typing import NamedTuple

import pytest

from bench.harness.local_cluster import LocalCluster
from cluster.testing import HOST

PATIENCE_S = 30
BODY = b"one\r\n\r\nGET /health HTTP/1.1\r\n\r\ntwo"
"""A server that loses the framing finds a request in it."""
CHUNKED = "Transfer-Encoding: chunked"
EXPECT = "Expect: 100-continue"
H2C = ("Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABk")
OFFERS = {
    "no offer": (),
    "h2c": H2C,
    "tls": ("connection: keep-alive", "connection: upgrade", "UPGRADE: TLS/1.2, other"),
    "without connection": ("Upgrade: h2c",),
}
_numbers = count()

with_offers = pytest.mark.parametrize("offer", OFFERS.values(), ids=OFFERS)


class Answer(NamedTuple):
    status: int
    headers: object
    body: bytes


class Connection:
    def __init__(self, port, stack):
        self.socket = stack.enter_context(socket.create_connection((HOST, port), PATIENCE_S))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._file = stack.enter_context(self.socket.makefile("rb"))
        self.send = self.socket.sendall

    def answer(self, *, has_body=True):
        line = self._file.readline()
        assert line.startswith(b"HTTP/1.1 ")
        headers = parse_headers(self._file)
        length = int(headers.get("content-length", 0)) if has_body else 0
        return Answer(int(line.split()[1]), headers, self._file.read(length))

    def ask(self, data):
        self.send(data)
        return self.answer()

    def rest(self):
        """All that comes until the server closes."""
        return self._file.read()


class Server:
    """`path` is that of a new key. `value_in` finds its value in the body of a response."""

    def __init__(self, port, prefix, value_in, stack):
        self.port, self.value_in, self._stack = port, value_in, stack
        self.path = f"{prefix}/k{next(_numbers)}"
        self._observer = self.connect()

    def connect(self):
        return Connection(self.port, self._stack)

    def stored(self):
        answer = self._observer.ask(head("GET", self.path))
        return None if answer.status == 404 else self.value_in(answer.body)

    def catch_up(self):
        """Lets the server read what other connections have sent."""
        assert self._observer.ask(head("GET", "/health")).status == 200


def head(method, target, *lines, version="1.1"):
    lines = (f"{method} {target} HTTP/{version}", f"Host: {HOST}", *lines, "", "")
    return "\r\n".join(lines).encode()


def with_length(target, body, *lines, method="PUT", **options):
    return head(method, target, *lines, f"Content-Length: {len(body)}", **options) + body


def chunks(body, trailers=b""):
    parts = [b"%X;a=b\r\n%b\r\n" % (len(each), each) for each in (body[:3], body[3:]) if each]
    return b"".join(parts) + b"0\r\n" + trailers + b"\r\n"


def in_chunks(target, body, *lines):
    return head("PUT", target, *lines, CHUNKED) + chunks(body)


with_framings = pytest.mark.parametrize("put", [with_length, in_chunks])


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    with LocalCluster(1, 1, tmp_path_factory.mktemp("http")) as cluster:
        port, buckets = int(cluster.ironflow_urls[1].rpartition(":")[2]), "/api/v1/kv/buckets"
        with ExitStack() as stack:
            create = with_length(buckets, b'{"name": "b"}', method="POST")
            assert Connection(port, stack).ask(create).status == 201
        yield {
            "client port": (cluster.client_ports[1], "/v1/kv", bytes),
            "ironflow": (port, f"{buckets}/b/keys", value_of_entry),
        }
        assert "Traceback" not in (cluster.directory / "node-1.log").read_text()


def value_of_entry(body):
    return base64.b64decode(json.loads(body)["value"])


@pytest.fixture(params=["client port", "ironflow"])
def server(request, servers):
    with ExitStack() as stack:
        yield Server(*servers[request.param], stack)


@with_offers
@with_framings
def test_bodies_arrive_whole_on_one_connection(server, put, offer):
    connection = server.connect()
    for body in (BODY, b"", bytes(range(256)) * 800):
        assert connection.ask(put(server.path, body, *offer)).status == 200
        assert server.stored() == body


@with_framings
def test_a_request_may_arrive_byte_by_byte(server, put):
    connection = server.connect()
    for byte in put(server.path, BODY, *H2C):
        connection.send(bytes([byte]))
        server.catch_up()
    assert (connection.answer().status, server.stored()) == (200, BODY)


@with_offers
@with_framings
def test_a_client_that_expects_continue_is_asked_once_for_its_body(server, put, offer):
    connection = server.connect()
    start, end, body = put(server.path, BODY, EXPECT, *offer).partition(b"\r\n\r\n")
    assert connection.ask(start + end).status == 100
    assert (connection.ask(body).status, server.stored()) == (200, BODY)


@with_offers
@with_framings
def test_pipelined_requests_run_in_order(server, put, offer):
    connection, values = server.connect(), [b"value %d" % n for n in range(3)]
    get = head("GET", server.path, *offer)
    connection.send(b"".join(put(server.path, each, *offer) + get for each in values))
    for value in values:
        assert connection.answer().status == 200
        assert server.value_in(connection.answer().body) == value


@pytest.mark.parametrize("bad", ["head", "body"])
def test_requests_before_a_malformed_one_are_answered(server, bad):
    connection = server.connect()
    last = b"\x00" if bad == "head" else head("PUT", server.path, CHUNKED) + b"1\r\nx\r\nwrong"
    connection.send(with_length(server.path, b"1") + with_length(server.path, b"2") + last)
    assert [connection.answer().status for _ in range(3)] == [200, 200, 400]
    assert (connection.rest(), server.stored()) == (b"", b"2")


@with_offers
def test_nothing_runs_after_connection_close(server, offer):
    connection = server.connect()
    last = with_length(server.path, BODY, *offer, "Connection: close")
    answer = connection.ask(last + with_length(server.path, b"late"))
    assert (answer.status, answer.headers["connection"]) == (200, "close")
    assert (connection.rest(), server.stored()) == (b"", BODY)


@with_offers
def test_the_body_of_a_refused_request_is_skipped(server, offer):
    connection = server.connect()
    assert connection.ask(with_length("/nowhere", BODY, *offer)).status == 404
    assert connection.ask(head("GET", server.path)).status == 404


def test_an_empty_line_between_requests_is_ignored(server):
    connection = server.connect()
    assert connection.ask(with_length(server.path, BODY) + b"\r\n").status == 200
    assert connection.ask(head("GET", server.path)).status == 200


@pytest.mark.parametrize("lines", [(), (EXPECT,), H2C], ids=["plain", "expect", "h2c"])
def test_http_1_0_gets_one_answer_and_no_continue(server, lines):
    connection, request = server.connect(), with_length(server.path, BODY, *lines, version="1.0")
    connection.send(request[:-1])
    server.catch_up()
    assert connection.ask(request[-1:]).status == 200
    assert (connection.rest(), server.stored()) == (b"", BODY)


def test_head_has_the_headers_of_get_and_no_body(server):
    connection = server.connect()
    for status in (404, 200):
        connection.send(head("HEAD", server.path) + head("GET", server.path))
        short, whole = connection.answer(has_body=False), connection.answer()
        assert short.status == whole.status == status
        assert int(short.headers["content-length"]) == len(whole.body)
        connection.ask(with_length(server.path, BODY))


def test_an_answer_has_a_date(server):
    (date,) = server.connect().ask(head("GET", "/health")).headers.get_all("date")
    assert parsedate_to_datetime(date).tzname() == "UTC"


@with_offers
def test_trailers_are_not_taken_for_headers(server, offer):
    trailers = b'Origin: https://other.example\r\nIf-Match: "7"\r\n'
    request = head("PUT", server.path, CHUNKED, *offer) + chunks(BODY, trailers)
    assert (server.connect().ask(request).status, server.stored()) == (200, BODY)


def test_the_target_may_be_an_absolute_url(server):
    connection, origin = server.connect(), f"http://{HOST}:{server.port}"
    assert connection.ask(with_length(origin + server.path, BODY)).status == 200
    assert server.stored() == BODY


@with_offers
@with_framings
def test_a_truncated_body_stores_nothing(server, put, offer):
    connection = server.connect()
    connection.send(put(server.path, BODY, *offer)[:-3])
    server.catch_up()
    connection.socket.shutdown(socket.SHUT_WR)
    assert (connection.rest(), server.stored()) == (b"", None)


REFUSED = {
    "two lengths": (400, ["Content-Length: 1", "Content-Length: 2"], b"ab"),
    "list of lengths": (400, ["Content-Length: 1, 2"], b"ab"),
    "length and chunks": (400, ["Content-Length: 2", CHUNKED], chunks(BODY)),
    "chunks and length": (400, [CHUNKED, "Content-Length: 2"], chunks(BODY)),
    "negative length": (400, ["Content-Length: -1"], b""),
    "overflowing length": (400, [f"Content-Length: {1 << 64}"], b""),
    "chunk without size": (400, [CHUNKED], b"wrong\r\n"),
    "chunk beyond its size": (400, [CHUNKED], b"1\r\nab\r\n0\r\n\r\n"),
    "space before colon": (400, ["Content-Length : 2"], b"ab"),
    "folded header": (400, ["A: b", " c"], b""),
    "null in header": (400, ["A: b\0c"], b""),
    "two hosts": (400, ["Host: localhost"], b""),
    "long head": (431, ["A: " + "b" * (32 << 10)], b""),
    "endless trailer": (431, [CHUNKED], b"0\r\nA: " + b"b" * (1 << 20)),
    "other coding": (501, ["Transfer-Encoding: gzip, chunked"], chunks(gzip.compress(BODY))),
}


@pytest.mark.parametrize("mistake", REFUSED)
def test_a_bad_request_stores_nothing_and_ends_its_connection(server, mistake):
    status, lines, body = REFUSED[mistake]
    for offer in ((), H2C):
        connection = server.connect()
        answer = connection.ask(head("PUT", server.path, *offer, *lines) + body)
        assert (answer.status, answer.headers["connection"]) == (status, "close")
        assert json.loads(answer.body)["code"]
        assert (connection.rest(), server.stored()) == (b"", None)


@with_offers
def test_a_body_beyond_the_limit_is_refused_before_it_is_sent(server, offer):
    request = head("PUT", server.path, EXPECT, f"Content-Length: {1 << 30}", *offer)
    assert server.connect().ask(request).status == 413


@with_offers
def test_connect_is_refused(server, offer):
    connection = server.connect()
    assert connection.ask(head("GET", "/health")).status == 200
    assert connection.ask(head("CONNECT", server.path, *offer)).status in (400, 405)
