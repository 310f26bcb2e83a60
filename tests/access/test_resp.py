"""Keys at the protocol handler of Redis clients."""

import asyncio
import math
from contextlib import suppress

import pytest
import pytest_asyncio
import redis
import redis.asyncio

from cluster.protocols.resp.handler import KEYLESS_BYTES_MAX, KEYLESS_COMMANDS_MAX
from cluster.protocols.resp.table import GROUPS
from flo.wire.messages.access import AuditRead
from tests.access.kit import PATIENCE_S, running
from tests.access.wires import resp

pytestmark = pytest.mark.asyncio(loop_scope="module")

OK, QUEUED = b"OK", b"QUEUED"
ROWS = [row for rows in GROUPS.values() for row in rows]
NO_KEY_NEEDED = {"auth", "quit", "reset"}
ANY_KEY = {
    *("ping", "echo", "select", "hello", "info", "time", "wait", "command"),
    *("multi", "exec", "discard", "unwatch", "unsubscribe", "punsubscribe", "sunsubscribe"),
    *("config|get", "slowlog|get", "module|list", "function|flush"),
    *(f"command|{each}" for each in ("count", "list", "info", "docs", "getkeys")),
    *(f"client|{each}" for each in ("id", "info", "list", "getname", "setname", "setinfo")),
    *(f"client|{each}" for each in ("no-evict", "no-touch", "reply")),
    *(row.name for row in GROUPS["sentinel"]),
}
"""Every other command that the node answers must be refused to a key of one namespace."""
ABOVE_WRITE = {"flushall", "client|kill"}
ALSO_WRITE = {"watch", "publish", "spublish", "config|set"}
SCOPES = {right: (right, "redis3") for right in ("read", "write", "admin")} | {"all": ("admin",)}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def nodes(tmp_path_factory):
    async with running(tmp_path_factory.mktemp("resp")) as nodes:
        nodes.keys = {name: await nodes.create_key(name, *each) for name, each in SCOPES.items()}
        yield nodes


def connect(nodes, key=None, database=None):
    return resp(nodes.endpoint(), nodes.keys.get(key, key), database)


async def refused(send, rows, word, before=()):
    """The names of the commands that get this error, each on a connection without a past."""
    names = set()
    for row in rows:
        words = row.name.split("|")
        command = " ".join(words + ["1"] * (abs(row.arity) - len(words)))
        if (await send("RESET", *before, command))[-1] == word:
            names.add(row.name)
    return names


async def audited(nodes, who):
    page = await nodes.ask(AuditRead())
    return [(each.action, each.namespace, each.door) for each in page.records if each.who == who]


async def until_audited(nodes, who, expected):
    async with asyncio.timeout(PATIENCE_S):
        while len(found := await audited(nodes, who)) < len(expected):  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    assert sorted(found) == sorted(expected)


async def test_without_a_key_only_the_commands_pass_that_send_one_or_leave(nodes):
    rows = [row for row in ROWS if row.name != "quit"]
    for at in range(0, len(rows), 100):
        async with connect(nodes) as send:
            some = rows[at : at + 100]
            assert await refused(send, some, "NOAUTH") == {row.name for row in some} - NO_KEY_NEEDED
    async with connect(nodes) as send:
        assert await send("NO-SUCH", "EVAL 1 1", "QUIT") == ["NOAUTH", "NOAUTH", OK]


@pytest.mark.parametrize(
    ("key", "database"),
    [("admin", 0), ("admin", "default"), ("read", 3), ("write", 3), ("admin", 3), ("all", 3)],
)
@pytest.mark.extended(after=1)
async def test_each_command_needs_its_right(nodes, key, database):
    names = {row.name for row in ROWS}
    expected = {
        "read": {row.name for row in ROWS if row.is_write} | ABOVE_WRITE | ALSO_WRITE,
        "write": ABOVE_WRITE,
        "admin": ABOVE_WRITE,
        "all": set(),
    }[key]
    if database != 3:
        expected = names - ANY_KEY - NO_KEY_NEEDED
    rows = [row for row in ROWS if row.name not in ("quit", "auth")]
    before = (f"AUTH {nodes.keys[key]}", f"SELECT {database}")
    async with connect(nodes) as send:
        assert await refused(send, rows, "NOPERM", before) == expected
        assert await refused(send, rows, "NOPERM", (*before, "MULTI")) == expected


