"""Makes `RELEASE/backup.tar.xz` with the present code: see README.md beside this."""

import asyncio
import json
import sys
import tarfile
import tempfile
from pathlib import Path

from flo import FloClient, PutOptions, StreamGroupCreateOptions
from flo.functions._store.gateway import Gateway
from flo.wire.messages.run import FunctionDefine, RunStart
from flo.wire.messages.run_ids import new_id
from tests.backup.client_kit import cluster_of, following
from tests.releases.export import export_of
from tests.releases.kept import HERE

_CENTURY_MS = 36_500 * 86_400_000


async def _write(client: FloClient, tag: str) -> None:
    """Nothing of it ends by itself, so it reads the same at any later time."""
    await client.kv.put("plain", tag.encode())
    await client.kv.put(f"lasting-{tag}", bytes(range(256)), PutOptions(ttl_ms=_CENTURY_MS))
    await client.kv.incr("counter")
    await client.with_namespace("заказы").kv.put(tag, b"elsewhere")
    await client.queue.enqueue("work", tag.encode())
    await client.stream.append("events", tag.encode())
    await client.stream.group_create("events", tag, StreamGroupCreateOptions())
    gateway = Gateway(client._open_caller, b"runs")
    await gateway.write(FunctionDefine(b"runs", 0, tag.encode()), 0)
    await gateway.write(RunStart(b"runs", new_id(0, 1, len(tag)), tag.encode(), b"input"), 0)
    await client.keys.create(tag, "write", namespace="shop", keep_open=True)


async def main(release: str) -> None:
    target = HERE / release / "backup.tar.xz"
    with tempfile.TemporaryDirectory() as name:
        folder, exports = Path(name), []
        async with (
            cluster_of(folder) as cluster,
            cluster.client() as client,
            following(cluster, folder / "backup") as follower,
        ):
            for tag in ("one", "second", "the-third"):
                await _write(client, tag)
                if len(exports) == 2:
                    follower._digests_at = 0.0  # The cut in the middle stays without digests.
                await follower.step()
                lines = [json.loads(line) for line in await export_of(client)]
                keys = [each.name for each in (await client.keys.list()).keys]
                exports.append({"at_ms": follower.cuts[-1].at_ms, "lines": lines, "keys": keys})
        (folder / "exports.json").write_text(json.dumps(exports))
        with tarfile.open(target, "x:xz") as packed:
            for each in ("backup", "exports.json"):
                packed.add(folder / each, each, filter=_anonymous)


def _anonymous(info: tarfile.TarInfo) -> tarfile.TarInfo:
    info.uid = info.gid = info.mtime = 0
    info.uname = info.gname = ""
    return info


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
