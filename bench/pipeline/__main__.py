"""Messages per second from a queue through a stream to counters: with `ctx.outbox`, and with
separate writes and acknowledgements. The two take turns on one cluster of four partitions."""

import asyncio
import time
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from uuid import uuid4

import click

from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from flo import FloClient, QueueContext, StreamContext

_COUNTERS = [f"count{number}" for number in range(16)]
_LIMIT_S = 300


async def _rate(client: FloClient, count: int, concurrency: int, *, is_exact: bool) -> float:
    """The time ends when the counters are complete. The tags keep the partitions alike."""
    run, left, handled = uuid4().hex, count, asyncio.Event()
    queue, stream = f"{{orders}}{run}", f"{{invoices}}{run}-stream"
    keys = [f"{{{name}}}{run}" for name in _COUNTERS]

    async def forward(ctx: QueueContext) -> None:
        if is_exact:
            ctx.outbox.stream.append(stream, ctx.payload)
        else:
            await client.stream.append(stream, ctx.payload)

    async def add(ctx: StreamContext) -> None:
        nonlocal left
        if is_exact:
            ctx.outbox.kv.incr(ctx.payload)
        else:
            await client.kv.incr(ctx.payload)
        left -= 1
        if not left:
            handled.set()

    await client.queue.enqueue_batch(queue, [keys[n % len(keys)] for n in range(count)])
    n = concurrency
    workers = (
        client.new_queue_worker(queue=queue, handler=forward, concurrency=n, batch_size=n),
        client.new_stream_worker(
            stream=stream, group="g", handler=add, concurrency=n, batch_size=n
        ),
    )
    began_s = time.perf_counter()
    async with asyncio.timeout(_LIMIT_S), asyncio.TaskGroup() as tasks:
        for worker in workers:
            tasks.create_task(worker.start())
        await handled.wait()
        total = 0
        while total < count:
            total = sum(each or 0 for each in await asyncio.gather(*map(client.kv.counter, keys)))
        took_s = time.perf_counter() - began_s
        for worker in workers:
            worker.stop()
    return count / took_s


async def _compare(cluster: MeasuredCluster, count: int, concurrency: int, rounds: int) -> None:
    await wait_until_settled(cluster)
    ratios: list[float] = []
    async with FloClient("{}:{}".format(*cluster.addresses[1])) as client:
        for number in range(rounds):
            rates: dict[bool, float] = {}
            for is_exact in (number % 2 == 0, number % 2 == 1):
                nodes_s, client_s = cluster.cpu_seconds(), time.process_time()
                rates[is_exact] = await _rate(client, count, concurrency, is_exact=is_exact)
                click.echo(
                    f"{'outbox' if is_exact else 'separate':<8} {rates[is_exact]:7.0f}/s; CPU per "
                    f"message: nodes {(cluster.cpu_seconds() - nodes_s) / count * 1e6:.0f} us, "
                    f"client {(time.process_time() - client_s) / count * 1e6:.0f} us"
                )
            ratios.append(rates[True] / rates[False])
    click.echo(f"median ratio {median(ratios):.2f}")


@click.command(help=__doc__, context_settings={"show_default": True})
@click.option("--nodes", type=click.IntRange(1), default=3, help="Nodes of the cluster.")
@click.option("--messages", type=click.IntRange(1), default=5000, help="Messages in each round.")
@click.option("--concurrency", type=click.IntRange(1, 100), default=10, help="Of each worker.")
@click.option("--rounds", type=click.IntRange(1), default=5, help="Rounds of each kind.")
def main(nodes: int, messages: int, concurrency: int, rounds: int) -> None:
    with (
        TemporaryDirectory(prefix="flo-bench-") as folder,
        MeasuredCluster(nodes, 4, Path(folder)) as cluster,
    ):
        asyncio.run(_compare(cluster, messages, concurrency, rounds))


if __name__ == "__main__":
    main()
