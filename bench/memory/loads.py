"""Requests at the documented size limits. A group stores what its later loads read."""

import json
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

from bench.memory.clients import command, flo, frame, http, resp, subscribe_and_publish, websocket
from cluster.config.http import IRONFLOW_PORT_DISTANCE
from flo.wire.messages.core import Body, KvGet, KvMget, KvPut
from flo.wire.messages.group import GroupRead
from flo.wire.messages.queue import (
    QueueDequeue,
    QueueEnqueue,
    QueueEnqueueBatch,
    QueueItem,
    QueuePeek,
)
from flo.wire.messages.redis import LARGE_COMMANDS_MAX, LARGE_VALUE_BYTES_MAX
from flo.wire.messages.run import (
    FunctionDefine,
    RunGet,
    RunSendSignal,
    RunStart,
    RunTaskPoll,
    ServedFunction,
)
from flo.wire.messages.stream import StreamAppend, StreamItem, StreamRead
from flo.wire.status import Status

DATABASE_COUNT = 4
SPREAD = 5
"""The database that is the namespace `default`."""
_MIB = 1 << 20
_PAUSE_S = 8.0
_RETRIES, _RETRY_S = 20, 1.0
_SPACE = b"default"


class LargeRequestLoad(NamedTuple):
    name: str
    call: Callable[[int, int], str]
    """Takes a node's port and the client's number."""
    preparations: int = 0
    """If not 0, it is not measured: so many calls are made one after another."""


def _redis(
    name: str, commands: bytes, preparations: int = 0, pause_s: float = 0.0
) -> LargeRequestLoad:
    return LargeRequestLoad(
        name, lambda port, n: resp(port, n % DATABASE_COUNT, commands, pause_s), preparations
    )


def _native(name: str, body_of: Callable[[int], Body], times: int = 1) -> LargeRequestLoad:
    """Each client makes its request so many `times`, until one fails."""
    return LargeRequestLoad(name, lambda port, n: _in_order(port, [body_of(n)] * times))


def _in_order(port: int, bodies: list[Body]) -> str:
    """Repeats requests that meet overload, so that later loads find their data."""
    retries = _RETRIES
    for request in map(frame, bodies):
        while (error := flo(port, request)) == Status.OVERLOADED.name and retries:
            retries -= 1
            time.sleep(_RETRY_S)
        if error:
            return error
    return ""


def _keys() -> Iterator[LargeRequestLoad]:
    value, keys = b"v" * _MIB, [b"k%d" % number for number in range(8)]
    puts = [frame(KvPut(b"default", key, value)) for key in keys]
    mget = frame(KvMget(b"default", tuple(keys)))
    names = json.dumps({"keys": [key.decode() for key in keys]}).encode()
    yield LargeRequestLoad("values", lambda port, n: flo(port, puts[n]), len(puts))
    yield LargeRequestLoad("Flo put, 1 MiB", lambda port, n: flo(port, puts[n % 8]))
    yield LargeRequestLoad("Flo mget, 8 MiB", lambda port, _: flo(port, mget))
    yield LargeRequestLoad("WebSocket put, 1 MiB", lambda port, n: websocket(port, puts[n % 8]))
    yield LargeRequestLoad("WebSocket mget, 8 MiB", lambda port, _: websocket(port, mget))
    yield LargeRequestLoad(
        "HTTP put, 1 MiB", lambda port, n: http(port, "PUT", f"/v1/kv/k{n % 8}", value)
    )
    yield LargeRequestLoad(
        "HTTP mget, 8 MiB", lambda port, _: http(port, "POST", "/v1/mget", names)
    )


def _queues() -> Iterator[LargeRequestLoad]:
    value, items = b"v" * _MIB, (QueueItem(b"v" * 1024),) * 1000
    yield _native("enqueue, 8 of 1 MiB", lambda n: QueueEnqueue(_SPACE, b"q%d" % n, value), 8)
    yield _native("enqueue_batch, 1,000", lambda n: QueueEnqueueBatch(_SPACE, b"q%d" % n, items))
    yield _native("peek, 100", lambda n: QueuePeek(_SPACE, b"q%d" % n, 100))
    yield _native("dequeue, 100", lambda n: QueueDequeue(_SPACE, b"q%d" % n, 100))


def _streams() -> Iterator[LargeRequestLoad]:
    one, many = (StreamItem(b"v" * _MIB),), (StreamItem(b"v" * 1024),) * 1000
    names = [b"s%d" % number for number in range(4)]
    yield _native("append, 1 MiB", lambda n: StreamAppend(_SPACE, names[n % 4], one))
    yield _native("append, 1,000", lambda n: StreamAppend(_SPACE, names[n % 4], many))
    yield _native("stream read, 1,000", lambda n: StreamRead(_SPACE, names[n % 4], limit=1000))
    yield _native(
        "group read, 1,000", lambda n: GroupRead(_SPACE, names[n % 4], b"g%d" % n, b"c", 1000)
    )
    yield _redis("XADD, 16 MiB", command(b"XADD", b"x", b"*", b"f", b"v" * LARGE_VALUE_BYTES_MAX))
    yield _redis("XRANGE, 16 MiB each", command(b"XRANGE", b"x", b"-", b"+", b"COUNT", b"7"))


def _runs() -> Iterator[LargeRequestLoad]:
    """Each client has a function and a run in the slot of its number."""
    value = b'"%b"' % (b"v" * (_MIB - 2))

    def run(n: int) -> bytes:
        return n.to_bytes(2) + b"r" * 14

    def start(port: int, n: int) -> str:
        define = FunctionDefine(_SPACE, n, b"f%d" % n)
        return _in_order(port, [define, RunStart(_SPACE, run(n), define.function, value)])

    yield LargeRequestLoad("run start, 1 MiB", start)
    yield _native(
        "run take, 1 MiB", lambda n: RunTaskPoll(_SPACE, n, (ServedFunction(b"f%d" % n),), b"w")
    )
    yield _native("run send, 14 of 1 MiB", lambda n: RunSendSignal(_SPACE, run(n), b"m", value), 14)
    yield _native("run get, 1 MiB", lambda n: RunGet(_SPACE, run(n), 0, whole=True))


