"""Starts nodes of a release, has them store all kinds of objects, and packs what they leave.

`make` runs this with the release's code. Of each cluster there are two files: `<name>.tar.xz` with
the data directories, and `<name>.jsonl` with what clients and nodes said just before the end.
"""

import asyncio
import json
import os
import runpy
import subprocess
import sys
import time
from pathlib import Path

import flo
from bench.harness.cluster_view import ask, leaders_of, wait_until_settled
from bench.harness.local_cluster import LocalCluster
from flo import EnqueueOptions, FloClient, FloError
from flo.wire.messages.core import ClusterStatusRequest
from tests.releases.seen import seen

PARTITIONS = 4
HERE = Path(__file__).parent
SMALL_LOG = {"FLO_WAL_SEGMENT_BYTES": "8MiB", "FLO_LIMITS_LOG_BYTES_MAX": "16MiB"}
"""So that a little traffic is enough for a snapshot."""
_SETTINGS = {"FLO_REDIS_CONFIRM_POPS": "true", "FLO_LIMITS_MEMORY_BYTES_MAX": "2000MiB"}
"""Since 0.18.0: only with these do Redis pops have tickets, and Redis writes a memory limit."""
_LOG_BYTES_AT_MOST = 200 << 20
_GARBAGE_S = 0.3
"""Entries that remove garbage follow each other faster than this."""


class Recording:
    """One cluster: what it was told, and what it said."""

    def __init__(self, release: str, name: str, cluster: LocalCluster) -> None:
        self._target = HERE / release / name
        # Failed runs store their tracebacks, so the path is relative, through a link of `make`.
        program = runpy.run_path(f"releases/{release}/write.py")
        self.write, self.end = program["write"], program["end"]
        self.change = program.get("change")
        self.return_from_copies = program.get("return_from_copies")
        self.cluster = cluster
        self._digests: dict[int, dict[int, str]] = {n: {} for n in range(cluster.partitions)}

    def note_digests(self, *nodes: int) -> bool:
        """Notes the digest of each replica's state, by the entry that it ends with; returns whether
        there was a new entry."""
        before = sum(map(len, self._digests.values()))
        for node in nodes:
            for partition in _held(self.cluster, node):
                known = self._digests[partition]
                request = ClusterStatusRequest(partition, digest=True)
                answer = json.loads(ask(self.cluster.client_ports[node], request).document)
                (row,) = answer["partitions"]
                digest = known.setdefault(row["applied_index"], row["digest"])
                assert digest == row["digest"], "the replicas differ"
        return sum(map(len, self._digests.values())) > before

    async def note_all(self, client: FloClient, told: dict[str, object], *nodes: int) -> None:
        """What a client reads, and the digests. The nodes are to be stopped soon after this."""
        # At once, while garbage is still being removed, and at the end.
        self.note_digests(*nodes)
        found = await seen(client, told["namespaces"], told["groups"])
        is_changing = True
        while is_changing:
            await asyncio.sleep(_GARBAGE_S)
            is_changing = self.note_digests(*nodes)
        document = {
            "at_ms": time.time_ns() // 1_000_000,
            "nodes": len(self.cluster.client_ports),
            "joined": sorted(getattr(self.cluster, "joined", ())),
            "partitions": self.cluster.partitions,
            "digests": self._digests,
            "told": told,
        }
        # One line for each thing.
        lines = [json.dumps(document), *(json.dumps([place, found[place]]) for place in found)]
        self._target.with_suffix(".jsonl").write_text("\n".join(lines) + "\n")

    def pack(self) -> None:
        """What the nodes have left. Holes stay holes: a log is mostly zeros."""
        folders = sorted(path.name for path in self.cluster.directory.glob("node-?"))
        same = ["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mtime=@0"]
        holes = ["--sparse", "--hole-detection=raw"]
        where = ["-C", str(self.cluster.directory), "-cJf", str(self._target) + ".tar.xz"]
        environment = {**os.environ, "XZ_OPT": "-9e"}
        subprocess.run(["tar", *same, *holes, *where, *folders], env=environment, check=True)


