"""A cluster of 0.9.0 that runs this release, before and after its level is raised; and the Redis
keys that 0.10.0 has left."""

import pytest
from redis import ResponseError
from redis.asyncio import Redis

from cluster.levels import SCRIPTS
from flo import FloError
from tests.integration.kit import eventually
from tests.releases.export import export_of
from tests.releases.kept import HERE, HeldClock, Kept, running, tables_of

UNKNOWN = (
    *("HSET k a 1", "SADD k a", "RPUSH k a", "XADD k * a 1", "XGROUP CREATE k g $ MKSTREAM"),
    *("ZUNIONSTORE k 1 z", "ZMPOP 1 z MIN", "SORT z ALPHA STORE k"),
)
"""These reach the log, where 0.9.0 has the same reply for them."""
NEW = (
    *("EVAL return(redis.call('SET','k',1)) 0", f"EVALSHA {'0' * 40} 0", "SCRIPT LOAD return(1)"),
    *("BZPOPMIN z 0", "XREADGROUP GROUP g c BLOCK 0 STREAMS k >"),
    *("BLPOP k 0", "BLMOVE k l LEFT LEFT 0", "BZPOPMIN k 0"),
)
ELEMENT = {"type": "element", "namespace": "redis0", "key": "{.}imported", "value": "a"}


def connect(node, database=0):
    url = f"redis://{node.config.client_address}/{database}"
    return Redis.from_url(url, protocol=2, socket_timeout=30, retry=None)


def data_of(node):
    """All tables but those in which a connection leaves its session and its replies."""
    return [
        [row for row in tables_of(each.replica) if row[0] not in ("META", "SESSIONS", "RESULTS")]
        for each in node.partitions.values()
    ]


async def test_what_is_new_is_refused_until_the_level_is_raised(tmp_path):
    kept = Kept(HERE / "0.9.0" / "stopped", tmp_path)
    async with running(kept, HeldClock(kept.at_ms)) as (client, (node,)), connect(node) as theirs:
        assert await theirs.zcard("z")
        exported, tables = await export_of(client), data_of(node)
        for commands, remedy in ((UNKNOWN, "finish the upgrade"), (NEW, r"0\.10\.0")):
            for command in commands:
                with pytest.raises(ResponseError, match=remedy):
                    await theirs.execute_command(*command.split())
        with pytest.raises(ResponseError, match=r"0\.10\.0"):
            await theirs.pipeline().set("k", 1).eval("return 1", 0).execute()
        with pytest.raises(ResponseError, match=r"0\.10\.0"):
            await theirs.pipeline().set("k", 1).hset("h", "a", 1).execute()
        with pytest.raises(FloError, match=r"0\.10\.0"):
            await client.import_objects([ELEMENT], source="list")
        assert (await export_of(client), data_of(node)) == (exported, tables)
        assert await theirs.set("works", 1)
    async with running(kept, HeldClock(kept.at_ms), level_wait_s=0) as (client, (node,)):

        async def is_raised():
            return all(each.replica.level >= SCRIPTS for each in node.partitions.values())

        await eventually("the level is raised", is_raised)
        await client.import_objects([ELEMENT], source="list")
        async with connect(node) as theirs:
            assert await theirs.eval("return redis.call('RPUSH', 'imported', 'b')", 0) == 2
            assert await theirs.blpop("imported", 0) == (b"imported", b"a")


async def test_redis_clients_go_on_with_what_the_release_has_left(tmp_path):
    kept = Kept(HERE / "0.10.0" / "killed", tmp_path)
    async with running(kept, HeldClock(kept.at_ms)) as (_, (node,)), connect(node, 4) as theirs:
        assert await theirs.evalsha(kept.told["script"], 3, "s", "t2", "x", "again") == 0
        assert await theirs.hmget("h", ["a", b"\xff"]) == [b"8", b"\0"]
        assert await theirs.lrange("l", 1, -1) == [b"A", b"b"]
        assert await theirs.blpop("jobs", 0) == (b"jobs", b"second")
        assert (await theirs.xautoclaim("x", "workers", "new", 0, justid=True)) == [b"2-1", b"4-1"]
