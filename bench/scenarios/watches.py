"""Many prefix watches of one client, in Flo and in etcd, each with three nodes.

It prints the time to open them, the memory that they take, the delay from sending a put to its
watcher, and the servers' CPU time for puts of other keys, which sort between the prefixes. For
that, the cluster takes turns with a second one that has no watches. Flo's watcher is its Python
client, and etcd's a bare gRPC stream.
"""

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from operator import sub
from os import getpid
from pathlib import Path
from random import Random
from statistics import median, quantiles
from typing import TypeAlias

import click

from bench.harness.cluster_view import wait_until_settled
from bench.harness.footprint import resident_of
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.servers import ServerProcesses
from bench.load.frames import NAMESPACE
from bench.load.window import MeasurementWindow, WindowResult
from bench.peers.call_link import GrpcConnection, GrpcMethod
from bench.peers.closed_loop import close, connect
from bench.peers.etcd import ETCD, EtcdCluster
from bench.peers.http2 import message
from bench.peers.peer import ComparedCluster, LoadParameters
from bench.peers.protobuf import put_request
from bench.peers.watch_link import WatchConnection
from bench.scenarios.flo_peer import FloCluster
from bench.scenarios.results import header, save
from flo import FloClient

_CHANGES = 300
_PATIENCE_S = 120
_VALUE = bytes(100)

_Put: TypeAlias = Callable[[bytes], Awaitable[object]]
_Tell: TypeAlias = Callable[[], None]
_Watching: TypeAlias = Callable[[list[bytes], _Tell, _Tell], AbstractAsyncContextManager[_Put]]
"""Opens watches that tell when they have begun, and of each change; gives a function that puts."""


@asynccontextmanager
async def _flo_watches(
    endpoints: str, prefixes: list[bytes], on_created: _Tell, on_event: _Tell
) -> AsyncGenerator[_Put]:
    async def follow(prefix: bytes) -> None:
        async for change in client.kv.watch(prefix=prefix, tail=True, mark_current=True):
            (on_created if change.current else on_event)()

    async with FloClient(endpoints, namespace=NAMESPACE.decode()) as client:
        tasks = [asyncio.create_task(follow(each)) for each in prefixes]
        try:
            yield partial(client.kv.put, value=_VALUE)
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)


@asynccontextmanager
async def _etcd_watches(
    port: int, prefixes: list[bytes], on_created: _Tell, on_event: _Tell
) -> AsyncGenerator[_Put]:
    keys: list[bytes] = []
    requests = iter(lambda: message(put_request(keys.pop(), _VALUE)), None)

    class OnePut(GrpcConnection):
        def begin(self, count: int) -> None:
            super().begin(len(keys))

    async def put(key: bytes) -> None:
        keys.append(key)
        writer.begin(1)

    method = GrpcMethod(b"/etcdserverpb.KV/Put")
    (writer,) = await connect(port, [partial(OnePut, WindowResult(), requests, method)])
    (watcher,) = await connect(port, [partial(WatchConnection, on_created, on_event)])
    try:
        watcher.watch(prefixes)
        yield put
    finally:
        await close([writer, watcher])


def _memory_mib(cluster: ComparedCluster) -> tuple[float, float]:
    """Of all servers, and of this process."""
    servers = sum(resident_of(pid).anonymous for pid in cluster.pids())
    return servers, resident_of(getpid()).anonymous


async def _put_cpu_us(cluster: ComparedCluster) -> float:
    load = LoadParameters(64, MeasurementWindow(2.0, 0.3), len(_VALUE), keys_max=10_000)
    sample = await cluster.sample("put", load)
    return 1e6 * sample.server_cpu_s / len(sample.latencies)


async def _delays_ms(put: _Put, prefixes: list[bytes], changed: asyncio.Semaphore) -> list[float]:
    delays_ms: list[float] = []
    for prefix in Random(1).choices(prefixes, k=_CHANGES):
        began = time.perf_counter()
        putting = asyncio.ensure_future(put(prefix + b"name"))
        await changed.acquire()
        delays_ms.append(1000 * (time.perf_counter() - began))
        await putting
    return delays_ms


async def _measure(
    clusters: Sequence[ComparedCluster], watching: _Watching, count: int, rounds: int
) -> dict[str, object]:
    """`watching` is for the first cluster."""
    prefixes = [b"key-%012d/" % number for number in range(count)]
    created, changed = asyncio.Semaphore(0), asyncio.Semaphore(0)
    before, began = _memory_mib(clusters[0]), time.perf_counter()
    async with watching(prefixes, created.release, changed.release) as put:
        async with asyncio.timeout(_PATIENCE_S):
            for _ in prefixes:
                await created.acquire()
            open_s = time.perf_counter() - began
            click.echo(f"  opened in {open_s:.1f} s")
            servers, own = map(sub, _memory_mib(clusters[0]), before)
            click.echo(f"  memory: servers {servers:+.0f} MiB, this process {own:+.0f} MiB")
            delays_ms = await _delays_ms(put, prefixes, changed)
        p99 = quantiles(delays_ms, n=100)[-1]
        click.echo(f"  delay of a change: median {median(delays_ms):.1f} ms, p99 {p99:.1f} ms")
        # The first round creates the keys.
        _, *pairs = [[await _put_cpu_us(each) for each in clusters] for _ in range(1 + rounds)]
    watched, plain = map(median, zip(*pairs, strict=True))
    percents = [100 * (first / second - 1) for first, second in pairs]
    added = ", ".join(f"{each:+.0f} %" for each in percents)
    click.echo(f"  CPU of another put: {plain:.0f} µs, with watches {watched:.0f} µs ({added})")
    return {
        "watches": count,
        "open_s": open_s,
        "servers_mib": servers,
        "client_mib": own,
        "p50_ms": median(delays_ms),
        "p99_ms": p99,
        "added_cpu_percents": percents,
    }


@click.command(help=__doc__)
@click.option("--watches", type=click.IntRange(1, 50_000), default=10_000, show_default=True)
@click.option("--rounds", type=click.IntRange(1), default=5, show_default=True)
@click.option("--json", type=click.Path(dir_okay=False, path_type=Path), help="A results file.")
def main(watches: int, rounds: int, json: Path | None) -> None:
    if missing := ETCD.missing():
        raise click.ClickException(missing)
    click.echo("Flo")
    with MeasuredCluster(3, 8) as watched, MeasuredCluster(3, 8) as plain:
        asyncio.run(wait_until_settled(watched))
        flos = [FloCluster(each, "leaders") for each in (watched, plain)]
        watching = partial(_flo_watches, watched.endpoints)
        ours = asyncio.run(_measure(flos, watching, watches, rounds))
    with ServerProcesses("etcd") as first, ServerProcesses("etcd") as second:
        etcds = [EtcdCluster(first), EtcdCluster(second)]
        click.echo(f"etcd {etcds[0].version}")
        watching = partial(_etcd_watches, etcds[0].leader_port())
        theirs = asyncio.run(_measure(etcds, watching, watches, rounds))
    if json is not None:
        rows = [{"system": "flo", **ours}, {"system": "etcd", **theirs}]
        save(json, header("watches", {"watches": watches, "rounds": rounds}), rows)


if __name__ == "__main__":
    main()
