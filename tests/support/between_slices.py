"""Catches a real node between two slices of a store."""

import asyncio
import os
import signal

from bench.harness.local_cluster import LocalCluster
from cluster.state.store import UNFINISHED_KEY, Table
from cluster.storage.lmdb_store import read_copy


def is_between_slices(cluster: LocalCluster, node: int) -> bool:
    """Whether a state file has only a part of a store. The node must stand still, or have ended."""
    for file in (cluster.directory / f"node-{node}").glob("state/*/data.mdb"):
        with read_copy(file) as txn:
            if txn.get(Table.META, UNFINISHED_KEY) is not None:
                return True
    return False


async def freeze_between_slices(cluster: LocalCluster, node: int) -> None:
    """The node stands still afterwards, until it gets SIGCONT or is killed."""
    process = cluster.processes[node]
    async with asyncio.timeout(60):
        while True:
            process.send_signal(signal.SIGSTOP)
            changes = os.WSTOPPED | os.WEXITED | os.WNOWAIT
            await asyncio.to_thread(os.waitid, os.P_PID, process.pid, changes)
            if is_between_slices(cluster, node):
                return
            process.send_signal(signal.SIGCONT)
            await asyncio.sleep(0.01)
