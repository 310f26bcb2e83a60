"""Runs a load beside a bystander, while a watchdog holds each node to a cap on its memory."""

import os
import socket
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http.client import HTTPException
from itertools import cycle
from pathlib import Path
from threading import Barrier, Event

from websockets.exceptions import WebSocketException

from bench.harness.footprint import resident_of
from bench.harness.local_cluster import LocalCluster
from bench.memory.clients import HOST, TIMEOUT_S
from bench.memory.loads import DATABASE_COUNT, LargeRequestLoad
from cluster.primitives.redis.running import homes
from flo.wire.messages.redis import DATABASES

_SAMPLE_S = 0.02
_LIST_S = 0.5
"""An engine may start late, or again."""
_BYSTANDER_PAUSE_S = 0.02
_AFTERWARDS_S = 1.0
"""Followers apply and store after the last reply."""


def prepare(cluster: LocalCluster, load: LargeRequestLoad) -> None:
    """Raises RuntimeError."""
    for number in range(load.preparations):
        if error := _call(cluster, load, number):
            raise RuntimeError(f"could not preload the data for the workload {load.name}: {error}")


def measure(
    cluster: LocalCluster, load: LargeRequestLoad, clients: int, cap_mib: int
) -> dict[str, object]:
    done, began = Event(), time.monotonic()
    start = Barrier(clients)

    def client(number: int) -> str:
        start.wait()
        return _call(cluster, load, number)

    with ThreadPoolExecutor(clients + 2) as pool:
        watchdog = pool.submit(_watch, cluster, cap_mib, done)
        bystander = pool.submit(_stand_by, cluster, done)
        try:
            errors = Counter(pool.map(client, range(clients)))
            seconds = time.monotonic() - began
            time.sleep(_AFTERWARDS_S)
        finally:
            done.set()
    times, failures = bystander.result()
    return {
        "served": errors.pop("", 0),
        "seconds": round(seconds, 1),
        "peak_mib": round(watchdog.result()),
        "killed": sum(each.poll() is not None for each in cluster.processes.values()),
        "p99_ms": round(1000 * sorted(times)[len(times) * 99 // 100]) if times else None,
        "bystander_calls": len(times),
        "bystander_errors": failures,
        "load_average": round(os.getloadavg()[0], 1),
        "refusals": dict(errors),
    }


def _call(cluster: LocalCluster, load: LargeRequestLoad, number: int) -> str:
    ports = list(cluster.client_ports.values())
    try:
        return load.call(ports[number % len(ports)], number)
    except (OSError, HTTPException, WebSocketException) as error:
        return type(error).__name__


def _watch(cluster: LocalCluster, cap_mib: int, done: Event) -> float:
    """The highest anonymous memory of a node with its engine. It kills a node above the cap."""
    peak = 0.0
    families, listed_at = _families(cluster), time.monotonic()
    while not done.wait(_SAMPLE_S):
        if time.monotonic() > listed_at + _LIST_S:
            families, listed_at = _families(cluster), time.monotonic()
        for node, pids in families.items():
            mib = sum(resident_of(pid).anonymous for pid in pids)
            peak = max(peak, mib)
            if mib > cap_mib:
                cluster.processes[node].kill()
    return peak


def _families(cluster: LocalCluster) -> dict[int, list[int]]:
    return {node: _family(each.pid) for node, each in cluster.processes.items()}


def _family(pid: int) -> list[int]:
    pids = [pid]
    for children in Path(f"/proc/{pid}/task").glob("*/children"):
        with suppress(OSError):
            pids += map(int, children.read_text().split())
    return pids


def _stand_by(cluster: LocalCluster, done: Event) -> tuple[list[float], int]:
    """Times and errors of small writes and reads, in another partition than the large databases."""
    partitions = [homes(cluster.partitions)[name] for name in DATABASES]
    database = max(
        n for n, each in enumerate(partitions) if each not in partitions[:DATABASE_COUNT]
    )
    requests = cycle((b"INCR small\r\n", b"STRLEN small\r\n"))
    times: list[float] = []
    failures = 0
    try:
        link = socket.create_connection((HOST, cluster.client_ports[1]), TIMEOUT_S)
        with link, link.makefile("rb") as replies:
            link.sendall(b"SELECT %d\r\n" % database)
            replies.readline()
            while not done.wait(_BYSTANDER_PAUSE_S):
                began = time.monotonic()
                link.sendall(next(requests))
                failures += not replies.readline().startswith(b":")
                times.append(time.monotonic() - began)
    except OSError:
        failures += 1
    return times, failures
