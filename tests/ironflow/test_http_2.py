"""The server over HTTP/2: with the client under the SDK, and with one that the test steers."""

import asyncio
import gzip
import json
import random
from collections import defaultdict
from contextlib import asynccontextmanager

import pyqwest
import pytest
from h2 import events
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from websockets.asyncio.client import connect

from cluster.config.certificates import Certificates
from cluster.engine.ironflow import server
from cluster.engine.ironflow.calls import BidiStream, RestReply, RestRoute
from cluster.engine.ironflow.http import bodies, connections, http_2, probes
from cluster.engine.ironflow.http import frames as http_2_frames
from cluster.engine.ironflow.http.connect import frame
from cluster.util.clock import SystemClock
from flo.wire.messages.access import ADMIN, READ
from tests.access.certificates import Authority
from tests.ironflow.server_kit import PATIENCE_S, SUBSCRIBE, SYNC, Door, keys, opened
from tests.support.waiting import until

BOTH_WAYS = "/ironflow.v1.WorkerService/Connect"
FRAMED = {"content-type": "application/connect+json"}


class TwoWayDoor(Door):
    def __init__(self):
        super().__init__()
        self.routes += [
            BidiStream("WorkerService/Connect", self.talk),
            RestRoute("PUT", "/back", self.back),
        ]

    async def talk(self, call, requests):
        async for each in requests:
            word = each["register"]["worker_id"]
            await self.do(word)
            yield {"registered": {"worker_id": word}}

    async def back(self, call):
        return RestReply(call.body)


class Client:
    """It gives no capacity for more of a response by itself."""

    def __init__(self, reader, writer):
        self.h2, self.writer, self._reader = H2Connection(), writer, reader
        self.statuses, self.bodies, self.ends = {}, defaultdict(bytes), {}
        self.farewell = None
        self.h2.initiate_connection()

    def flush(self):
        self.writer.write(self.h2.data_to_send())

    def begin(self, verb, path, headers=None, body=b"", *, ends=True):
        number = self.h2.get_next_available_stream_id()
        head = {":method": verb, ":path": path, ":scheme": "http", ":authority": "localhost"}
        self.h2.send_headers(number, list((head | (headers or {})).items()))
        self.h2.send_data(number, body, end_stream=ends)
        self.flush()
        return number

    async def read(self, condition):
        async with asyncio.timeout(PATIENCE_S):
            while not condition():
                data = await self._reader.read(1 << 16)
                assert data, "the connection has ended"
                for event in self.h2.receive_data(data):
                    self._note(event)
                self.flush()

    async def answer(self, number):
        await self.read(lambda: number in self.ends)
        return self.statuses.get(number), self.bodies[number]

    async def is_served(self):
        return (await self.answer(self.begin("HEAD", "/health"))) == (200, b"")

    def _note(self, event):
        if isinstance(event, events.ResponseReceived):
            self.statuses[event.stream_id] = int(dict(event.headers)[b":status"])
        elif isinstance(event, events.DataReceived):
            self.bodies[event.stream_id] += event.data
        elif isinstance(event, events.StreamEnded | events.StreamReset):
            self.ends.setdefault(event.stream_id, getattr(event, "error_code", None))
        elif isinstance(event, events.ConnectionTerminated):
            self.farewell = event


@pytest.fixture
async def door(caplog):
    async with opened(TwoWayDoor(), caplog) as door:
        yield door
    assert not [each for each in caplog.get_records("call") if each.name == "asyncio"]


@asynccontextmanager
async def connected(door):
    reader, writer = await asyncio.open_connection(*door.address)
    try:
        client = Client(reader, writer)
        assert await client.is_served()
        yield client
    finally:
        writer.transport.abort()


def said(word):
    return json.dumps({"register": {"workerId": word}}).encode()


def frames_of(body):
    found = []
    while body:
        end = 5 + int.from_bytes(body[1:5])
        found.append(json.loads(body[5:end]))
        body = body[end:]
    return found


def looks(door, count):
    for _ in range(count):
        door.server._look()


async def test_calls_of_any_size_share_a_connection(door):
    large = random.Random(1).randbytes(3 << 20)
    async with pyqwest.HTTPTransport(http_version=pyqwest.HTTPVersion.HTTP2) as transport:
        client = pyqwest.Client(transport)
        assert (await client.get(f"{door.url}/do/x?q=1")).json()["q"] == "1"
        sent = [large, b"", large[::-1], *[b"%d" % n for n in range(2 * http_2.STREAMS_MAX)]]
        answers = await asyncio.gather(*[client.put(f"{door.url}/back", content=b) for b in sent])
        assert [each.content for each in answers] == sent
        answer = await client.post(door.url + SUBSCRIBE, FRAMED, frame(b'{"pattern":"x"}'))
        assert frames_of(answer.content) == [{"topic": "first"}, {"topic": "last"}, {}]
        answer = await client.put(f"{door.url}/back", content=large * 3)
        assert (answer.status, answer.json()["code"]) == (413, "invalid_argument")
        assert len(door.server._state.connections) == 1


