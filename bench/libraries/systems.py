"""The servers: both kinds answer `SENTINEL`, and can lose the one that they name."""

import asyncio
import socket
from collections.abc import Callable, Generator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from bench.harness.cluster_view import wait_until_settled
from bench.harness.local_cluster import free_ports
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.servers import ServerProcesses
from bench.libraries.program import MASTER
from bench.peers.redis import start_redis
from bench.peers.resp import encode

_DOWN_AFTER_MS = 1000


class SentinelServers(NamedTuple):
    sentinels: list[int]
    kill_master: Callable[[], None]


@contextmanager
def flo(directory: Path | None, settings: tuple[str, ...]) -> Generator[SentinelServers]:
    with MeasuredCluster(3, 8, directory, settings=settings) as cluster:
        asyncio.run(wait_until_settled(cluster))
        nodes = {port: node for node, port in cluster.client_ports.items()}
        yield SentinelServers(list(nodes), lambda: cluster.kill(nodes[master_port(min(nodes))]))


@contextmanager
def redis(directory: Path | None) -> Generator[SentinelServers]:
    """Three machines, each with a server that syncs every write and a Sentinel."""
    with ServerProcesses("redis", directory) as servers:
        ports = [start_redis(servers, "server-0", "--repl-diskless-sync", "no")]
        for n in (1, 2):
            ports += [
                start_redis(servers, f"server-{n}", "--replicaof", "127.0.0.1", str(ports[0]))
            ]
            servers.wait_for_text(f"server-{n}", "AOF rewrite finished successfully")
        sentinels = free_ports(3)
        for n, port in enumerate(sentinels):
            file = servers.directory / f"sentinel-{n}.conf"
            file.write_text(f"port {port}\nbind 127.0.0.1\n{sentinel_settings(ports[0])}\n")
            servers.start(f"sentinel-{n}", "redis-server", str(file), "--sentinel")
        for n, own in enumerate(sentinels):
            for other in {*sentinels} - {own}:
                servers.wait_for_text(f"sentinel-{n}", f" 127.0.0.1 {other} @ {MASTER}")

        def kill_master() -> None:
            n = ports.index(master_port(sentinels[0]))
            servers.kill(f"server-{n}")
            servers.kill(f"sentinel-{n}")

        yield SentinelServers(sentinels, kill_master)


def sentinel_settings(master: int) -> str:
    return (
        f"sentinel monitor {MASTER} 127.0.0.1 {master} 2\n"
        f"sentinel down-after-milliseconds {MASTER} {_DOWN_AFTER_MS}\n"
        f"sentinel failover-timeout {MASTER} {5 * _DOWN_AFTER_MS}"
    )


def master_port(sentinel: int) -> int:
    with (
        socket.create_connection(("127.0.0.1", sentinel), 30) as link,
        link.makefile("rb") as lines,
    ):
        link.sendall(encode(b"SENTINEL", b"get-master-addr-by-name", MASTER.encode()))
        if (first := lines.readline()) != b"*2\r\n":
            raise RuntimeError(f"Sentinel did not return a master address: {first!r}")
        return int([lines.readline() for _ in range(4)][-1])


def is_tilted(sentinel: int) -> bool:
    """After a freeze, Redis's Sentinel takes no part in failovers for 30 s."""
    with (
        socket.create_connection(("127.0.0.1", sentinel), 30) as link,
        link.makefile("rb") as lines,
    ):
        link.sendall(encode(b"INFO", b"sentinel"))
        if not (first := lines.readline()).startswith(b"$"):
            raise RuntimeError(f"Sentinel did not describe itself: {first!r}")
        return b"sentinel_tilt:1" in lines.read(int(first[1:]))
