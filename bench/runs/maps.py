"""Measures what a child of a map costs, and whether long maps and large values hold up their
partition. As a program, this module is the worker."""

import asyncio
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

import uvloop

from bench.harness.cluster_view import wait_until_settled
from bench.harness.footprint import resident_of
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.servers import ServerProcesses
from cluster.storage.wal_format import UNFINISHED_SUFFIX
from flo import App, Context, FloClient, Function
from flo.wire.run_terms import LARGE_DATA_BYTES_MAX

if TYPE_CHECKING:
    from os import stat_result

_PROBE_S = 0.02
_BLOCK = 512
_LARGE_CHILDREN = 14
"""With its input, their parent has 120 MiB."""
_COLUMNS = {
    "children": "children",
    "seconds": "s",
    "tasks": "parent's tasks",
    "worker_us": "worker µs/child",
    "log_bytes": "log bytes/child",
    "worker_mib": "worker MiB",
    "node_mib": "node MiB",
    "longest_put_ms": "longest put ms",
}

app = App(edition=2)


@app.function
async def double(number: int) -> int:
    return 2 * number


@app.function
async def small(ctx: Context, count: int) -> bool:
    return await ctx.map(double, range(count)) == list(range(0, 2 * count, 2))


@app.function
async def echo(data: bytes) -> bytes:
    return data


@app.function
async def large(ctx: Context, data: bytes) -> bool:
    return await ctx.map(echo, [data] * _LARGE_CHILDREN) == [data] * _LARGE_CHILDREN


class _LogMeter:
    """The bytes that a node has written to its log, which it allocates in whole segments."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._seen: dict[Path, stat_result] = {}
        self._stale: dict[Path, bytes] = {}
        """What recycled segments had when they got their names."""
        self.look()

    def look(self) -> None:
        """Remembers the segments, as compaction deletes or renames them."""
        with suppress(FileNotFoundError):
            for path in set(self._folder.iterdir()) - self._seen.keys():
                if path.name.endswith(UNFINISHED_SUFFIX):
                    continue
                found = path.stat()
                if any(found.st_ino == each.st_ino for each in self._seen.values()):
                    self._stale[path] = path.read_bytes()
                self._seen[path] = found
            self._seen |= {each: each.stat() for each in self._seen if each.exists()}

    def written(self) -> int:
        self.look()
        return sum(map(self._used, self._seen))

    def _used(self, path: Path) -> int:
        if not path.exists():
            return self._seen[path].st_size
        data = path.read_bytes()
        former = self._stale.get(path, b"").ljust(len(data), b"\0")
        blocks = range(0, len(data), _BLOCK)
        return _BLOCK * sum(data[at : at + _BLOCK] != former[at : at + _BLOCK] for at in blocks)


def run_maps(
    cluster: MeasuredCluster, counts: Sequence[int], *, has_large: bool
) -> list[dict[str, object]]:
    """Prints a table and returns its rows. Raises RuntimeError."""
    uvloop.run(wait_until_settled(cluster))
    cases: list[tuple[Function[Any, bool], object, int]] = [(small, it, it) for it in counts]
    if has_large:
        cases.append((large, b"x" * LARGE_DATA_BYTES_MAX, _LARGE_CHILDREN))
    print("values", *[f"{label:>9}" for label in _COLUMNS.values()], sep="  ")
    rows: list[dict[str, object]] = []
    for function, value, count in cases:
        with ServerProcesses("worker") as worker:
            worker.start("worker", sys.executable, "-m", __name__, cluster.endpoints)
            found = uvloop.run(_measure(cluster, worker, function, value, count))
        cells = [f"{found[name]:>{max(9, len(label))},}" for name, label in _COLUMNS.items()]
        print(f"{function.name:<6}", *cells, sep="  ", flush=True)
        rows.append({"values": function.name, **found})
    return rows


async def _measure(
    cluster: MeasuredCluster,
    worker: ServerProcesses,
    function: Function[Any, bool],
    value: object,
    count: int,
) -> dict[str, float]:
    node = min(cluster.client_ports)
    log = _LogMeter(cluster.data_dir(node) / "wal")
    # The puts have a connection of their own, so they wait for the partition alone.
    async with FloClient(cluster.endpoints) as client, FloClient(cluster.endpoints) as prober:
        await (await client.start(small, 10)).result(timeout=60)
        await prober.kv.put(function.name, b"")
        logged, used_s, begun_s = log.written(), worker.cpu_seconds(), time.monotonic()
        call = asyncio.create_task(_run(client, function, value))
        longest_s = node_mib = 0.0
        while not call.done():
            sent_s = time.monotonic()
            await prober.kv.put(function.name, b"")
            longest_s = max(longest_s, time.monotonic() - sent_s)
            node_mib = max(node_mib, resident_of(cluster.processes[node].pid).anonymous)
            log.look()
            worker.check_running()
            await asyncio.wait([call], timeout=_PROBE_S)
    return {
        "children": count,
        "seconds": round(time.monotonic() - begun_s, 1),
        "tasks": call.result(),
        "worker_us": round(1e6 * (worker.cpu_seconds() - used_s) / count),
        "log_bytes": (log.written() - logged) // count,
        "worker_mib": round(resident_of(worker.pids()[0]).peak),
        "node_mib": round(node_mib),
        "longest_put_ms": round(1000 * longest_s),
    }


async def _run(client: FloClient, function: Function[Any, bool], value: object) -> int:
    """Returns how often the run was taken."""
    run = await client.start(function, value)
    if not await run.result():
        raise RuntimeError("the map has returned wrong results")
    return (await run.status()).attempt


async def _work(endpoints: str) -> None:
    async with FloClient(endpoints) as client:
        await client.new_worker(app, concurrency=100).start()


if __name__ == "__main__":
    uvloop.run(_work(sys.argv[1]))