async def stopped(release: str) -> None:
    """One node with the usual log, stopped cleanly: its states are whole."""
    with LocalCluster(1, PARTITIONS) as cluster:
        recording = Recording(release, "stopped", cluster)
        async with _client(cluster) as client:
            told = await recording.write(client)
            told["open"] = await recording.end(client)
            await recording.note_all(client, told, 1)
            cluster.stop(1)
        recording.pack()


async def killed(release: str) -> None:
    """One node, killed: states older than the log, which begins with snapshots."""
    os.environ.update(SMALL_LOG)
    with LocalCluster(1, PARTITIONS) as cluster:
        recording = Recording(release, "killed", cluster)
        async with _client(cluster) as client:
            told = await recording.write(client)
            await _compact(client, cluster)
            told["open"] = await recording.end(client)
            await recording.note_all(client, told, 1)
            cluster.kill(1)
        recording.pack()


async def three(release: str) -> None:
    """Three nodes: one has had to take entries back; one is stopped, and behind the others."""
    os.environ.update(SMALL_LOG)
    with LocalCluster(3, PARTITIONS) as cluster:
        await wait_until_settled(cluster)
        recording = Recording(release, "three", cluster)
        async with _client(cluster) as client:
            told = await recording.write(client)
            await _compact(client, cluster)
            await _take_back(cluster, client)
            if recording.return_from_copies:  # Since 0.19.0.
                await recording.return_from_copies(cluster)
            recording.note_digests(1, 2, 3)
            cluster.stop(3)
            told["open"] = await recording.end(client)
            await recording.note_all(client, told, 1, 2)
            cluster.kill(1)
            cluster.kill(2)
        recording.pack()


async def changed(release: str) -> None:
    """One node that others have joined, all killed. Only for releases whose members can change."""
    os.environ.update(SMALL_LOG)
    with LocalCluster(1, PARTITIONS) as cluster:
        recording = Recording(release, "changed", cluster)
        if recording.change is None:
            return
        async with _client(cluster) as client:
            told = await recording.write(client)
            await recording.change(cluster, lambda: _compact(client, cluster))
            told["open"] = await recording.end(client)
            await recording.note_all(client, told, *cluster.client_ports)
            for node in cluster.client_ports:
                cluster.kill(node)
        recording.pack()


def _held(cluster: LocalCluster, node: int) -> list[int]:
    status = ask(cluster.client_ports[node], ClusterStatusRequest(None, digest=False))
    return [row["partition"] for row in json.loads(status.document)["partitions"]]


def _oldest_segment(cluster: LocalCluster) -> Path:
    return min(cluster.directory.glob("node-1/wal/*.segment"))


async def _compact(client: FloClient, cluster: LocalCluster) -> None:
    """Writes until the log has let its first segment go."""
    first, traffic = _oldest_segment(cluster), bytes(900 << 10)
    for _ in range(_LOG_BYTES_AT_MOST // len(traffic)):
        await client.queue.enqueue("traffic", traffic, EnqueueOptions(priority=1))
        (message,) = (await client.queue.dequeue("traffic")).messages
        await client.queue.ack("traffic", [message.seq])
        if _oldest_segment(cluster) != first:
            return
    raise RuntimeError("the log was not compacted")


async def _take_back(cluster: LocalCluster, client: FloClient) -> None:
    """A leader writes alone, which nobody commits, and comes back to others that went on."""
    alone = (await leaders_of(cluster))[0]
    others = [node for node in cluster.client_ports if node != alone]
    for node in others:
        cluster.kill(node)
    async with FloClient(f"127.0.0.1:{cluster.client_ports[alone]}", timeout_ms=700) as lonely:
        results = await asyncio.gather(
            *(lonely.kv.put(f"lonely:{n}", b"") for n in range(16)), return_exceptions=True
        )
    assert all(isinstance(result, FloError) for result in results)
    cluster.kill(alone)
    for node in others:
        cluster.start(node)
    for number in range(16):
        await client.kv.put(f"lonely:{number}", b"by the others")
    cluster.start(alone)
    await wait_until_settled(cluster)


def _client(cluster: LocalCluster) -> FloClient:
    return FloClient(cluster.endpoints, timeout_ms=30_000)


async def main(release: str) -> None:
    assert not Path(flo.__file__).is_relative_to(HERE.parents[1]), "this is the present code"
    os.environ.update(_SETTINGS)
    for recorded in (stopped, killed, three, changed):
        await recorded(release)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
