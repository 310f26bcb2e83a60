"""What 0.9.0 stored, and what level 12 added: hashes, sets, lists and streams of Redis, scripts
and their effects, blocking pops, and an import of these types."""

import asyncio
import runpy
from pathlib import Path

from redis.asyncio import Redis

from flo import FloClient

_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.9.0" / "write.py"))
_LONG = "x" * 450
_COMMANDS = (
    f"HSET h a 1 b 2 {_LONG} {_LONG} \xff \0; HINCRBY h a 7; HINCRBYFLOAT h f 0.1; HDEL h b;"
    "HRANDFIELD h 2; COPY h day; EXPIRE day 86400; HSET gone a 1; DEL gone;"
    f"SADD s a b c d {_LONG}; SPOP s; SADD t a e; SMOVE t s e; SUNIONSTORE u s t; SREM u a;"
    "ZADD z 1 a 2 b; ZUNIONSTORE y 2 z t; ZMPOP 1 y MAX; SORT s ALPHA STORE sorted;"
    f"RPUSH l a b c d e; LPUSH l {_LONG}; LINSERT l AFTER b between; LSET l 1 A; LREM l 1 d;"
    "LMOVE l m RIGHT LEFT; LTRIM l 0 3; BRPOPLPUSH l m 1;"
    "XADD x 1-1 a 1; XADD x 2-1 a \xff a again; XADD x 3-1 b 2; XADD x 4-1 b 3; XADD x * c 4;"
    "XTRIM x MAXLEN 4; XGROUP CREATE x workers 0; XGROUP CREATECONSUMER x workers idle;"
    "XREADGROUP GROUP workers ada COUNT 3 STREAMS x >; XACK x workers 3-1;"
    "XCLAIM x workers alan 0 4-1 RETRYCOUNT 5; XGROUP CREATE first g $ MKSTREAM; RENAME first empty"
)
_SCRIPT = """
redis.call('SADD', KEYS[1], 'a', 'b', 'c')
redis.call('RPUSH', KEYS[2], redis.call('SPOP', KEYS[1]), cjson.encode({ARGV[1]}))
redis.call('PEXPIRE', KEYS[2], 86400000)
redis.call('XADD', KEYS[3], '*', 'by', ARGV[1])
return redis.call('PUBLISH', 'news', ARGV[1])
"""


async def write(client: FloClient) -> dict:
    told = await _BEFORE["write"](client)
    async with _connect(client, 4) as theirs, _connect(client, 4) as waiting:
        popping = asyncio.create_task(waiting.blmove("jobs", "taken", 0))
        for command in _commands():
            await theirs.execute_command(*command)
        await theirs.rpush("jobs", "first", "second")
        assert await popping == b"first"
        sha = await theirs.script_load(_SCRIPT)
        await theirs.evalsha(sha, 3, "drawn", "effects", "x", "loaded")
    async with _connect(client, "scripted") as theirs:
        await theirs.eval("redis.call('SET', KEYS[1], 1) redis.call('INCR', KEYS[1])", 1, "twice")
    async with _connect(client, "types") as theirs:
        for at in range(4):
            await theirs.rpush(f"l{at}", at)
            await theirs.xadd(f"x{at}", {"a": at})
    moved = [{**each, "namespace": "redis5"} async for each in client.export("redis4")]
    assert not (await client.import_objects(moved, source="redis4")).problems
    return {**told, "namespaces": [*told["namespaces"], "scripted"], "script": sha.decode()}


async def end(client: FloClient) -> object:
    """The last entries, which are applied again after a kill."""
    async with _connect(client, 6) as theirs, theirs.pipeline() as transaction:
        await theirs.xadd("x", {"flushed": 1})
        transaction.flushdb()
        for command in _commands():
            transaction.execute_command(*command)
        await transaction.execute()
        await theirs.eval(_SCRIPT + "-- sent", 3, "drawn", "effects", "x", "sent")
        assert await theirs.brpop(["missing", "effects"], 1)
    return await _BEFORE["end"](client)


def _commands() -> list[list[str | bytes]]:
    lines = [line.split() for line in _COMMANDS.split(";")]
    return [[name, *(word.encode("latin-1") for word in words)] for name, *words in lines]


def _connect(client: FloClient, database: int | str) -> Redis:
    """To node 1, which runs in every cluster until the end."""
    host, port = client.health().nodes[0].endpoint.rsplit(":", 1)
    theirs = Redis(host=host, port=int(port), db=database, protocol=2, socket_timeout=60)
    theirs.response_callbacks.clear()
    return theirs
