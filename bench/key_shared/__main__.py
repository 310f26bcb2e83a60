"""What one busy key costs in a key-shared group, on one node with a worker of concurrency 10.

`python -m bench.key_shared RELEASE` (a commit, or the Python of another environment) runs the same
worker against a node of that release too. Each row is the median of three rounds.
"""

import asyncio
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import NamedTuple
from uuid import uuid4

import click

from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.releases import NoSuchProgramError, find_program
from flo import FloClient, GroupMode, StreamAppendOptions, StreamContext, StreamGroupCreateOptions

_ROUNDS = 3
_LIMIT_S = 60


class _Load(NamedTuple):
    name: str
    busy: int
    """Records of one key, which come first."""
    others: int
    """Keys with one record each. If there are any, the time ends when these are done."""
    handler_s: float


_LOADS = (
    _Load("one key, no work", 10_000, 0, 0),
    _Load("one key, 1 ms each", 1_000, 0, 0.001),
    _Load("3,000 keys, no work", 0, 3_000, 0),
    _Load("50 keys behind 200 of 10 ms", 200, 50, 0.01),
)


async def _fill(client: FloClient, stream: str, load: _Load) -> None:
    by_key = StreamGroupCreateOptions(mode=GroupMode.KEY_SHARED)
    await client.stream.group_create(stream, "group", by_key)
    busy = StreamAppendOptions(partition_key="busy")
    await client.stream.append_batch(stream, [b"busy"] * load.busy, busy)
    for start in range(0, load.others, 100):
        keys = [StreamAppendOptions(partition_key=str(start + n)) for n in range(100)]
        some = keys[: load.others - start]
        await asyncio.gather(*[client.stream.append(stream, b"", key) for key in some])


async def _round(cluster: MeasuredCluster, load: _Load) -> tuple[float, float]:
    """Returns the seconds until the awaited records are done, and the node's CPU seconds."""
    stream, done, left = uuid4().hex, asyncio.Event(), load.others or load.busy

    async def handle(ctx: StreamContext) -> None:
        nonlocal left
        if load.handler_s:
            await asyncio.sleep(load.handler_s)
        left -= bool(ctx.payload) != bool(load.others)
        if not left:
            done.set()

    host, port = cluster.addresses[1]
    async with FloClient(f"{host}:{port}") as client:
        await _fill(client, stream, load)
        worker = client.new_stream_worker(
            stream=stream, group="group", handler=handle, concurrency=10
        )
        began_s, cpu_s = time.perf_counter(), cluster.cpu_seconds()
        task = asyncio.create_task(worker.start())
        await asyncio.wait_for(done.wait(), _LIMIT_S)
        figures = time.perf_counter() - began_s, cluster.cpu_seconds() - cpu_s
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
    return figures


def _node(stack: ExitStack, scratch: Path, release: str | None) -> MeasuredCluster:
    cluster = MeasuredCluster(1, 1, scratch)
    if release is not None:
        try:
            cluster.programs[1] = find_program(release, scratch / "release")
        except NoSuchProgramError as error:
            raise click.BadParameter(str(error), param_hint="RELEASE") from error
    stack.enter_context(cluster)
    asyncio.run(wait_until_settled(cluster))
    return cluster


@click.command(help=__doc__)
@click.argument("release", required=False)
def main(release: str | None) -> None:
    with TemporaryDirectory(prefix="flo-bench-") as folder, ExitStack() as stack:
        releases = [None] if release is None else [release, None]
        nodes = [_node(stack, Path(folder), each) for each in releases]
        for load in _LOADS:
            rounds = [[asyncio.run(_round(node, load)) for node in nodes] for _ in range(_ROUNDS)]
            cells = [
                f"{median(took):6.2f} s, node {median(cpu):5.2f} s of CPU"
                for of_node in zip(*rounds, strict=True)
                for took, cpu in [zip(*of_node, strict=True)]
            ]
            click.echo(f"{load.name:<28} {' -> '.join(cells)}")


if __name__ == "__main__":
    main()