async def test_a_key_comes_in_three_forms_and_reset_forgets_it(nodes):
    key = nodes.keys["read"]
    async with connect(nodes) as send:
        for form in (f"AUTH {key}", f"AUTH ada {key}", f"HELLO 3 AUTH ada {key}"):
            replies = await send(form, "PING", "RESET", "PING")
            assert replies[1:] == [b"PONG", b"RESET", "NOAUTH"]
        wrong = await send("AUTH no", "HELLO 3 AUTH ada no SETNAME x", "PING")
        assert wrong == ["WRONGPASS", "WRONGPASS", "NOAUTH"]
        assert await send(f"AUTH {key}", "AUTH no", "CLIENT GETNAME") == [OK, "WRONGPASS", None]


async def test_each_command_of_a_pipeline_has_the_key_before_it(nodes):
    read, write = (f"AUTH {nodes.keys[each]}" for each in ("read", "write"))
    async with connect(nodes) as send:
        replies = await send("SET p 0", write, "SELECT 3", "SET p 1", read, "GET p", "SET p 2")
        assert replies == ["NOAUTH", OK, OK, OK, OK, b"1", "NOPERM"]
        replies = await send("GET p", "DEL p", "GET p", "SELECT 0", "GET p")
        assert replies == [b"1", "NOPERM", b"1", OK, "NOPERM"]


async def test_a_transaction_with_a_refused_command_does_nothing(nodes):
    async with connect(nodes, "write", 3) as send:
        replies = await send("SET t 1", "MULTI", "SET t 2", "FLUSHALL", "EXEC", "GET t")
        assert replies == [OK, OK, QUEUED, "NOPERM", "EXECABORT", b"1"]
        replies = await send("WATCH t", f"AUTH {nodes.keys['read']}", "MULTI", "GET t", "EXEC")
        assert replies[-1] == "NOPERM"
        assert await send("MULTI", "GET t", "EXEC") == [OK, QUEUED, [b"1"]]
        wrong = (await send("MULTI", "AUTH no", "EXEC"))[-1]
        assert wrong[0].message.startswith("WRONGPASS")


async def test_other_databases_and_clients_stay_hidden(nodes):
    async with connect(nodes, "all", 4) as other, connect(nodes, "write", 3) as send:
        await other("SET hidden 1", "CLIENT SETNAME other")
        replies = await send("SET c 1", "COPY c d DB 4", "MOVE c 4", "SWAPDB 3 4")
        assert replies == [OK, "CROSSSLOT", "ERR", "ERR"]
        keyspace, clients = await send("INFO keyspace", "CLIENT LIST")
        assert (b"db3:" in keyspace, b"db4:" in keyspace) == (True, False)
        assert (b"db=3" in clients, b"name=other" in clients) == (True, False)
        keyspace, clients = await other("INFO keyspace", "CLIENT LIST")
        assert (b"db3:" in keyspace, b"db4:" in keyspace, b"db=3" in clients) == (True, True, True)


async def test_a_message_reaches_those_who_may_read_its_namespace(nodes):
    async with (
        connect(nodes, "all", 4) as admin,
        connect(nodes, "write", 3) as writer,
        connect(nodes, "all", 4) as everything,
        connect(nodes, "read", 3) as reader,
    ):
        await everything("SUBSCRIBE news", "SUBSCRIBE hidden", "PSUBSCRIBE hidden*")
        await reader("SUBSCRIBE news")
        questions = ("PUBSUB CHANNELS", "PUBSUB NUMSUB news", "PUBSUB NUMPAT")
        assert await admin(*questions) == [[b"hidden", b"news"], [b"news", 2], 1]
        assert await writer(*questions) == [[b"news"], [b"news", 1], 0]
        assert await admin("PUBLISH news 4") == [1]
        await admin("EVAL redis.call('publish','news','script') 0")
        assert await writer("PUBLISH news 3") == [2]
        assert await reader("PING") == [[b"message", b"news", b"3"]]
        assert [each[2] for each in await everything(*["PING"] * 3)] == [b"4", b"script", b"3"]


