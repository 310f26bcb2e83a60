"""What 0.5.0 stored, and what level 8 added: strings and sorted sets of Redis databases, a flush,
transactions, keys of a spread namespace, and an import of members."""

import runpy
from pathlib import Path

from cluster.state.packing import pack
from flo import FloClient
from flo.functions._store.gateway import Gateway
from flo.wire.messages.redis import ATOMIC, RESP3, TAG, TAGGED, RedisWrite

_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.5.0" / "write.py"))
_LONG = "x" * 450
_COMMANDS = (
    "SET a 1; SET day 2 EX 86400; SET brief 3 PX 1; INCRBY a 7; INCRBYFLOAT f 0.1; APPEND a x;"
    f"INCR a; MSET {_LONG * 2} long gone 1; DEL gone; SETRANGE r 3 x; GETEX r EX 86400;"
    f"ZADD z 1 a 2 b -inf c 0.1 {_LONG}b 0.1 {_LONG}a; ZINCRBY z 5 a; COPY z y; ZPOPMAX y;"
    "ZRANGESTORE part z 0 2; RENAME part y; ZREMRANGEBYSCORE y -inf 0; EXPIRE y 86400;"
    "ZRANDMEMBER z 2; RANDOMKEY; ZRANGE z 0 -1 WITHSCORES; KEYS *a*; DBSIZE"
)


async def write(client: FloClient) -> dict[str, object]:
    """Writes everything but what `end` does; returns what a reader has to know."""
    told = await _BEFORE["write"](client)
    await client.with_namespace("redis0").kv.put("{.}a", b"with a history")
    await _send(client, b"redis0", TAGGED, _COMMANDS)
    await _send(client, b"redis1", TAGGED, _COMMANDS)
    await _send(client, b"spread", 0, "SET {.}k 1; INCR {.}k; ZADD {.}z 1 a; DEL {.}z")
    moved = [{**each, "namespace": "redis2"} async for each in client.export("redis0")]
    assert not (await client.import_objects(moved, source="redis0")).problems
    return {**told, "namespaces": [*told["namespaces"], "spread"]}


async def end(client: FloClient) -> object:
    """The last entries, which are applied again after a kill."""
    await _send(client, b"redis1", TAGGED | ATOMIC | RESP3, f"FLUSHDB; {_COMMANDS}; DEL brief")
    return await _BEFORE["end"](client)


async def _send(client: FloClient, namespace: bytes, flags: int, text: str) -> None:
    commands = [each.encode().split() for each in text.split(";")]
    gateway = Gateway(client._open_caller, namespace)
    slot = gateway.home(TAG)
    answer = await gateway.write(RedisWrite(namespace, slot, flags, pack(commands)), slot)
    assert len(answer.replies) == len(commands)