async def test_with_tls_only_a_client_that_insists_gets_it(tmp_path, caplog):
    authority = Authority(tmp_path)
    tls = Certificates(authority.server().config(), SystemClock()).context
    async with opened(TwoWayDoor(), caplog, tls) as door:
        url, trusted = door.url.replace("http", "https"), authority.path.read_bytes()
        for asked, status in ((pyqwest.HTTPVersion.HTTP2, 200), (None, 505)):
            async with pyqwest.HTTPTransport(tls_ca_cert=trusted, http_version=asked) as transport:
                client = pyqwest.Client(transport)
                assert len((await client.put(f"{url}/back", content=bytes(2**20))).content) == 2**20
                assert (await client.post(url + BOTH_WAYS, FRAMED, b"")).status == status
        context = authority.client_context()
        async with connect(f"wss{url[5:]}/watch/x", ssl=context, proxy=None) as watch:
            assert json.loads(await watch.recv()) == {"topic": "first"}
        context.set_alpn_protocols(["h2"])
        _, writer = await asyncio.open_connection(*door.address, ssl=context)
        assert writer.get_extra_info("ssl_object").selected_alpn_protocol() == "h2"
        writer.transport.abort()


async def test_both_sides_speak_however_the_bytes_are_cut(door):
    chance, words = random.Random(2), [f"w{n}" * n for n in range(1, 40)]
    data = b"".join(
        frame(gzip.compress(said(each)), 1) if chance.random() < 0.5 else frame(said(each))
        for each in words
    )
    reader, writer = await asyncio.open_connection(*door.address)
    client = Client(reader, writer)
    for byte in client.h2.data_to_send():
        writer.write(bytes([byte]))
        await asyncio.sleep(0)
    headers = FRAMED | {"connect-content-encoding": "gzip"}
    number = client.begin("POST", BOTH_WAYS, headers, frame(said("first")), ends=False)
    await client.read(lambda: b"first" in client.bodies[number])
    while data:
        cut = chance.randint(1, 60)
        client.h2.send_data(number, data[:cut], pad_length=chance.choice([None, 3]))
        data, wire = data[cut:], client.h2.data_to_send()
        for part in (wire[: cut % 12], wire[cut % 12 :]):
            writer.write(part)
            await asyncio.sleep(0)
    client.h2.end_stream(number)
    client.flush()
    *told, end = frames_of((await client.answer(number))[1])
    assert ([each["registered"]["workerId"] for each in told], end) == (["first", *words], {})
    writer.transport.abort()


async def test_a_bad_frame_ends_its_call_after_the_good_ones(door, monkeypatch):
    monkeypatch.setattr(bodies, "BODY_BYTES_MAX", 1000)
    headers = FRAMED | {"connect-content-encoding": "gzip"}
    async with connected(door) as client:
        for wrong, ends, says in (
            (frame(said("x"))[:-1], True, "bytes into a frame"),
            (b"\0\0", True, "2 bytes into a frame"),
            (frame(b" " * 1001)[:5], False, "at most 1000 bytes"),
            (frame(gzip.compress(b" " * 1001), 1), False, "at most 1000 bytes"),
            (frame(b"{}", 1), False, "not valid gzip"),
            (frame(b"{}", 2), False, "invalid flag 2"),
            (frame(b"["), False, "not valid JSON"),
        ):
            number = client.begin("POST", BOTH_WAYS, headers, frame(said("a")) + wrong, ends=ends)
            good, end = frames_of((await client.answer(number))[1])
            assert (good, end["error"]["code"]) == (
                {"registered": {"workerId": "a"}},
                "invalid_argument",
            )
            assert says in end["error"]["message"]
    await until(lambda: not door.api._budget.taken)


async def test_http_1_is_told_that_it_cannot_stream_both_ways(door):
    answer = await door.http.post(BOTH_WAYS, content=frame(said("x")), headers=FRAMED)
    assert (answer.status_code, answer.json()["code"]) == (505, "unimplemented")
    assert "needs HTTP/2" in answer.json()["message"]


async def test_a_reset_ends_one_call_and_a_lost_connection_all(door):
    async with connected(door) as client:
        first = client.begin("GET", "/do/wait")
        client.begin("POST", SUBSCRIBE, FRAMED, frame(b'{"pattern":"wait"}'))
        client.begin("POST", BOTH_WAYS, FRAMED, frame(said("wait")), ends=False)
        await until(lambda: door.waiting == 3)
        client.h2.reset_stream(first)
        assert await client.is_served()
        await until(lambda: door.waiting == 2)
    await until(lambda: not door.api.part(probes.CallCounters).under_way)


async def test_a_message_right_before_a_reset_is_read(door, monkeypatch):
    monkeypatch.setattr(http_2, "_LAST_WORDS_S", PATIENCE_S)
    async with connected(door) as client:
        number = client.begin("POST", BOTH_WAYS, FRAMED, frame(said("a")), ends=False)
        await client.read(lambda: client.bodies[number])
        client.h2.send_data(number, frame(said("wait")))
        client.h2.reset_stream(number)
        client.flush()
        await until(lambda: door.waiting)