async def test_keyspace_notifications_name_only_keys_that_the_subscriber_may_read(nodes):
    setting = "CONFIG SET notify-keyspace-events"
    async with (
        connect(nodes, "all", 4) as admin,
        connect(nodes, "write", 3) as writer,
        connect(nodes, "read", 3) as reader,
    ):
        assert await writer(f"{setting} E$") == ["NOPERM"]
        assert await admin(f"{setting} E$") == [OK]
        assert await writer(f"{setting} $E", f"{setting} E") == [OK, "NOPERM"]
        replies = await reader("SELECT 0", "CONFIG GET notify-keyspace-events", "SELECT 3")
        assert replies[1][1] == b"$E"
        await reader("PSUBSCRIBE __key*")
        await admin("SET hidden 1")
        await writer("SET shown 1")
        assert (await reader("PING"))[0][2:] == [b"__keyevent@3__:set", b"shown"]
        assert await admin(f"{setting} E") == [OK]


async def test_a_key_for_one_database_cannot_speak_for_the_server(nodes):
    script = "EVAL redis.call('publish',ARGV[1],'m');redis.call('publish','news','s') 0"
    async with (
        connect(nodes, "all", 4) as admin,
        connect(nodes, "write", 3) as writer,
        connect(nodes, "all", 4) as everything,
    ):
        await everything("PSUBSCRIBE *")
        forged = ("+switch-master", "failover-end", "__keyspace@4__:k", "__keyevent@30__:del")
        for channel in forged:
            publish = f"PUBLISH {channel} m"
            assert await writer(publish, f"S{publish}", f"{script} {channel}") == ["NOPERM"] * 3
            assert await writer("SPUBLISH a 1", publish, "SPUBLISH b 1") == [0, "NOPERM", 0]
            assert await writer("MULTI", publish, "EXEC") == [OK, "NOPERM", "EXECABORT"]
            [reply] = (await writer("MULTI", f"{script} {channel}", "EXEC"))[-1]
            assert reply.message.startswith(f"NOPERM publishing to '{channel}'")
        assert await everything("PING") == [[b"pong", b""]]
        assert await writer("PUBLISH __keyevent@3__:del k", "PUBLISH +4930 m") == [1, 1]
        assert await admin("PUBLISH +switch-master m", "PUBLISH __keyspace@3__:k m") == [1, 1]


async def test_a_script_ends_at_a_message_that_its_key_does_not_permit(nodes):
    body = "redis.call('incr','before');redis.{}('publish',ARGV[1],'m');redis.call('incr','after')"
    script, catching = (f"EVAL {body.format(each)} 0" for each in ("call", "pcall"))
    counts = "MGET before after"
    async with connect(nodes, "write", 3) as send:
        assert await send(f"{script} +sdown", counts) == ["NOPERM", [b"1", None]]
        [reply] = (await send("MULTI", f"{script} __keyspace@4__:k", "EXEC"))[-1]
        assert "needs the right write in the namespace of database 4" in reply.message
        assert await send(counts) == [[b"2", None]]
        replies = await send(f"{catching} +sdown", f"{script} __keyspace@3__:k", counts)
        assert replies == [None, None, [b"4", b"2"]]


async def test_any_key_may_listen_to_a_sentinel_and_gets_no_message_of_other_databases(nodes):
    of_lettuce = "+elected-leader +reset-master +role-change failover-end fix-slave-config"
    for line in ("+switch-master", "+replica-reconf-done", *of_lettuce.split()):
        async with connect(nodes, "read") as reader:
            assert await reader(f"SUBSCRIBE {line}") == [[b"subscribe", line.encode(), 1]]
    async with (
        connect(nodes, "all", 0) as admin,
        connect(nodes, "write", 3) as writer,
        connect(nodes, "read") as reader,
    ):
        assert await reader("SUBSCRIBE *", "PSUBSCRIBE a*", "PSUBSCRIBE * a") == ["NOPERM"] * 3
        assert await reader("PSUBSCRIBE *") == [[b"psubscribe", b"*", 1]]
        assert await admin("PUBLISH news 0", "PUBLISH +switch-master 0") == [0, 0]
        assert await writer("PUBLISH news 3") == [1]
        assert await reader("PING") == [[b"pmessage", b"*", b"news", b"3"]]


async def test_a_subscriber_ends_with_its_key_and_a_reader_cannot_publish_by_script(nodes):
    key = await nodes.create_key("listener", "read", "redis3")
    async with connect(nodes, key, 3) as send, connect(nodes, key, 3) as subscriber:
        await subscriber("SUBSCRIBE gone")
        script = "redis.call('publish','gone','x') 0"
        assert await send(f"EVAL {script}", f"EVAL_RO {script}") == ["NOPERM", "ERR"]
        await nodes.remove_key("listener")
        with suppress(ConnectionResetError):
            assert await subscriber.rest() == b""


