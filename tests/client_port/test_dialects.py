"""Each dialect of v1 at its own address, with frames laid out as its SDK does it."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
from websockets.asyncio.client import connect

from cluster import ConfigError, NodeConfig, StartError
from cluster.protocols.flo_handler import FloHandler
from cluster.testing import HOST, HeldPorts
from flo import FloClient
from flo.wire import CallContext, Status, encode_request
from flo.wire.codec.payload import DecodedRequestPayload, join_payload
from flo.wire.dialects import DIALECTS
from flo.wire.fields import Reader, b16, b32, u32, u64
from flo.wire.frames import HEADER_BYTES, RESPONSE_HEADER, request_frame
from flo.wire.messages.core import KvPut
from flo.wire.messages.kv_watch import KvTtl
from flo.wire.messages.workflow import STATUSES
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.subscriptions import WEBSOCKET_OPS
from tests.access.kit import PATIENCE_S, Nodes
from tests.access.tls_kit import answer_to, connected, resp, served
from tests.client_port.kit import Reply

NS = b"default"
GO, JS, LATE, PYTHON = "flo-go", "flo-js", "flo-js-late", "flo-python-0.1.1"
CODES = {op.name: op.code for op in WEBSOCKET_OPS.values()}
TTL, LIMIT, COUNT, BLOCK = 0x01, 0x05, 0x15, 0x17
INVOCATION = b"\x0a" + bytes(10)
"""Priority, delay, no caller and no idempotency key."""
REGISTRATION = b"\x00" + u32(30_000) + u32(3) + bytes(6)
BATCH = u32(1) + b32(b"record") + bytes(2)


def frame(name, key=b"", value=b"", options=None):
    return request_frame(
        1, 1, CODES[name], join_payload(DecodedRequestPayload(NS, key, value, options or {}))
    )


class Sdk:
    def __init__(self, reader, writer):
        self.reader, self.writer = reader, writer

    async def exchange(self, request):
        self.writer.write(request)
        head = await self.reader.readexactly(HEADER_BYTES)
        return head + await self.reader.readexactly(RESPONSE_HEADER.unpack(head)[1])

    async def call(self, *request):
        reply = Reply.of(await asyncio.wait_for(self.exchange(frame(*request)), PATIENCE_S))
        assert reply.status == Status.OK, reply
        return reply.data


class Browser(Sdk):
    def __init__(self, socket):
        self.socket = socket

    async def exchange(self, request):
        await self.socket.send(request)
        return await self.socket.recv()


@asynccontextmanager
async def browser(port, **tls):
    url = f"{'wss' if tls else 'ws'}://{HOST}:{port}/ws"
    async with connect(url, subprotocols=["flo-proto"], proxy=None, **tls) as socket:
        yield Browser(socket)


@asynccontextmanager
async def sdks(directory, count=1, **settings):
    """Node 1 has an address for each dialect, and the other nodes have none."""
    async with AsyncExitStack() as stack:
        ports = dict(zip(DIALECTS, stack.enter_context(HeldPorts(3)).numbers, strict=True))
        nodes = await stack.enter_async_context(Nodes(directory, count, **settings))
        nodes.settings[1]["dialect_listen"] = [f"{d} {HOST}:{port}" for d, port in ports.items()]
        await nodes.start(*nodes.founders)
        await nodes.ready()
        ports[GO] = nodes.ports[1]
        found = {d: Sdk(*await stack.enter_async_context(connected(p))) for d, p in ports.items()}
        yield nodes, ports, found


async def seconds_left(nodes, key):
    return (await nodes.ask(KvTtl(NS, key))).left_ms / 1000


async def test_each_address_reads_a_ttl_in_its_own_unit_also_for_other_leaders(tmp_path):
    async with sdks(tmp_path, 2, partition_count=4, replication=1) as (nodes, _, sdk):
        for dialect, unit_s in ((GO, 1), (JS, 1), (LATE, 0.001), (PYTHON, 1)):
            for key in (b"%d" % n for n in range(8)):
                await sdk[dialect].call("kv.put", key, b"v", {TTL: u64(300_000)})
                assert 240_000 < await seconds_left(nodes, key) / unit_s <= 300_000
                await sdk[dialect].call("kv.expire", key, u64(900_000))
                assert 840_000 < await seconds_left(nodes, key) / unit_s <= 900_000


def late_page(data):
    reader = Reader(data)
    entries = [(reader.b16(), reader.b32()) for _ in range(reader.u32())]
    more, cursor = reader.flag(), reader.b16()
    reader.finish()
    return entries, more, cursor


def page(data):
    reader = Reader(data)
    more, cursor = reader.flag(), reader.b32()
    return [(reader.b16(), reader.b32()) for _ in range(reader.u32())], more, cursor


async def test_the_dialects_share_keys_queues_and_streams(tmp_path):
    async with sdks(tmp_path) as (_, ports, sdk):
        for key in (b"a", b"b", b"c"):
            await sdk[GO].call("kv.put", key, key * 2)
        first, rest = [(b"a", b"aa"), (b"b", b"bb")], [(b"c", b"cc")]
        async with browser(ports[JS]) as web, browser(ports[LATE]) as late_web:
            for client, parse in ((sdk[JS], page), (sdk[LATE], late_page), (late_web, late_page)):
                entries, more, cursor = parse(await client.call("kv.scan", b"", u32(2)))
                assert (entries, more) == (first, True)
                assert parse(await client.call("kv.scan", b"", u32(2) + cursor)) == (rest, 0, b"")
            entries, _, cursor = page(await web.call("kv.scan", b"", b"", {LIMIT: u32(2)}))
            assert (entries, page(await web.call("kv.scan", b"", cursor))[0]) == (first, rest)
            assert [await each.call("kv.get", b"a") for each in (web, late_web)] == [b"aa"] * 2
        async with browser(ports[GO]) as web:
            assert (await web.call("kv.get", b"a"))[8:] == b"aa"
        assert (await sdk[JS].call("kv.get", b"a"))[8:] == b"aa"

        for payload in (b"one", b"two"):
            await sdk[JS].call("queue.enqueue", b"q", payload, {0x10: b"\x07"})
        for name, deliveries in (("queue.peek", 0), ("queue.dequeue", 1)):
            reader = Reader(await sdk[LATE].call(name, b"q", b"", {COUNT: u32(2)}))
            found = [
                (reader.u64(), reader.b32(), reader.i64() > 0, reader.u32(), reader.u8())
                for _ in range(reader.u32())
            ]
            assert [each[1:] for each in found] == [(p, 1, deliveries, 7) for p in (b"one", b"two")]
        await sdk[JS].call("queue.nack", b"q", u32(1) + u64(found[0][0]), {0x16: b"\x01"})
        plain, late = [await sdk[each].call("queue.dlq_list", b"q") for each in (JS, LATE)]
        assert (plain[-3:], late[:-13]) == (b"one", plain)

        await sdk[PYTHON].call("stream.append", b"s", BATCH)
        await sdk[LATE].call("stream.append", b"s", BATCH)
        records = Reply(1, 0, await sdk[GO].call("stream.read", b"s")).records
        assert [each.payload for each in records] == [b"record", BATCH]


@pytest.mark.parametrize(("setting", "go_caller"), [("caller", b"\x00"), ("plain", b"")])
async def test_workers_of_all_dialects_serve_one_action(tmp_path, setting, go_caller):
    callers = {GO: go_caller, JS: b"", LATE: b"", PYTHON: b"\x00"}
    async with sdks(tmp_path, v1_assignment=setting) as (nodes, ports, sdk):
        await sdk[JS].call("action.register", b"job", REGISTRATION)
        for dialect, labels in ((JS, b""), (LATE, b""), (PYTHON, b"\x00")):
            for worker_dialect, caller in callers.items():
                run = await sdk[dialect].call("action.invoke", b"job", INVOCATION + labels + b"{}")
                async with connected(ports[worker_dialect]) as ends:
                    worker = Sdk(*ends)
                    task = Reader(await worker.call("action.await", b"w", u32(1) + b16(b"job")))
                    assert (task.b16(), task.b16(), task.i64() > 0, task.u32()) == (
                        run,
                        b"job",
                        1,
                        1,
                    )
                    assert task.rest() == caller + b"{}"
                    report = b16(b"job") + b16(run) + b16(b"success") + b16(b"done")
                    await worker.call("action.complete", b"w", report)
                assert (await nodes.client().action.status(run.decode())).output == b"done"


async def test_the_transaction_and_the_group_of_the_sdk_page(tmp_path):
    """The key has more segments than the routing key, and the ack names no consumer."""
    async with sdks(tmp_path, partition_count=8) as (nodes, _, sdk):
        late, routing = sdk[LATE], {0x08: b"user:42"}
        txn = routing | {0x09: (await late.call("kv.txn_begin", b"user:42", b"", routing))[1:9]}
        await late.call("kv.put", b"user:42:name", b"Jane", txn | {TTL: u64(60_000)})
        assert (await late.call("kv.incr", b"user:42:visits", u64(1), txn))[:8] == u64(1)
        assert (await late.call("kv.txn_commit", b"user:42", b"", txn))[9:] == b"\x02\x00"
        assert 0 < await seconds_left(nodes, b"user:42:name") <= 60

        js, member = sdk[JS], b16(b"group") + b16(b"consumer")
        await js.call("stream.append", b"s", b"event", {0x25: b"user-123"})
        await js.call("stream.group_join", b"s", member)
        (record,) = Reply(1, 0, await js.call("stream.group_read", b"s", member)).records
        ids = u32(1) + u64(record.id.timestamp_ms) + u64(record.id.sequence)
        await js.call("stream.group_ack", b"s", b16(b"group") + b16(b"") + ids)
        assert await js.call("stream.group_pending", b"s", b16(b"group")) == u32(0)


def workflow(name):
    return (
        b"kind: Workflow\nname: %b\nversion: '1'\nstart:\n  wait_for_signal: {type: go}\n"
        b"  transitions: {success: flo.Completed}\n" % name
    )


def rows(data, texts):
    """Of a workflow listing: each has some texts, and then a time."""
    reader = Reader(data)
    found = [([reader.b16() for _ in range(texts)], reader.i64()) for _ in range(reader.u32())]
    assert all(at_ms > 0 for _, at_ms in found)
    return [row for row, _ in found]


async def run_with_status(js, run, status):
    async with asyncio.timeout(PATIENCE_S):
        while True:
            reader = Reader(await js.call("workflow.status", run))
            names = [reader.b16() for _ in range(3)]
            if reader.u8() == STATUSES.index(status):
                step, data = reader.b16(), reader.b32()
                times = [reader.i64(), reader.optional_i64(), reader.optional_i64()]
                return *names, step, data, [bool(each) for each in times], reader.optional_b16()
            await asyncio.sleep(0.01)


async def test_the_workflow_calls_of_the_sdk_page(tmp_path):
    async with sdks(tmp_path) as (_, _, sdk):
        js, start = sdk[JS], ("workflow.start", b"order", bytes(4) + b'{"n":1}')
        missing = Reply.of(await js.exchange(frame("workflow.get_definition", b"order")))
        assert missing.status == Status.NOT_FOUND
        await js.call("workflow.create", b"order", workflow(b"order"))
        assert await js.call("workflow.get_definition", b"order") == workflow(b"order")
        assert rows(await js.call("workflow.list_definitions"), 2) == [[b"order", b"1"]]

        run = await js.call(*start)
        same = (run, b"order", b"1", b"start", b'{"n":1}')
        assert await run_with_status(js, run, "waiting") == (*same, [True, True, False], b"go")
        await js.call("workflow.signal", run, b16(b"go") + b'{"approved":true}')
        assert await run_with_status(js, run, "completed") == (*same, [True] * 3, None)
        events = rows(await js.call("workflow.history", run, u32(20)), 2)
        assert (events[0][0], events[-1][0]) == (b"workflow_started", b"workflow_completed")

        await js.call("workflow.disable", b"order")
        assert Reply.of(await js.exchange(frame(*start))).status != Status.OK
        await js.call("workflow.enable", b"order")
        second = await js.call(*start)
        await js.call("workflow.cancel", second, b"not wanted")
        await run_with_status(js, second, "cancelled")
        listed = rows(await js.call("workflow.list_runs", b"order", u32(50) + b16(b"")), 3)
        assert listed == [[second, b"order", b"cancelled"], [run, b"order", b"completed"]]


async def test_a_client_that_cannot_page_gets_more_than_100_definitions(tmp_path):
    async with sdks(tmp_path) as (nodes, _, sdk):
        names, client = [b"w%03d" % n for n in range(101)], nodes.client()
        await asyncio.gather(*[client.workflow.sync_bytes(workflow(name)) for name in names])
        for dialect, value, count in ((JS, b"", 101), (LATE, b"", 101), (LATE, u32(7), 7)):
            found = rows(await sdk[dialect].call("workflow.list_definitions", b"", value), 2)
            assert [name for name, _ in found] == names[:count]


async def test_a_subscription_pushes_records_under_its_id(tmp_path):
    async with sdks(tmp_path) as (_, ports, sdk), browser(ports[JS]) as web:
        await sdk[JS].call("stream.append", b"chat", b"old")
        await web.call("stream.subscribe", b"chat", b"", {0x23: b"", 0x53: u64(7)})
        await sdk[JS].call("stream.append", b"chat", b"new")
        push = Reply.of(await asyncio.wait_for(web.socket.recv(), PATIENCE_S))
        assert (push.id, [each.payload for each in push.records]) == (7, [b"new"])


def received(dialect, request):
    (item,) = FloHandler(NodeConfig("data").limits, dialect=DIALECTS[dialect].tcp).receive(request)
    return item


@pytest.mark.parametrize(
    ("dialect", "request_"),
    [
        (JS, ("action.invoke", b"job", INVOCATION + b"\x00{}")),
        (LATE, ("action.invoke", b"job", INVOCATION + b"\x01" + b16(b"{}") + b"{}")),
        (LATE, ("action.invoke", b"job", b'\x00{"labels": "first"}')),
        (LATE, ("queue.enqueue", b"q", b"m", {0x11: u64(60_000)})),
        (LATE, ("queue.enqueue", b"q", b"m", {0x13: b"once"})),
        (LATE, ("queue.dequeue", b"q", b"", {0x12: u32(60_000)})),
        (LATE, ("queue.nack", b"q", u32(0), {0x16: b"\x01"})),
        (PYTHON, ("action.invoke", b"job", INVOCATION + b"{}")),
        (PYTHON, ("stream.append", b"s", b"payload")),
    ],
)
def test_a_request_of_another_dialect_is_refused_with_the_remedy(dialect, request_):
    item = received(dialect, frame(*request_))
    reply = Reply.of(item.answer)
    assert (reply.id, reply.status, item.close) == (1, Status.BAD_REQUEST, None)
    assert b"another dialect" in reply.data
    assert b"dialect_listen" in reply.data


@pytest.mark.parametrize(
    "request_",
    [
        ("queue.dequeue", b"q", b""),
        ("stream.group_read", b"s", b16(b"group") + b16(b"consumer")),
        ("action.await", b"w", u32(1) + b16(b"job")),
    ],
)
def test_a_wait_for_deliveries_ends_before_the_released_sdk_gives_up(request_):
    for dialect, asked, waited in ((JS, 30_000, 4_000), (JS, 100, 100), (LATE, 30_000, 30_000)):
        assert received(dialect, frame(*request_, {BLOCK: u32(asked)})).body.wait_ms == waited


@pytest.mark.parametrize(("revision", "context"), [(2, None), (1, CallContext(deadline_ms=1))])
def test_no_dialect_applies_to_v2_or_to_our_client(revision, context):
    put = KvPut(NS, b"k", b"v", 300_000)
    request = encode_request(revision, 1, OP_OF_REQUEST[KvPut], put, context)
    assert received(LATE, request).body.ttl_ms == 300_000


async def test_with_tls_an_address_is_plain_only_if_it_says_so(tmp_path):
    with HeldPorts(2) as held:
        secure, plain = held.numbers
        listeners = f"{LATE} {HOST}:{secure}, {LATE} {HOST}:{plain} plain"
        async with served(tmp_path, dialect_listen=listeners) as node:
            for port, tls in ((secure, {"ssl": node.context}), (plain, {})):
                async with connected(port, **tls) as ends:
                    await Sdk(*ends).call("kv.put", b"k", b"v", {TTL: u64(60_000)})
                assert 0 < await seconds_left(node.nodes, b"k") <= 60
            async with browser(secure, ssl=node.context) as web:
                assert await web.call("kv.get", b"k") == b"v"
            assert b"TLS" in await answer_to(secure, frame("kv.get", b"k"))
            assert b"only Flo's binary protocol" in await answer_to(plain, resp("PING"))
            async with FloClient(f"{HOST}:{plain}") as client:
                assert (await client.kv.get("k")).value == b"v"


async def test_a_taken_address_is_named(tmp_path):
    async with await asyncio.start_server(print, HOST, 0) as taken, Nodes(tmp_path, 1) as nodes:
        address = f"{HOST}:{taken.sockets[0].getsockname()[1]}"
        with pytest.raises(StartError, match=f"on {address}: .* with --dialect-listen"):
            await nodes.start(1, dialect_listen=f"{JS} {address}")


@pytest.mark.parametrize(
    ("given", "told"),
    [
        ("flo-js", "expected a dialect, an address"),
        ([9010], "expected a dialect, an address"),
        (9010, "expected a dialect, an address"),
        ("flo-js a:9010 tls", "optionally .plain."),
        ("js a:9010", "the dialects are flo-js, flo-js-late, flo-python-0.1.1"),
        ("flo-js a:b", "a:b"),
        ("flo-js a:0", "port 0 is not allowed"),
        ("flo-js a:9000", "port 9000, which listen already uses"),
        ("flo-js a:9010, flo-js-late b:9010", "which dialect_listen already uses"),
        ("flo-js a:9010 plain", "remove the word 'plain'"),
        ([f"flo-js a:{9010 + n}" for n in range(17)], "at most 16"),
    ],
)
def test_a_wrong_setting_is_refused(given, told):
    with pytest.raises(ConfigError, match=told) as refused:
        NodeConfig("data", dialect_listen=given)
    assert "dialect_listen" in refused.value.settings