async def test_a_call_that_does_not_read_gets_one_window_and_holds_up_no_other(door):
    async with connected(door) as client:
        number = client.begin("POST", BOTH_WAYS, FRAMED, frame(said("wait")), ends=False)
        await until(lambda: door.waiting)
        while room := min(client.h2.local_flow_control_window(number), 16_384):
            client.h2.send_data(number, bytes(room))
        assert await client.answer(client.begin("PUT", "/back", body=b"x")) == (200, b"x")
        assert client.h2.local_flow_control_window(number) < 100


async def test_slow_streams_end_alone_and_an_idle_connection_after_them(door):
    async with connected(door) as client:
        client.h2.increment_flow_control_window(1 << 20)
        unread = client.begin("POST", SUBSCRIBE, FRAMED, frame(b'{"pattern":"flood"}'))
        unsent = client.begin("PUT", "/back", ends=False)
        quiet = client.begin("POST", BOTH_WAYS, FRAMED, ends=False)
        await client.read(lambda: len(client.bodies[unread]) == 65_535 and quiet in client.statuses)
        looks(door, connections.IDLE_S + 1)
        assert (await client.answer(unsent))[0] == 408
        assert client.ends[unread] == ErrorCodes.CANCEL
        client.h2.end_stream(quiet)
        client.flush()
        assert await client.answer(quiet) == (200, frame(b"{}", 2))
        looks(door, connections.IDLE_S + 1)
        await client.read(lambda: client.farewell)
        assert client.farewell.error_code == ErrorCodes.NO_ERROR


async def test_a_long_head_is_refused_and_a_longer_one_ends_the_connection(door):
    async with connected(door) as client:
        assert (await client.answer(client.begin("GET", "/health", {"a": "0" * 33_000})))[0] == 431
        assert await client.is_served()
        for kind in (1, 9, 9, 9):  # HEADERS, and then CONTINUATION
            client.writer.write(b"\0\x40\0%c\0\0\0\0\x09" % kind + bytes(16_384))
        await client.read(lambda: client.farewell)
        assert b"at most 32768 bytes" in client.farewell.additional_data


@pytest.mark.parametrize("kind", ["ping", "settings", "reset", "streams", "nonsense"])
async def test_a_client_beyond_a_limit_loses_its_connection_alone(door, monkeypatch, kind):
    monkeypatch.setattr(http_2_frames, "CONTROL_FRAMES_MAX", 20)
    async with connected(door) as client, connected(door) as other:
        client.h2.remote_settings.max_concurrent_streams = 1000
        client.h2.remote_settings.acknowledge()
        for _ in range(http_2.STREAMS_MAX + 1):
            if kind == "ping":
                client.h2.ping(bytes(8))
            elif kind == "settings":
                client.h2.update_settings({})
            elif kind == "nonsense":
                client.writer.write(b"\0\0\1\0\0\0\0\0\0x")
            elif number := client.begin("GET", "/do/wait"):
                client.h2.reset_stream(number) if kind == "reset" else None
        client.flush()
        await client.read(lambda: client.farewell)
        is_wrong = kind in ("streams", "nonsense")
        assert client.farewell.error_code.name == (
            "PROTOCOL_ERROR" if is_wrong else "ENHANCE_YOUR_CALM"
        )
        await until(lambda: not door.waiting)
        assert await other.is_served()


async def test_the_withdrawal_of_a_key_ends_its_calls_and_tells_why(door):
    door.gate.set_table(keys(ADMIN))
    key = {"authorization": "Bearer k"}
    async with connected(door) as client:
        assert (await client.answer(client.begin("GET", "/do/x")))[0] == 401
        both = client.begin("POST", BOTH_WAYS, FRAMED | key, frame(said("wait")), ends=False)
        headers = key | {"content-type": "application/json"}
        unary = client.begin("POST", SYNC, headers, b'{"event":"wait"}')
        await until(lambda: door.waiting == 2)
        door.gate.set_table(keys(READ)._replace(keys=()))
        assert (await client.answer(unary))[0] == 401
        (end,) = frames_of((await client.answer(both))[1])
        assert end["error"]["code"] == "unauthenticated"


async def test_a_stop_says_farewell_and_lets_a_call_finish(door, monkeypatch):
    monkeypatch.setattr(server, "FINISH_S", PATIENCE_S)
    async with connected(door) as client:
        number = client.begin("POST", BOTH_WAYS, FRAMED, frame(said("a")), ends=False)
        await client.read(lambda: client.bodies[number])
        client.h2.end_stream(number)
        last = client.h2.data_to_send()
        door.serving.cancel()
        await client.read(lambda: client.farewell)
        assert (client.farewell.error_code, client.farewell.last_stream_id) == (0, number)
        client.writer.write(last)
        assert (await client._reader.read()).endswith(frame(b"{}", 2))
    await until(door.serving.done)
