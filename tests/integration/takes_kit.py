"""Blocking takes of each kind, on nodes with one partition."""

import asyncio
from functools import partial

from cluster import Limits
from cluster.levels import NEWEST
from cluster.storage.wal_config import WalConfig
from flo import Delivery, QueueConfigureOptions
from flo.wire.messages.action import ActionTaskPoll
from flo.wire.messages.group import GroupRead
from flo.wire.messages.queue import QueueDequeue
from flo.wire.messages.run import RunTaskPoll, ServedFunction
from tests.support.nodes import EmbeddedNodes
from tests.support.stable_clusters import ELECTION_TIMEOUT_MS
from tests.support.waiting import TIMEOUT_S, until

NS, VALUE, WAIT_MS = b"default", b"8675309", 20_000
"""The wait is shorter than any of the leases."""
TAKES = {
    "queue": QueueDequeue(NS, b"x", 1, WAIT_MS),
    "consumed": QueueDequeue(NS, b"x", 1, WAIT_MS),
    "group": GroupRead(NS, b"x", b"g", b"c", 1, WAIT_MS),
    "run": RunTaskPoll(NS, 0, (ServedFunction(b"x"),), b"w", wait_ms=WAIT_MS),
    "action": ActionTaskPoll(NS, b"w", (b"x",), WAIT_MS),
}


def cluster_of(directory, count):
    settings = {
        "election_timeout_ms": ELECTION_TIMEOUT_MS,
        "limits": Limits(connection_close_s=TIMEOUT_S),
        "wal": WalConfig(segment_bytes=5 << 20),
    }
    return EmbeddedNodes(directory, count, partition_count=1, replication=1, **settings)


async def prepare(node, kind):
    """Returns the function that adds `VALUE`."""
    client = node.client()
    await until(lambda: node._core.partitions[0].level == NEWEST)
    if kind == "group":
        await client.stream.group_create("x", "g")
        return partial(client.stream.append, "x", VALUE)
    if kind in ("run", "action"):
        await client.action.register("x")
        return partial(client.action.invoke, "x", VALUE)
    if kind == "consumed":
        await client.queue.configure("x", QueueConfigureOptions(delivery=Delivery.CONSUME))
    return partial(client.queue.enqueue, "x", VALUE)


def take(client, kind):
    return asyncio.create_task(
        client._open_caller().call(TAKES[kind], partition=0, wait_ms=WAIT_MS)
    )


async def until_parked(leader, kind):
    def is_parked():
        calls = leader._core.partitions[0].waiting._calls
        return any("b'x'" in repr(each._args) for each in calls)

    await until(is_parked, f"the take of the {kind} waits")