def _pubsub() -> Iterator[LargeRequestLoad]:
    publish = command(b"PUBLISH", b"channel", b"v" * LARGE_VALUE_BYTES_MAX)
    channels = [b"%032d" % number for number in range(100_000)]
    yield LargeRequestLoad(
        "PUBLISH, 16 MiB", lambda port, _: subscribe_and_publish(port, publish, _PAUSE_S)
    )
    yield _redis("SUBSCRIBE, 100,000", command(b"SUBSCRIBE", *channels))


def _ironflow() -> Iterator[LargeRequestLoad]:
    def post(rpc: str, document: object) -> Callable[[int, int], str]:
        body, path = json.dumps(document).encode(), f"/ironflow.v1.{rpc}"
        return lambda port, _: http(port + IRONFLOW_PORT_DISTANCE, "POST", path, body)

    data, entity = {"text": "v" * 500_000}, {"entityId": "one", "entityType": "bench"}
    events = {"events": [{"event": "large", "data": data}] * 16}
    append = {**entity, "eventName": "large", "data": data, "expectedVersion": -1}
    yield LargeRequestLoad("an entity", post("EntityStreamService/AppendEvent", append), 64)
    yield LargeRequestLoad("Ironflow batch, 8 MiB", post("IronflowService/TriggerBatch", events))
    dense = {"events": [{"event": "dense", "data": {"rows": [{}] * 125_000}}] * 16}
    yield LargeRequestLoad(
        "Ironflow batch, 2,000,000 values", post("IronflowService/TriggerBatch", dense)
    )
    yield LargeRequestLoad("Ironflow read, 32 MiB", post("EntityStreamService/ReadStream", entity))


def _strings() -> Iterator[LargeRequestLoad]:
    value, keys = b"v" * LARGE_VALUE_BYTES_MAX, [b"s%d" % number for number in range(7)]
    get, mget = frame(KvGet(b"default", keys[0])), command(b"MGET", *keys)
    yield LargeRequestLoad(
        "strings", lambda port, n: resp(port, SPREAD, command(b"SET", keys[n], value)), 7
    )
    yield _redis("strings", command(b"SET", b"a", value), DATABASE_COUNT)
    yield _redis("SET, 16 MiB", command(b"SET", b"a", value))
    yield _redis("MSET, 32 MiB", command(b"MSET", b"a", value, b"b", value))
    yield _redis("GET, 16 MiB", command(b"GET", b"a"))
    yield LargeRequestLoad("Flo get, 16 MiB", lambda port, _: flo(port, get))
    yield LargeRequestLoad("HTTP get, 16 MiB", lambda port, _: http(port, "GET", "/v1/kv/s0"))
    yield LargeRequestLoad("spread MGET, 112 MiB", lambda port, _: resp(port, SPREAD, mget))
    yield _redis("EVAL, 16 MiB reply", command(b"EVAL", b"return redis.call('get', 'a')", b"0"))


def _lists() -> Iterator[LargeRequestLoad]:
    whole = command(b"LRANGE", b"list", b"0", b"-1")
    yield _redis("lists", command(b"RPUSH", b"list", *[b"v" * 65_000] * 32), 64 * DATABASE_COUNT)
    yield _redis("LRANGE, 127 MiB", whole)
    yield _redis("LRANGE, slow readers", whole, pause_s=_PAUSE_S)
    yield _redis("LPOP, 127 MiB", command(b"LPOP", b"list", b"2048"), pause_s=_PAUSE_S)


def _transactions() -> Iterator[LargeRequestLoad]:
    sets = [command(b"SET", b"t%d" % number, b"v" * 300) for number in range(LARGE_COMMANDS_MAX)]
    yield _redis("MULTI, 100,000 SET", b"".join([command(b"MULTI"), *sets, command(b"EXEC")]))


def _elements() -> Iterator[LargeRequestLoad]:
    """As many as a command may have with a budget of 1 GiB."""
    add = command(b"SADD", b"set", *[b"%032d" % number for number in range(1_000_000)])
    yield _redis("SADD, 1,000,000", add)
    yield _redis("SMEMBERS, 1,000,000", command(b"SMEMBERS", b"set"))


def _copies() -> Iterator[LargeRequestLoad]:
    """Short requests that write nearly as much as a budget of 1 GiB allows."""

    def add(port: int, n: int) -> str:
        members = [b"%01900d" % number for number in range(n * 15_000, (n + 1) * 15_000)]
        return resp(
            port, n % DATABASE_COUNT, command(b"SADD", b"s%d" % (n // DATABASE_COUNT), *members)
        )

    yield LargeRequestLoad("sets", add, 2 * DATABASE_COUNT)
    yield _redis("SUNIONSTORE, 54 MiB", command(b"SUNIONSTORE", b"copy", b"s0", b"s1"))
    yield _redis("ZUNIONSTORE, 54 MiB", command(b"ZUNIONSTORE", b"copy", b"2", b"s0", b"s1"))


GROUPS = {
    "keys": _keys,
    "queues": _queues,
    "streams": _streams,
    "runs": _runs,
    "pubsub": _pubsub,
    "ironflow": _ironflow,
    "strings": _strings,
    "lists": _lists,
    "transactions": _transactions,
    "elements": _elements,
    "copies": _copies,
}
