"""What 0.11.0 stored, and what level 14 added: configuration entries in logs and snapshots, logs
that were dropped, the row of members, `replicas.json`, `members.json`, and nodes that joined."""

import runpy
import subprocess
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path

from bench.harness.local_cluster import LocalCluster

_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.11.0" / "write.py"))
write = _BEFORE["write"]
end = _BEFORE["end"]


async def change(cluster: LocalCluster, compact: Callable[[], Awaitable[None]]) -> None:
    """One node grows to three. After the snapshots, each partition loses a replica and keeps one
    without a vote."""
    for _ in range(2):
        cluster.start(cluster.add())
    _run(cluster, "wait")
    await compact()
    _run(cluster, "set", "replication=2", "node.3.zone=b", "--wait")


def _run(cluster: LocalCluster, *words: str) -> None:
    options = ("--host", cluster.endpoints, "--timeout", "120000")
    subprocess.run([sys.executable, "-m", "flo.cli", *options, "cluster", *words], check=True)
