"""What a node reads and writes, and its start from a cold disk."""

import asyncio
import os
import time
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import NamedTuple

from bench.harness.cluster_view import replicas_of
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.tcp_stats import traffic_of

MB = 1_000_000
_GIVE_UP_S = 900.0


class IoCounters(NamedTuple):
    """MB since the process began. Traffic of connections that have ended counts as that of
    files."""

    read: float
    written: float
    from_disk: float


def io_of(cluster: MeasuredCluster, node: int) -> IoCounters:
    pid = cluster.processes[node].pid
    fields = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    received, sent = traffic_of(pid)
    read, written = int(fields["rchar"]) - received, int(fields["wchar"]) - sent
    return IoCounters(read / MB, written / MB, int(fields["read_bytes"]) / MB)


def drop_cache(folder: Path) -> None:
    """Removes the files of a stopped node from the page cache."""
    for path in filter(Path.is_file, folder.rglob("*")):
        with path.open("rb") as file:
            os.fsync(file)  # Dirty pages would stay.
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def fill_cache(folder: Path) -> None:
    """Reads the files of a node into the page cache, where a long time under load puts them."""
    for path in filter(Path.is_file, folder.rglob("*")):
        with suppress(FileNotFoundError), path.open("rb", buffering=0) as file:
            while file.read(1 << 20):
                continue


async def start_and_serve(cluster: MeasuredCluster, node: int) -> float:
    """The seconds until a stopped node is ready, and has applied what was committed before."""
    committed = {
        row["partition"]: row["commit_index"]
        for leader in set((await cluster.leaders()).values())
        for row in await asyncio.to_thread(replicas_of, cluster.client_ports[leader])
        if row["role"] == "leader"
    }
    begun = time.perf_counter()
    await asyncio.to_thread(cluster.start, node)
    while not await asyncio.to_thread(_serves, cluster.client_ports[node], committed):
        if cluster.processes[node].poll() is not None:
            raise RuntimeError(f"node {node} exited unexpectedly")
        if time.perf_counter() - begun > _GIVE_UP_S:
            raise RuntimeError(f"node {node} is not serving requests after {_GIVE_UP_S:g} s")
        await asyncio.sleep(0.1)
    return time.perf_counter() - begun


async def catch_up(cluster: MeasuredCluster, node: int) -> tuple[float, int]:
    """As `start_and_serve`; also returns for how many partitions the node received a copy."""
    starting = asyncio.create_task(start_and_serve(cluster, node))
    copies: set[Path] = set()
    while not starting.done():
        copies.update(cluster.data_dir(node).glob("snapshots/????/incoming*"))
        await asyncio.wait([starting], timeout=0.01)
    return starting.result(), len(copies)


def _serves(port: int, committed: dict[int, int]) -> bool:
    with suppress(OSError), closing(HTTPConnection("127.0.0.1", port, timeout=30)) as http:
        http.request("GET", "/ready")
        if http.getresponse().status == HTTPStatus.OK:
            applied = {row["partition"]: row["applied_index"] for row in replicas_of(port)}
            return all(applied.get(number, -1) >= index for number, index in committed.items())
    return False
