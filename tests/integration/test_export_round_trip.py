"""Whatever a protocol accepts survives export and import, and a restore with other partitions.

The writers offer extreme names, values and numbers, and ignore refusals.
"""

import asyncio
import json
from contextlib import asynccontextmanager
from functools import partial
from itertools import product
from random import Random
from urllib.parse import quote

import httpx
import pytest
import redis
from click.testing import CliRunner

from cluster import Node, NodeConfig
from cluster.config.limits import Limits
from cluster.held_ports import HeldPorts
from cluster.services.import_calls import refuse_import
from cluster.storage.wal_config import WalConfig
from flo import FloClient, FloError
from flo.cli import main
from flo.wire.limits import TTL_MS_MAX, U32_MAX, U64_MAX
from flo.wire.messages import group as groups
from flo.wire.messages import queue as queues
from flo.wire.messages import run as runs
from flo.wire.messages import stream as streams
from flo.wire.messages.core import KvPut
from flo.wire.messages.engine_terms import TOPICS
from flo.wire.messages.export import ExportRowKind, ImportRows
from flo.wire.messages.export_runs import TIME_MS_MAX
from flo.wire.messages.outcomes import RetryBackoff
from flo.wire.messages.run_ids import derived_id
from flo.wire.routing import slot_of
from flo.wire.run_terms import NextRunAction, RunControlAction, StepKind

SEED = 1
PARTITIONS = 2
NAMES = [
    *(b"plain", b"", b"a\x00b", b"\x9c\xfe\x01", b"\xed\xa0\x80", b'\x1b\x1f\n"\\', b"_flo:a"),
    *("\ufeff\u2028\U0010ffff".encode(), b"{a}.dlq", b"n" * 255, b"\xff" * 255, b"n" * 4085),
]
NAMESPACES = [b"default", b"redis0", b"\xff\x01", b"n" * 63]
LARGEST = b"v" * (1 << 20)
LONG_MS = [U32_MAX, TTL_MS_MAX]
"""Nothing may become due during the test."""


@asynccontextmanager
async def running(directory, partitions):
    with HeldPorts(3) as held:
        port, peer_port, ironflow_port = held.numbers
        config = NodeConfig(
            directory,
            node_id=1,
            listen=f"127.0.0.1:{port}",
            members=f"1=127.0.0.1:{peer_port}",
            partition_count=partitions,
            ironflow_port=ironflow_port,
            wal=WalConfig(segment_bytes=16 << 20),
        )
        async with Node(config) as node:
            await node.ready(60)
            yield node.endpoint, ironflow_port


async def flo(*arguments):
    words = [*map(str, arguments)]
    ran = await asyncio.to_thread(CliRunner().invoke, main, words, catch_exceptions=False)
    assert ran.exit_code == 0, ran.stderr
    return ran.stdout_bytes


def redis_commands(rng, name):
    other, ms = rng.choice(NAMES), rng.choice([1, 2**62 - 1])
    yield "SET", name, other, "PXAT", 2**63 - 1
    yield "HSET", b"h" + name[1:], name, other
    yield "PEXPIREAT", b"h" + name[1:], 2**63 - 1
    yield "SADD", b"s" + name[1:], name, other
    yield "LPUSH", b"l" + name[1:], name, other
    for score in rng.sample(["inf", "-inf", "-0", "nan", "5e-324", "1.7976931348623157e308"], 2):
        yield "ZADD", b"z" + name[1:], score, name + score.encode()
    stream = b"x" + name[1:]
    yield "XADD", stream, f"{ms}-{U64_MAX}", name, other, name, other
    yield "XADD", stream, "*", *[b"", other[:9]] * 256
    for group, consumer in ((name, b"c"), (b"g", name)):
        yield "XGROUP", "CREATE", stream, group, 0
        yield "XREADGROUP", "GROUP", group, consumer, "STREAMS", stream, ">"
    yield "XCLAIM", stream, "g", other, 0, f"{ms}-{U64_MAX}", "TIME", 0, "RETRYCOUNT", 2**63 - 1
    yield "XGROUP", "SETID", stream, "g", rng.choice(["0", "$", "+"])
    yield "XTRIM", stream, "MAXLEN", rng.choice([0, 1, 2, 2])


