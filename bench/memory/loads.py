"""Requests at the documented size limits. A group stores what its later loads read."""

import json
from collections.abc import Callable, Iterator
from typing import NamedTuple

from bench.memory.clients import command, flo, frame, http, resp, websocket
from cluster.config.http import IRONFLOW_PORT_DISTANCE
from flo.wire.messages.core import KvGet, KvMget, KvPut
from flo.wire.messages.redis import LARGE_COMMANDS_MAX, LARGE_VALUE_BYTES_MAX

DATABASE_COUNT = 4
SPREAD = 5
"""The database that is the namespace `default`."""
_MIB = 1 << 20
_PAUSE_S = 8.0


class Load(NamedTuple):
    name: str
    call: Callable[[int, int], str]
    """Takes a node's port and the client's number."""
    preparations: int = 0
    """If not 0, it is not measured: so many calls are made one after another."""


def _redis(name: str, commands: bytes, preparations: int = 0, pause_s: float = 0.0) -> Load:
    return Load(
        name, lambda port, n: resp(port, n % DATABASE_COUNT, commands, pause_s), preparations
    )


def _keys() -> Iterator[Load]:
    value, keys = b"v" * _MIB, [b"k%d" % number for number in range(8)]
    puts = [frame(KvPut(b"default", key, value)) for key in keys]
    mget = frame(KvMget(b"default", tuple(keys)))
    names = json.dumps({"keys": [key.decode() for key in keys]}).encode()
    yield Load("values", lambda port, n: flo(port, puts[n]), len(puts))
    yield Load("Flo put, 1 MiB", lambda port, n: flo(port, puts[n % 8]))
    yield Load("Flo mget, 8 MiB", lambda port, _: flo(port, mget))
    yield Load("WebSocket put, 1 MiB", lambda port, n: websocket(port, puts[n % 8]))
    yield Load("WebSocket mget, 8 MiB", lambda port, _: websocket(port, mget))
    yield Load("HTTP put, 1 MiB", lambda port, n: http(port, "PUT", f"/v1/kv/k{n % 8}", value))
    yield Load("HTTP mget, 8 MiB", lambda port, _: http(port, "POST", "/v1/mget", names))


def _ironflow() -> Iterator[Load]:
    def post(rpc: str, document: object) -> Callable[[int, int], str]:
        body, path = json.dumps(document).encode(), f"/ironflow.v1.{rpc}"
        return lambda port, _: http(port + IRONFLOW_PORT_DISTANCE, "POST", path, body)

    data, entity = {"text": "v" * 500_000}, {"entityId": "one", "entityType": "bench"}
    events = {"events": [{"event": "large", "data": data}] * 16}
    append = {**entity, "eventName": "large", "data": data, "expectedVersion": -1}
    yield Load("an entity", post("EntityStreamService/AppendEvent", append), 64)
    yield Load("Ironflow batch, 8 MiB", post("IronflowService/TriggerBatch", events))
    yield Load("Ironflow read, 32 MiB", post("EntityStreamService/ReadStream", entity))


def _strings() -> Iterator[Load]:
    value, keys = b"v" * LARGE_VALUE_BYTES_MAX, [b"s%d" % number for number in range(7)]
    get, mget = frame(KvGet(b"default", keys[0])), command(b"MGET", *keys)
    yield Load("strings", lambda port, n: resp(port, SPREAD, command(b"SET", keys[n], value)), 7)
    yield _redis("strings", command(b"SET", b"a", value), DATABASE_COUNT)
    yield _redis("SET, 16 MiB", command(b"SET", b"a", value))
    yield _redis("MSET, 32 MiB", command(b"MSET", b"a", value, b"b", value))
    yield _redis("GET, 16 MiB", command(b"GET", b"a"))
    yield Load("Flo get, 16 MiB", lambda port, _: flo(port, get))
    yield Load("HTTP get, 16 MiB", lambda port, _: http(port, "GET", "/v1/kv/s0"))
    yield Load("spread MGET, 112 MiB", lambda port, _: resp(port, SPREAD, mget))
    yield _redis("EVAL, 16 MiB reply", command(b"EVAL", b"return redis.call('get', 'a')", b"0"))


def _lists() -> Iterator[Load]:
    whole = command(b"LRANGE", b"list", b"0", b"-1")
    yield _redis("lists", command(b"RPUSH", b"list", *[b"v" * 65_000] * 32), 64 * DATABASE_COUNT)
    yield _redis("LRANGE, 127 MiB", whole)
    yield _redis("LRANGE, slow readers", whole, pause_s=_PAUSE_S)
    yield _redis("LPOP, 127 MiB", command(b"LPOP", b"list", b"2048"), pause_s=_PAUSE_S)


def _transactions() -> Iterator[Load]:
    sets = [command(b"SET", b"t%d" % number, b"v" * 300) for number in range(LARGE_COMMANDS_MAX)]
    yield _redis("MULTI, 100,000 SET", b"".join([command(b"MULTI"), *sets, command(b"EXEC")]))


def _elements() -> Iterator[Load]:
    """As many as a command may have with a budget of 1 GiB."""
    add = command(b"SADD", b"set", *[b"%032d" % number for number in range(1_000_000)])
    yield _redis("SADD, 1,000,000", add)
    yield _redis("SMEMBERS, 1,000,000", command(b"SMEMBERS", b"set"))


GROUPS = {
    "keys": _keys,
    "ironflow": _ironflow,
    "strings": _strings,
    "lists": _lists,
    "transactions": _transactions,
    "elements": _elements,
}
