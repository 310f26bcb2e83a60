"""Unmodified Redis clients connect, and retry only what certainly did not run."""

import asyncio
import re
import subprocess
from collections import defaultdict
from contextlib import ExitStack, closing, suppress

import pytest
import redis

from bench.harness.cluster_view import leader_of_database
from bench.harness.isolated_env import installed
from bench.peers.resp import encode
from tests.compat.javascript import start_node
from tests.compat.kit import PROGRAMS, finish, start_program
from tests.support.led_cluster import led_cluster
from tests.support.prerequisites import require_packages, require_program

REDIS_PY = {5: "redis==5.3.1", 6: "redis==6.4.0", 7: "redis==7.4.1", 8: "redis==8.2.1"}
JAVASCRIPT = {"ioredis-5": 2, "ioredis-6": 3, "node-redis-5": 2, "node-redis-6": 3}
"""The clients, and the protocol that they choose."""
DATABASE = 1
"""The one that the programs select."""
SEEN = {
    "set": [True, False],
    "get": ["grüß", None],
    "transaction": [1, 1],
    "pipeline": list(range(2, 102)),
    "score": 1.5,
    "error": "WRONGTYPE Operation against a key holding the wrong kind of value",
}


@pytest.fixture(scope="module")
def port(tmp_path_factory):
    with led_cluster(tmp_path_factory.mktemp("nodes"), stable=True) as running:
        yield running.client_ports[1]


def start_redis_py(version, scenario, port):
    with require_packages():
        return start_program("redis_clients", installed(REDIS_PY[version]), scenario, str(port))


def names_of(version):
    return [f"redis-py-{version}-{kind}" for kind in ("sync", "sync-url", "asyncio", "asyncio-url")]


def long(value):
    return pytest.param(value, marks=pytest.mark.long)


@pytest.mark.parametrize("version", [5, long(6), long(7), 8])
def test_redis_py(version, port):
    expected = dict.fromkeys(names_of(version), SEEN | {"protocol": 3 if version >= 8 else 2})
    assert finish(start_redis_py(version, "commands", port)) == expected


def test_ioredis_and_node_redis(port):
    expected = {name: SEEN | {"protocol": protocol} for name, protocol in JAVASCRIPT.items()}
    assert finish(start_node(PROGRAMS / "redis_clients.cjs", "commands", port)) == expected


def redis_cli(port, *arguments, stdin=b""):
    require_program("redis-cli")
    command = ["redis-cli", "-h", "127.0.0.1", "-p", str(port), *arguments]
    ended = subprocess.run(command, input=stdin, capture_output=True, timeout=60, check=False)
    assert (ended.returncode, ended.stderr) == (0, b""), ended.stdout
    return ended.stdout.decode()


@pytest.mark.parametrize("protocol", ["-2", "-3"])
def test_redis_cli(protocol, port):
    assert redis_cli(port, protocol, "SET", "greeting", f"hello{protocol}") == "OK\n"
    # With commands on standard input it asks for COMMAND DOCS first.
    printed = redis_cli(port, protocol, "--no-raw", stdin=b"GET greeting\nGET none\nPING\n")
    assert printed == f'"hello{protocol}"\n(nil)\nPONG\n'


def test_redis_cli_loads_and_inspects_a_database(port):
    keys = [f"key:{number}" for number in range(300)]
    commands = [encode(b"SET", key.encode(), b"x" * size) for size, key in enumerate(keys)]
    commands.append(encode(b"ZADD", b"scores", b"1", b"a", b"2", b"b"))
    piped = redis_cli(port, "-n", "2", "--pipe", stdin=b"".join(commands))
    assert "errors: 0, replies: 301" in piped

    assert sorted(redis_cli(port, "-n", "2", "--scan").split()) == sorted([*keys, "scores"])
    assert sorted(redis_cli(port, "-n", "2", "--scan", "--pattern", "key:?").split()) == keys[:10]

    biggest = redis_cli(port, "-n", "2", "--bigkeys")
    assert "Sampled 301 keys" in biggest
    assert re.search(r"string found \W+key:299\W+ has 299 bytes", biggest)
    assert re.search(r"zset found \W+scores\W+ has 2 members", biggest)
    assert "Sampled 301 keys" in redis_cli(port, "-n", "2", "--memkeys")