def write_redis(endpoint, rng):
    with redis.Redis.from_url(f"redis://{endpoint}", protocol=2) as client:
        pipeline = client.pipeline(transaction=False)
        for name in NAMES:
            for namespace in (0, rng.choice(NAMESPACES)):
                for command in (("SELECT", namespace), *redis_commands(rng, name)):
                    pipeline.execute_command(*command)
        pipeline.execute(raise_on_error=False)
        client.hset("largest", LARGEST, LARGEST)
        client.xadd("longest", {b"f" * 16_000: LARGEST})


async def write_data(send, rng, namespace, name):
    def text():
        return rng.choice(NAMES)

    for _ in range(2):
        await send(KvPut(namespace, name, text()))
    of, retries = (namespace, name), RetryBackoff(rng.choice([0, U32_MAX]), U32_MAX)
    await send(queues.QueueConfigure(*of, 0, U32_MAX, rng.choice([0, 1, 0xFFFF])))
    await send(queues.QueueSetRetries(*of, retries))
    for delay_ms in (0, 0, rng.choice(LONG_MS)):
        await send(queues.QueueEnqueue(*of, text(), 255, delay_ms, text()[:200]))
    await send(queues.QueueDequeue(*of, 2, 0, U32_MAX))
    await send(queues.QueueNack(*of, (1,), True))
    retention = streams.Retention(U64_MAX, TTL_MS_MAX // 1000, U64_MAX)
    await send(streams.StreamCreate(*of, rng.choice([1, 1024]), retention))
    for headers in ((), ((text(), text()),) * 2):
        records = (streams.StreamItem(text(), headers),) * 2
        await send(streams.StreamAppend(*of, records, None, text()[:200]))
    for group, consumer in ((text(), b"c"), (b"g", text())):
        limits = (rng.choice([1, most]) for most in (255, 0xFFFF, 0xFFFF))
        settings = groups.GroupSettings(U32_MAX, *limits)
        await send(
            groups.GroupCreate(*of, group, rng.choice([*groups.GroupMode]), settings=settings)
        )
        await send(groups.GroupSetRetries(*of, group, retries))
        read = await send(groups.GroupRead(*of, group, consumer, 2))
        if read and read.records:
            await send(groups.GroupNack(*of, group, consumer, (read.records[0].id,), U32_MAX))


async def write_runs(send, rng, namespace, name):
    def text():
        return rng.choice(NAMES)[:255] or b"a"

    slot, ms = slot_of(namespace, name, PARTITIONS), rng.choice(LONG_MS)
    settings = runs.FunctionRunSettings(U32_MAX, *[ms] * 6, True)
    await send(runs.FunctionDefine(namespace, slot, name, 0, settings, text()))
    for then in rng.sample([each for each in NextRunAction if each != NextRunAction.GO_ON], 3):
        run, labels = derived_id(slot, namespace, name, bytes([then])), (text(),)
        origin = (name, ((labels[0], name),), TIME_MS_MAX)
        await send(runs.RunStart(namespace, run, name, text(), 0, 255, labels, 0, *origin))
        await send(runs.RunSendSignal(namespace, run, text(), text()))
        worker = text()
        taken = await send(
            runs.RunTaskPoll(namespace, slot, (runs.ServedFunction(name),), worker, 1, labels)
        )
        for task in taken.tasks if taken else ():
            steps = (
                runs.NewStep(text(), text(), int(StepKind.STEP), 1, text(), rng.choice([0, ms])),
                runs.NewStep(text(), text(), int(StepKind.RECEIVE), 0, b"", ms),
            )
            said = (
                text(),
                text(),
                ms,
                steps,
                (),
                text(),
                (runs.RunHistoryEntry(text(), text(), U64_MAX),),
            )
            await send(
                runs.RunTaskReport(namespace, task.run, task.task, 1, worker, int(then), *said)
            )
        await send(runs.RunControl(namespace, run, int(rng.choice([*RunControlAction])), 0, text()))


async def write_wire(endpoint, rng):
    async with FloClient(endpoint) as client:

        async def send(slot, body):
            """Bypasses the checks of the client's methods."""
            try:
                return await client.runs._gateway.write(body, slot)
            except FloError as error:
                if error.retryable or error.outcome == "unknown":
                    raise

        async with asyncio.TaskGroup() as group:
            for write, name in product((write_data, write_runs), NAMES):
                namespace = rng.choice(NAMESPACES)
                to_home = partial(send, slot_of(namespace, name, PARTITIONS))
                group.create_task(write(to_home, Random(rng.random()), namespace, name))


def web_requests(rng, name):
    """Paths of Flo's own API begin with /v1, and the others are Ironflow's."""
    part, text = quote(name, safe=""), name.decode(errors="surrogateescape")
    data = {"text": text, "number": rng.choice([2**70, -1e308, 5e-324])}
    yield "PUT", f"/v1/kv/w{part}?ttl=36500d", data
    yield "POST", f"/v1/incr/c{part}?by={-(2**63)}", None
    yield "POST", f"/v1/queues/w{part}/messages?dedup={part}", data
    yield "POST", f"/v1/streams/w{part}/records?key={part}", data
    yield "POST", f"/v1/redis/1/hashes/{part}", {"set": [{"field": text, "value": text}]}
    yield "POST", f"/v1/events/{part}?key={part}", data
    yield "POST", "/api/v1/events", {"name": text, "data": data}
    yield "POST", "/api/v1/secrets", {"name": text, "value": text, "description": text}
    yield "POST", "/api/v1/kv/buckets", {"name": text, "description": text}
    yield "PUT", f"/api/v1/kv/buckets/plain/keys/{part}", data
    yield "POST", f"/api/v1/config/{part}", data
    yield "POST", "/ironflow.v1.PubSubService/Publish", {"topic": text, "data": data}
    function = {"id": f"f{text}", "name": text, "triggers": [{"event": f"e{text}"}]}
    yield "POST", "/ironflow.v1.IronflowService/RegisterFunction", function
    event = {"entityId": text, "entityType": "order", "eventName": text, "data": data}
    yield "POST", "/ironflow.v1.EntityStreamService/AppendEvent", event


async def write_web(endpoint, ironflow_port, rng):
    headers = {"content-type": "application/json"}
    async with httpx.AsyncClient(headers=headers, timeout=60, trust_env=False) as client:
        for name in NAMES:
            for method, path, body in web_requests(rng, name):
                host = endpoint if path.startswith("/v1") else f"127.0.0.1:{ironflow_port}"
                answer = await client.request(
                    method, f"http://{host}{path}", content=body and json.dumps(body)
                )
                assert answer.is_success or name != b"plain", (path, answer.text)


def comparable(export):
    """The objects, without the numbers that an import assigns and what the engine moves on."""
    objects = [json.loads(line) for line in export.splitlines()[1:-1]]
    for each in objects:
        each.pop(
            {"key": "version", "version": "version", "run": "seq", "element": "position"}.get(
                each["type"]
            ),
            None,
        )
    return [
        each
        for each in objects
        if each["type"] != "system" or each.keys() & {"home", "home_base64"}
    ]


def assert_same(copy, export):
    for copied, exported in zip(comparable(copy), comparable(export), strict=True):
        assert copied == exported


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    """A directory with an `export` and a `backup`."""
    folder, rng = tmp_path_factory.mktemp("source"), Random(SEED)

    async def write():
        async with running(folder / "node", PARTITIONS) as (endpoint, ironflow_port):
            await write_web(endpoint, ironflow_port, rng)
            await asyncio.to_thread(write_redis, endpoint, rng)
            await write_wire(endpoint, rng)
            await flo("--host", endpoint, "export", folder / "export")
            await flo("--host", endpoint, "backup", "create", folder / "backup")

    asyncio.run(write())
    return folder


@pytest.fixture
async def target(tmp_path):
    async with running(tmp_path / "node", 1) as (endpoint, _):
        yield endpoint


@pytest.mark.parametrize("medium", ["export", "backup"])
@pytest.mark.extended(after=1)
async def test_an_import_has_everything(source, target, medium):
    export = (source / "export").read_bytes()
    assert len({each["type"] for each in comparable(export)}) == 17, "all types of objects"
    for field in ("steps", "idempotency_key", "headers", "scheduled_ms"):
        assert any(field in each for each in comparable(export))
    await flo("--host", target, "import", source / medium)
    assert_same(await flo("--host", target, "export"), export)


async def test_a_restore_with_other_partitions_has_everything(source, tmp_path):
    with HeldPorts(2) as held:
        listen, peer = (f"127.0.0.1:{port}" for port in held.numbers)
        folder = tmp_path / "node"
        options = ("--data-dir", folder, "--partitions", 4, "--cluster", f"1={peer}")
        await flo("restore", source / "backup", *options)
        config = NodeConfig(
            folder / "node-1", node_id=1, listen=listen, members=f"1={peer}", partition_count=4
        )
        async with Node(config) as node:
            await node.ready(60)
            assert_same(await flo("--host", listen, "export"), (source / "export").read_bytes())


@pytest.mark.parametrize(
    "scope", [("--prefix", "x"), ("--prefix", "h\udcfe"), ("-n", "a\x01")], ids=ascii
)
async def test_import_and_export_select_the_same_names(target, tmp_path, scope):
    async with FloClient(target, namespace="a\x01") as client:
        keys = (b"x\x01", b"x\xff", b"h\xfe", b"other")
        for key in keys:
            await client.kv.put(key, b"")
        await flo("--host", target, "export", tmp_path / "all")
        part = await flo("--host", target, "export", *scope)
        for key in keys:
            await client.kv.delete(key)
    await flo("--host", target, "import", tmp_path / "all", *scope)
    assert comparable(part)
    keys = [
        each for each in comparable(await flo("--host", target, "export")) if each["type"] == "key"
    ]
    assert keys == comparable(part)


async def test_numbers_beyond_the_reach_of_any_record_are_lowered(target):
    def claim():
        with redis.Redis.from_url(f"redis://{target}") as client:
            client.xadd("s", {"a": "b"}, "1-1")
            client.xgroup_create("s", "g", "$")
            client.xclaim("s", "g", "c", 0, ["1-1"], retrycount=2**40, force=True)

    await asyncio.to_thread(claim)
    async with FloClient(target) as client:
        of, last = (b"redis0", b"{.}s"), streams.StreamId(U64_MAX, U64_MAX)
        await client.runs._gateway.write(
            groups.GroupNack(*of, b"g", b"c", (streams.StreamId(1, 1),)), 0
        )
        await client.runs._gateway.write(groups.GroupRead(*of, b"g", b"d"), 0)
        await client.runs._gateway.write(groups.GroupCreate(*of, b"late", start=last), 0)
        objects = [each async for each in client.export()]
        assert objects[-2]["delivery_count"] > 2**31
        await client.import_objects(objects, source="test", overwrite=True)
        *_, pending, late = [each async for each in client.export()]
    assert (pending["delivery_count"], late["cursor"]) == (2**31, f"{2**62}-{U64_MAX}")


def test_announcements_of_runs_may_exceed_a_small_limit_of_values():
    def refusal(stream):
        record = (int(ExportRowKind.RECORD), b"default", stream, (1, 1), 0, 0, (), bytes(16 << 10))
        return refuse_import(ImportRows(0, 1, 0, ((1, record),)), 1, Limits(value_bytes_max=1024))

    assert refusal(TOPICS) is None
    assert "at most 1024" in refusal(b"other").message
