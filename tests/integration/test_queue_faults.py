"""Queues, streams and groups under load while one node after another is killed: everything that
their clients were told adds up.
"""

import asyncio
import signal
from random import Random

from bench.chaos.loads.callers import LoadClient
from bench.chaos.loads.queue_accounts import (
    DeliveryHistory,
    DeliveryTarget,
    QueueTarget,
    StreamTarget,
)
from bench.chaos.loads.queue_load import QueueTraffic
from bench.chaos.loads.queue_verdict import collect, judge_traffic, reading
from bench.harness.cluster_view import leaders_of
from bench.harness.local_cluster import LocalCluster
from flo import FloClient
from flo.wire.routing import partition_of, stream_home
from tests.chaos.evidence import check_evidence, check_logs
from tests.integration.kit import check_replicas_agree

_DEFAULT_NAMESPACE = b"default"
_PATIENT_MS, _HASTY_MS = 30_000, 50
"""Time-outs of clients. The hasty one is often left without a response while nobody leads."""


async def kill_leader(cluster: LocalCluster, account: DeliveryHistory, load: QueueTraffic) -> None:
    """kill -9 of the node that leads where the account is; it comes back after a while."""
    home = stream_home(account.target.name.encode())
    partition = partition_of(_DEFAULT_NAMESPACE, home, cluster.partitions)
    node = (await leaders_of(cluster))[partition]
    process = cluster.processes[node]
    await asyncio.to_thread(cluster.kill, node)
    assert process.returncode == -signal.SIGKILL
    async with asyncio.timeout(60):
        leader = (await leaders_of(cluster))[partition]
    assert leader != node, "the fault did not take effect"
    await load.more(5)
    await asyncio.to_thread(cluster.start, node)


async def run(cluster: LocalCluster, faults: int) -> None:
    targets: list[DeliveryTarget] = [
        QueueTarget("queue-0"),
        QueueTarget("queue-1"),
        StreamTarget("stream-0"),
        StreamTarget("stream-1"),
    ]
    load = QueueTraffic(targets, Random())
    async with (
        FloClient(cluster.endpoints, timeout_ms=_PATIENT_MS) as client,
        FloClient(cluster.endpoints, timeout_ms=_HASTY_MS) as hasty,
        reading(client, load.readers),
    ):
        async with load.running([LoadClient(client), LoadClient(hasty)]):
            await load.more(5)
            for number in range(faults):
                await kill_leader(cluster, load.accounts[number % len(load.accounts)], load)
                await load.more(5)
        logs = await collect(load, [LoadClient(client)])
    found = judge_traffic(load, logs)
    for account in load.accounts:
        check_evidence(account, found[account.target.name], faults)
    unanswered = sum(each.counts["unknown"] + each.counts["refused"] for each in load.accounts)
    assert unanswered, "every call was answered"
    await check_replicas_agree(cluster)
    check_logs(cluster.directory)


async def test_nodes_are_killed(cluster: LocalCluster) -> None:
    await run(cluster, faults=4)
