"""What 0.3.0 stored, and in namespaces of their own what level 6 added: marked counters, bounds of
histories, deleted ranges and queues, quoted paths, locks, and an import of counters."""

import runpy
from pathlib import Path

from flo import FloClient, NamespaceConfigureOptions

_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.3.0" / "write.py"))
SPACE, COPY = "bounded", "bounded-copy"

end = _BEFORE["end"]


async def write(client: FloClient) -> dict[str, object]:
    """Writes everything but what `end` does; returns what a reader has to know."""
    told = await _BEFORE["write"](client)
    await client.namespaces.configure(SPACE, NamespaceConfigureOptions(history_bytes=1000))
    there = client.with_namespace(SPACE)
    await _keys(there)
    for name in ("deleted", "again"):
        for payload in (b"leased", b"ready"):
            await there.queue.enqueue(name, payload)
        await there.queue.dequeue(name)
        await there.queue.delete(name, force=True)
    await there.queue.enqueue("again", b"of the second")
    moved = [{**each, "namespace": COPY} async for each in client.export(SPACE)]
    assert not (await client.import_objects(moved, source=SPACE)).problems
    return {**told, "namespaces": [*told["namespaces"], SPACE, COPY]}


async def _keys(client: FloClient) -> None:
    kv = client.kv
    for number in range(10):
        await kv.put("long", b"%300d" % number)
        await kv.incr("counter")
        await kv.put(f"range:{number}", b"gone")
    await kv.delete_prefix("range:")
    await kv.put("hosts", {"db.example.com": 1})
    await kv.json_set("hosts", "$['db.example.com']", b"2")
    async with client.lock("report") as lock:
        await kv.put("token", str(lock.token))
