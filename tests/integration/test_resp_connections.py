"""Redis clients that send too much, read too late, or are too many, at a real node."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from cluster import Limits, Node, NodeConfig
from cluster.primitives.redis.replies import bulk, bulks
from flo import FloError
from tests.integration.kit import eventually
from tests.unit.state.redis_bench import words_of


def encoded(*commands):
    return b"".join(bulks(words_of(each)) for each in commands)


class Talk:
    def __init__(self, reader, writer):
        self.reader, self.writer = reader, writer

    async def line(self, command):
        self.writer.write(encoded(command))
        return await self.reader.readline()


@pytest.fixture
def limits():
    return Limits()


@pytest.fixture
async def node(tmp_path, limits):
    config = NodeConfig(
        tmp_path, listen="127.0.0.1:0", peer_listen="127.0.0.1:0", partition_count=1, limits=limits
    )
    async with Node(config) as node:
        await node.ready()
        yield node


@pytest.fixture
async def connect(node):
    async def connect():
        talk = Talk(*await asyncio.open_connection(*node.endpoint.split(":")))
        # Holds the writer too, which warns if it is collected before its transport is closed.
        stack.callback(lambda: talk.writer.transport.abort())
        return talk

    async with AsyncExitStack() as stack:
        yield connect


async def test_a_long_pipeline_is_answered_in_order_after_the_client_has_stopped_writing(connect):
    talk = await connect()
    talk.writer.write(encoded("INCR n", "GET n") * 5000)
    talk.writer.write_eof()
    expected = b"".join(b":%d\r\n" % n + bulk(b"%d" % n) for n in range(1, 5001))
    assert await talk.reader.read() == expected


@pytest.mark.extended
async def test_a_client_may_write_all_of_a_pipeline_before_it_reads(connect):
    talk, value = await connect(), bytes(100_000)
    talk.writer.write(encoded(["SET", "k", value], "GET k") * 250)
    await talk.writer.drain()
    expected = (b"+OK\r\n" + bulk(value)) * 250
    assert await talk.reader.readexactly(len(expected)) == expected


@pytest.mark.parametrize("limits", [Limits(connection_stall_s=0.5)])
async def test_a_client_that_never_reads_is_stopped_and_disconnected(connect):
    deaf, other = await connect(), await connect()
    await deaf.line(["SET", "k", bytes(1 << 20)])
    deaf.writer.write(encoded("GET k", "INCR n") * 500)

    async def is_gone():
        length = int((await other.line("CLIENT LIST"))[1:])
        return (await other.reader.readexactly(length + 2)).count(b"addr=") == 2

    await eventually("the node disconnects it", is_gone)
    assert int((await other.line("INCR n"))[1:]) < 64


@pytest.mark.parametrize(
    ("sent", "problem"),
    [
        (b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$600000000\r\n", b"invalid bulk length"),
        (b"*16777217\r\n", b"invalid multibulk length"),
        (b"*" + b"0" * 100, b"invalid multibulk length"),
        (b"*1\r\n*1\r\n", b"expected '$', got '*'"),
        (b'ECHO "a\r\n', b"unbalanced quotes in request"),
    ],
    ids=range(5),
)
async def test_a_protocol_error_ends_the_connection_after_the_earlier_replies(
    connect, sent, problem
):
    talk = await connect()
    talk.writer.write(encoded("INCR n") + sent + encoded("INCR n"))
    assert await talk.reader.read() == b":1\r\n-ERR Protocol error: " + problem + b"\r\n"
    assert await (await connect()).line("INCR n") == b":2\r\n"


async def test_the_connection_outlasts_commands_beyond_a_limit(connect):
    talk, value = await connect(), bytes(9 << 20)
    for command, problem in (
        (["SET", "k", value * 2], b"the value has 18874368 bytes: this cluster takes 16777216"),
        (["GET", "k" * 5000], b"the key has 5000 bytes: at most 4085"),
        (["MSET", *("k", value) * 4], b"the command has more than 33554432 bytes"),
        (["BLPOP", *["k" * 4000] * 800, "1"], b"a blocking command can have at most 3145728 bytes"),
        ("SETRANGE k 500000000 x", b"the value has 500000001 bytes"),
    ):
        assert (await talk.line(command)).startswith(b"-ERR " + problem)
    assert await talk.line("DBSIZE") == b":0\r\n"


@pytest.mark.parametrize("limits", [Limits(requests_bytes_max=200_000)])
async def test_clients_that_wait_for_memory_all_get_their_turn(connect):
    talks = [await connect() for _ in range(30)]
    for number, talk in enumerate(talks):
        talk.writer.write(encoded(["SET", "k", bytes(20_000 + 3000 * number)]) * 10)
    for talk in talks:
        assert await talk.reader.readexactly(50) == b"+OK\r\n" * 10


@pytest.mark.parametrize("limits", [Limits(requests_bytes_max=1 << 20)])
async def test_transactions_beyond_the_budget_are_read_one_at_a_time(node, connect):
    scheduler, held = node._core._gateway.scheduler, []
    talks = [await connect() for _ in range(12)]
    for talk in talks:
        talk.writer.write(encoded("MULTI", *[["SET", "k", bytes(10_000)]] * 100, "EXEC"))
    expected = b"+OK\r\n" + b"+QUEUED\r\n" * 100 + b"*100\r\n" + b"+OK\r\n" * 100
    reading = asyncio.gather(*[talk.reader.readexactly(len(expected)) for talk in talks])
    while not reading.done():
        held.append(scheduler.held_bytes)
        await asyncio.sleep(0)
    assert await reading == [expected] * 12
    assert max(held) < 4 << 20


@pytest.mark.parametrize("limits", [Limits(answers_bytes_max=8 << 20)])
async def test_an_unread_large_reply_holds_up_only_other_large_ones(connect, monkeypatch):
    monkeypatch.setattr("cluster.partition.long_reads.MEMORY_WAIT_S", 0.1)
    deaf, other = await connect(), await connect()
    await other.line("SETRANGE k 15999999 x")
    assert await deaf.line("MGET k k k") == b"*3\r\n"
    assert await other.line("STRLEN k") == b":16000000\r\n"
    assert b"memory budget" in await other.line("GET k")
    await deaf.reader.readexactly(3 * len(bulk(bytes(16_000_000))))
    assert await (await connect()).line("GET k") == b"$16000000\r\n"


async def test_a_client_disconnects_another(connect):
    one, other = await connect(), await connect()
    assert await other.line(f"CLIENT KILL ID {int((await one.line('CLIENT ID'))[1:])}") == b":1\r\n"
    assert await one.reader.read() == b""


@pytest.mark.parametrize("limits", [Limits(connections_max=1)])
async def test_one_connection_too_many_is_told_so_in_resp(connect):
    await (await connect()).line("PING")

    async def is_told():  # A client that is slow to send is told in Flo's protocol.
        line = await (await connect()).line("PING")
        return line == b"-LOADING not run: this node has too many connections\r\n"

    await eventually("the refusal is in RESP", is_told)


async def test_flos_own_client_shares_strings_but_not_collections(node, connect):
    talk = await connect()
    await talk.line("SET greeting hello")
    await talk.line("ZADD z 1 a")
    async with node.client("redis0") as client:
        assert (await client.kv.get("{.}greeting")).value == b"hello"
        with pytest.raises(FloError, match="use a Redis client"):
            await client.kv.get("{.}z")
        await client.kv.delete("{.}z")
    assert await talk.line("DBSIZE") == b":1\r\n"
