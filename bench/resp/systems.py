"""The servers that are compared."""

import asyncio
from collections.abc import Generator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from bench.harness.cluster_view import leader_of_database
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.servers import ServerProcesses
from bench.peers.peer import ComparedSystem, version_of
from bench.peers.redis import REDIS, start_redis, start_with_replica
from bench.resp.load import OPERATIONS, Endpoint
from flo import __version__


def systems(settings: tuple[str, ...] = ()) -> dict[str, ComparedSystem]:
    """All of them by name; `settings` are for Flo's nodes."""
    # Redis does not end a script.
    ending = {name: text for name, text in OPERATIONS.items() if name != "set-endless"}
    found = (
        ComparedSystem(
            "flo",
            "three nodes, clients at the database's leader; a write is synced by a majority",
            OPERATIONS,
            lambda: None,
            partial(_flo, settings, at_leader=True),
        ),
        ComparedSystem(
            "flo-other",
            "three nodes, clients at a node that forwards to the leader",
            {name: OPERATIONS[name] for name in ("set", "get")},
            lambda: None,
            partial(_flo, settings, at_leader=False),
            clients="follower",
        ),
        ComparedSystem(
            "redis", REDIS.about, ending, REDIS.missing, partial(_redis, replicated=False)
        ),
        ComparedSystem(
            "redis-wait",
            "a primary and a replica over TLS, both appendfsync always; WAIT 1 follows each write",
            {name: text for name, text in ending.items() if name != "get"},
            REDIS.missing,
            partial(_redis, replicated=True),
        ),
    )
    return {each.name: each for each in found}


@contextmanager
def _flo(
    settings: tuple[str, ...], directory: Path | None, *, at_leader: bool
) -> Generator[Endpoint]:
    with MeasuredCluster(3, 8, directory, settings=settings) as cluster:
        leader = asyncio.run(leader_of_database(cluster, 0))
        node = leader if at_leader else leader % 3 + 1
        yield Endpoint(__version__, cluster.client_ports[node], cluster.cpu_seconds, cluster.pids)


@contextmanager
def _redis(directory: Path | None, *, replicated: bool) -> Generator[Endpoint]:
    with ServerProcesses("redis", directory) as servers:
        port = start_with_replica(servers) if replicated else start_redis(servers, "redis")
        version = version_of("redis-server", "--version")
        yield Endpoint(version, port, servers.cpu_seconds, servers.pids, waits=replicated)