class Relay:
    """Stands between clients and a node. Notes their increments, and holds them until `go`."""

    def __init__(self, port):
        self.port = port
        self.go = asyncio.Event()
        self.sent = defaultdict(int)
        self.replies = defaultdict(list)
        self._changed = asyncio.Event()
        self.connections = []

    async def until(self, condition):
        async with asyncio.timeout(60):
            while not condition():
                self._changed.clear()
                await self._changed.wait()

    async def serve(self, from_client, to_client):
        self.connections.append(asyncio.current_task())
        from_node, to_node = await asyncio.open_connection("127.0.0.1", self.port)
        keys = []
        await asyncio.gather(
            self._requests(from_client, to_node, keys), self._replies(from_node, to_client, keys)
        )

    async def _requests(self, reader, writer, keys):
        with closing(writer), suppress(ConnectionError):
            while data := await reader.read(65536):
                for key in re.findall(r"\S+:(?:first|second)", data.decode()):
                    keys.append(key)
                    self.sent[key] += 1
                    self._changed.set()
                    await self.go.wait()
                writer.write(data)

    async def _replies(self, reader, writer, keys):
        with closing(writer), suppress(ConnectionError):
            while data := await reader.read(65536):
                if keys:
                    self.replies[keys.pop()].append(data)
                    self._changed.set()
                writer.write(data)


async def through_an_outage(cluster, versions, names):
    """Each client increments two keys at the leader: the first just as its followers are killed,
    the second when it has noticed. Then they come back. Returns the relay and the outcomes."""
    leader = await leader_of_database(cluster, DATABASE)
    followers = sorted(cluster.processes.keys() - {leader})
    relay = Relay(cluster.client_ports[leader])
    with ExitStack() as stack:
        server = stack.enter_context(closing(await asyncio.start_server(relay.serve, "127.0.0.1")))
        port = server.sockets[0].getsockname()[1]
        programs = []
        for version in (None, *versions):
            if version is None:
                program = start_node(PROGRAMS / "redis_clients.cjs", "outage", port)
            else:
                program = start_redis_py(version, "outage", port)
            programs.append(stack.enter_context(program))
            stack.callback(program.kill)
        # All are loaded before any begins, since the time in the relay counts for their timeouts.
        for program in programs:
            assert await asyncio.to_thread(program.stdout.readline), program.stderr.read()
        for program in programs:
            print(file=program.stdin, flush=True)
        await relay.until(lambda: len(relay.sent) == len(names))
        for node in followers:
            cluster.processes[node].kill()
        for node in followers:
            cluster.kill(node)
        relay.go.set()
        await relay.until(lambda: all(relay.replies[f"{name}:second"] for name in names))
        await asyncio.to_thread(cluster.start, followers[0])
        seen = {}
        for program in programs:
            seen |= await asyncio.to_thread(finish, program)
        await asyncio.gather(*relay.connections)
    return relay, seen


@pytest.mark.nightly
@pytest.mark.parametrize("versions", [(5, 8), long((6, 7))], ids=str)
async def test_without_a_majority_only_what_did_not_run_is_retried(versions, cluster):
    names = [*JAVASCRIPT, *(name for version in versions for name in names_of(version))]
    relay, seen = await through_an_outage(cluster, versions, names)
    with redis.Redis("127.0.0.1", relay.port, DATABASE) as client:
        for name in names:
            first, second = seen[name]
            assert str(first).startswith("outcome unknown"), name
            assert relay.sent[f"{name}:first"] == 1, name
            assert client.get(f"{name}:first") in (None, b"1"), name

            key = f"{name}:second"
            assert relay.replies[key][0].startswith(b"-LOADING not run"), name
            # A client that is made from a URL has no retries.
            if re.fullmatch(r"redis-py-[678]-(sync|asyncio)", name):
                assert (second, client.get(key)) == (1, b"1"), name
            else:
                assert str(second).startswith("LOADING not run"), name
                assert (relay.sent[key], client.get(key)) == (1, None), name


def test_a_watched_key_that_came_and_went_fails_the_transaction(port):
    """Workers of arq claim a job this way. Otherwise a slow one overwrites another's result."""
    with redis.Redis("127.0.0.1", port) as fast, fast.pipeline() as slow:
        slow.watch("in-progress")
        fast.set("in-progress", 1)
        fast.delete("in-progress")
        slow.multi()
        slow.set("in-progress", 1)
        with pytest.raises(redis.WatchError):
            slow.execute()