async def test_a_flush_of_all_databases_is_audited(nodes):
    key = await nodes.create_key("cleaner", "admin")
    async with connect(nodes, key, 3) as send:
        assert await send("FLUSHDB", "FLUSHALL now", "FLUSHALL") == [OK, "ERR", OK]
    await until_audited(nodes, "cleaner", [("redis.flushall", "", "resp")])


async def test_a_client_without_a_key_can_make_the_node_hold_little(nodes):
    long_one = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000\r\n" + b"x" * (KEYLESS_BYTES_MAX + 1)
    async with connect(nodes) as send:
        send.writer.write(long_one)
        assert (await send.rest()).startswith(b"-NOAUTH")
    async with connect(nodes) as send:
        send.writer.write(b"*1\r\n$5\r\nRESET\r\n" * 2 * KEYLESS_COMMANDS_MAX)
        assert (await send.rest()).count(b"+RESET") == KEYLESS_COMMANDS_MAX
    async with connect(nodes) as send:
        replies = await send(f"AUTH {nodes.keys['write']}", "SELECT 3", f"SET k {'x' * 500_000}")
        assert replies == [OK, OK, OK]


async def test_a_node_that_is_behind_with_the_keys_has_clients_try_again(nodes):
    async with connect(nodes, "write", 3) as known, connect(nodes) as new:
        # Each tick sets `gate.is_behind` anew, so the test sets its cause.
        access = nodes.nodes[1]._core._parts.access
        access._alone_until = math.inf
        access.tick()
        try:
            assert await new("AUTH newer", "PING") == ["LOADING", "LOADING"]
            assert await known("GET k") == ["LOADING"]
        finally:
            access._alone_until = 0.0
            access.tick()
        assert await known("EXISTS nothing") == [0]


@pytest.mark.parametrize("protocol", [2, 3])
async def test_redis_py_sends_its_key_and_sees_it_withdrawn(nodes, protocol):
    key = await nodes.create_key(f"app-{protocol}", "write", "redis3")
    url = f"redis://{nodes.endpoint()}/3"
    async with redis.asyncio.from_url(url, password=key, protocol=protocol) as client:
        assert await client.pipeline().set("r", 1).incr("r").execute() == [True, 2]
        with pytest.raises(redis.exceptions.NoPermissionError, match="needs the right admin"):
            await client.flushall()
        await nodes.remove_key(f"app-{protocol}")
        with pytest.raises(redis.ConnectionError):  # It may find its connection closed.
            await client.incr("r")
        with pytest.raises(redis.AuthenticationError, match="withdrawn"):
            await client.incr("r")
    async with connect(nodes, "read", 3) as send:
        assert await send("GET r") == [b"2"]


async def test_a_blocked_pop_needs_the_right_to_write_and_ends_with_its_key(nodes):
    key = await nodes.create_key("worker", "write", "redis3")
    async with connect(nodes, "read", 3) as send:
        assert await send("BLPOP jobs 0") == ["NOPERM"]
    async with connect(nodes, key, 3) as worker, connect(nodes, "write", 3) as send:
        popping = asyncio.create_task(worker("BLPOP jobs 0"))
        async with asyncio.timeout(PATIENCE_S):
            while b"blocked_clients:1" not in (await send("INFO clients"))[0]:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        await nodes.remove_key("worker")
        with pytest.raises((asyncio.IncompleteReadError, ConnectionResetError)):
            await popping
        assert await send("RPUSH jobs a") + await send("LPOP jobs") == [1, b"a"]


async def test_an_open_cluster_takes_any_password_and_a_key_that_comes_into_force_counts(tmp_path):
    async with running(tmp_path) as nodes:
        key = await nodes.create_key("early", "write", "redis3", keeps_open=True)
        async with resp(nodes.endpoint(), "anything") as old, resp(nodes.endpoint(), key, 3) as new:
            assert await old("SET a 1") == [OK]
            assert await new("MULTI", "SET a 1") == [OK, QUEUED]
            await nodes.create_key("first")
            assert await new("EXEC") == [[OK]]
            with suppress(ConnectionResetError):
                assert await old.rest() == b""
