"""What 0.16.0 stored, and what level 19 added: the ranks of sorted sets, gaps in streams, marks in
lists, bitmaps, HyperLogLog, places, the choice of notifications, and requests in parts."""

import runpy
from pathlib import Path

from flo import FloClient

_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.16.0" / "write.py"))
_connect = runpy.run_path(str(Path(__file__).parents[1] / "0.10.0" / "write.py"))["_connect"]
change = _BEFORE["change"]
_SCRIPT = """
for _ = 1, 10001 do redis.call('INCR', 'scripted') end
redis.call('SET', 'large', string.rep('x', 3 * 1024 * 1024))
return redis.call('DEL', 'large')
"""


def _commands() -> list[list[str]]:
    members = " ".join(f"{n // 2} m{n:04}" for n in range(700))
    elements = " ".join(map(str, range(1200)))
    entries = ";".join(f"XADD x {n}-1 n {n}" for n in range(1, 41))
    text = (
        f"ZADD z {members}; ZPOPMIN z 20; ZREMRANGEBYLEX z [m0100 (m0120; ZINCRBY z 50 m0300;"
        "ZRANK z m0400; COPY z trimmed; ZREMRANGEBYRANK trimmed 5 -5;"
        f"RPUSH l {elements}; LREM l 1 300; LREM l -1 900; LINSERT l AFTER 600 in; LSET l 700 set;"
        f"{entries}; XGROUP CREATE x g 0; XREADGROUP GROUP g c COUNT 9 STREAMS x >;"
        "XDEL x 5-1 20-1 21-1 40-1; XTRIM x MAXLEN 34;"
        "SETBIT b 77 1; BITFIELD b OVERFLOW SAT INCRBY u16 #3 2; BITOP NOT c b;"
        f"PFADD p a b; PFADD many {elements}; PFMERGE merged p many;"
        "GEOADD g 13.36 38.11 a 15.08 37.5 b; GEORADIUS g 15 37 200 km STOREDIST distances;"
        "RPUSH ids 1 2; MSET w1 2 w2 1; SORT ids BY w* GET w* GET # STORE sorted"
    )
    return [line.split() for line in text.split(";")]


async def write(client: FloClient) -> dict:
    told = await _BEFORE["write"](client)
    async with _connect(client, 7) as theirs:
        await theirs.execute_command("CONFIG", "SET", "notify-keyspace-events", "Egx")
        for command in _commands():
            await theirs.execute_command(*command)
    async with _connect(client, "ranked") as theirs:
        await theirs.execute_command("SETBIT", "bits", 6, 1)
    return {**told, "namespaces": [*told["namespaces"], "ranked"]}


async def end(client: FloClient) -> object:
    """The last entries, which are applied again after a kill."""
    async with _connect(client, 8) as theirs, theirs.pipeline() as transaction:
        transaction.flushdb()
        transaction.set("large", b"0123456789" * 300_000).pfadd("seen", "large").delete("large")
        for command in _commands():
            transaction.execute_command(*command)
        for element in range(0, 1200, 100):
            transaction.lrem("l", 1, element)
        for _ in range(10_000):
            transaction.incr("count")
        transaction.delete("z")
        await transaction.execute()
        await theirs.eval(_SCRIPT, 0)
    return await _BEFORE["end"](client)
