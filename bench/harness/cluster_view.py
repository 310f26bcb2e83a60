"""Fetches the status of nodes over plain sockets."""

import asyncio
import json
import socket
from typing import NotRequired, TypedDict, cast

from bench.harness.local_cluster import LocalCluster
from flo.wire.connection import ClientConnection
from flo.wire.messages.core import Body, ClusterStatus, ClusterStatusRequest, Result
from flo.wire.messages.redis import DATABASES, TAG
from flo.wire.routing import partition_of
from flo.wire.status import Refusal


class ReplicaStatus(TypedDict):
    """One partition as one node sees it."""

    partition: int
    replicas: list[int]
    """The preferred leader first."""
    leader: int
    term: int
    role: str
    takes_part: bool
    learning: bool
    """True for a new copy until the partition's configuration names it."""
    votes: NotRequired[bool]
    """Releases before 0.12.0 do not tell it."""
    broken: str | None
    commit_index: int
    applied_index: int
    commands: int
    """Applied since its node started."""
    level: int
    posts: NotRequired[int | None]
    """Those that are not delivered yet."""
    digest: NotRequired[str | None]


class PartitionMove(TypedDict):
    """A partition that has not reached the plan; the lists have node ids."""

    partition: int
    voters: list[int]
    learners: list[int]
    planned: list[int]


class PlacementProgress(TypedDict):
    """How far the cluster is, as one node knows it."""

    version: int
    moving: list[PartitionMove]


def ask(port: int, body: Body, timeout_s: float = 30.0) -> Result:
    """One request to the node on `port`. RuntimeError when refused, OSError when unreachable."""
    codec = ClientConnection()
    _, frame = codec.request(body)
    with socket.create_connection(("127.0.0.1", port), timeout=timeout_s) as connection:
        connection.sendall(frame)
        while True:
            data = connection.recv(65536)
            if not data:
                raise ConnectionError(f"the node on port {port} closed the connection")
            for answer in codec.receive(data):
                if isinstance(answer.result, Refusal):
                    raise RuntimeError(answer.result.message)
                return answer.result


def replicas_of(port: int, timeout_s: float = 30.0) -> list[ReplicaStatus]:
    """The partitions as the node on `port` sees them. Raises as `ask` does."""
    status = cast(ClusterStatus, ask(port, ClusterStatusRequest(), timeout_s))
    return cast(list[ReplicaStatus], json.loads(status.document)["partitions"])


def plan_of(port: int, timeout_s: float = 30.0) -> PlacementProgress:
    """The plan as the node on `port` sees it. Raises as `ask` does."""
    status = cast(ClusterStatus, ask(port, ClusterStatusRequest(), timeout_s))
    return cast(PlacementProgress, json.loads(status.document)["plan"])


def digests_of(cluster: LocalCluster, partition: int) -> list[tuple[int, str | None]]:
    """The applied index and the digest of each replica of a partition. Raises as `ask` does."""
    request = ClusterStatusRequest(partition, digest=True)
    answers = [cast(ClusterStatus, ask(port, request)) for port in cluster.client_ports.values()]
    rows: list[ReplicaStatus] = [
        row for each in answers for row in json.loads(each.document)["partitions"]
    ]
    return [(row["applied_index"], row.get("digest")) for row in rows]


async def wait_until_founded(cluster: LocalCluster) -> None:
    """Returns when all nodes have met; before that, none may be stopped."""
    for port in cluster.client_ports.values():
        while not all(row["takes_part"] for row in await asyncio.to_thread(replicas_of, port)):
            await asyncio.sleep(0.02)


async def leaders_of(cluster: LocalCluster) -> dict[int, int]:
    """Partition to leading node; waits until every partition has one."""
    while True:
        leaders: dict[int, int] = {}
        for node, port in cluster.client_ports.items():
            if cluster.processes[node].poll() is not None:
                continue
            for replica in await asyncio.to_thread(replicas_of, port):
                if replica["role"] == "leader":
                    leaders[replica["partition"]] = node
        if len(leaders) == cluster.partitions:
            return leaders
        await asyncio.sleep(0.05)


async def wait_until_led(cluster: LocalCluster) -> None:
    """Returns once all nodes take part and every partition has a leader."""
    await wait_until_founded(cluster)
    await leaders_of(cluster)


async def wait_until_settled(cluster: LocalCluster) -> None:
    """Returns when all nodes take part and every partition is led by its preferred replica.

    After a start this may take seconds, and leaders known before that soon change.
    """
    await wait_until_founded(cluster)
    while not await asyncio.to_thread(_is_settled, cluster):
        await asyncio.sleep(0.1)


def _is_settled(cluster: LocalCluster) -> bool:
    """The leader's word counts: the order of the replicas changes while one is copied."""
    led = {
        row["partition"]
        for node, port in cluster.client_ports.items()
        for row in replicas_of(port)
        if row["role"] == "leader" and row["replicas"][0] == node
    }
    return len(led) == cluster.partitions


async def leader_of_database(cluster: LocalCluster, database: int) -> int:
    """The node that leads a numbered Redis database, once leadership has settled."""
    await wait_until_settled(cluster)
    return (await leaders_of(cluster))[partition_of(DATABASES[database], TAG, cluster.partitions)]
