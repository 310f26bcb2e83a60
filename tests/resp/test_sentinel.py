"""The replies have the types and fields of a real Sentinel's."""

import subprocess
from contextlib import ExitStack, closing

import pytest

from cluster.testing import HeldPorts
from tests.resp.connection import Connection
from tests.support.prerequisites import require_program
from tests.support.redis_server import redis_server
from tests.support.stable_clusters import StableEmbeddedCluster
from tests.support.waiting import until_sync

LISTS = ("MASTERS", "REPLICAS mymaster", "SLAVES mymaster", "SENTINELS mymaster")
OTHERS = (
    *("MASTER mymaster", "GET-MASTER-ADDR-BY-NAME mymaster", "CKQUORUM mymaster", "MYID"),
    *("MASTER x", "GET-MASTER-ADDR-BY-NAME x", "CKQUORUM x", "REPLICAS x", "SENTINELS x"),
    *("", "MASTER", "MASTERS x", "NOTHING"),
)


@pytest.fixture(scope="module")
def sentinel_port(tmp_path_factory):
    """Of one of two sentinels that watch a master with a replica."""
    directory = tmp_path_factory.mktemp("sentinels")
    with ExitStack() as stack:
        master = stack.enter_context(redis_server("--repl-diskless-sync-delay", "0"))
        stack.enter_context(redis_server("--replicaof", "127.0.0.1", str(master)))
        with closing(Connection(master)) as client:
            until_sync(lambda: b"state=online" in client.call("INFO replication").text)
        ports = stack.enter_context(HeldPorts(2)).numbers
        for port in ports:
            file = directory / f"{port}.conf"
            file.write_text(
                f"bind 127.0.0.1\nport {port}\nlogfile {port}.log\n"
                f"sentinel monitor mymaster 127.0.0.1 {master} 2\n"
            )
            command = [require_program("redis-server"), file, "--sentinel"]
            stack.callback(stack.enter_context(subprocess.Popen(command, cwd=directory)).kill)
        until_sync(lambda: is_complete(ports[0]))
        yield ports[0]


def is_complete(port):
    try:
        with closing(Connection(port)) as client:
            lists = [client.call(f"SENTINEL {each}").items for each in LISTS]
            is_quorate = client.call("SENTINEL CKQUORUM mymaster").kind == b"+"
    except ConnectionRefusedError:
        return False
    return all(lists) and is_quorate


@pytest.fixture(scope="module")
def node_port():
    with StableEmbeddedCluster() as nodes:
        port = int(nodes.endpoints.rpartition(":")[2])
        until_sync(lambda: is_complete(port))
        yield port


def shape(reply):
    if reply.kind == b"-":
        return reply.text.split()[:4]
    names = [each.text for each in reply.items[::2]] if len(reply.items) > 2 else []
    return reply.kind, reply.raw in (b"*-1\r\n", b"_\r\n"), [e.kind for e in reply.items], names


def shapes(port, protocol):
    with closing(Connection(port, protocol)) as client:
        found = {each: shape(client.call(f"SENTINEL {each}")) for each in OTHERS}
        found |= {each: shape(client.call(f"SENTINEL {each}").items[0]) for each in LISTS}
        help_lines = client.call("SENTINEL HELP").items
        return found, {each.kind for each in help_lines}, len(client.call("SENTINEL MYID").text)


def test_same_shapes(sentinel_port, node_port, protocol):
    theirs, ours = shapes(sentinel_port, protocol), shapes(node_port, protocol)
    assert theirs[0].pop("NOTHING")[:3] == ours[0].pop("NOTHING")[:3]
    assert ours == theirs
