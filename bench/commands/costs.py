"""`flo bench idle`, `client-cost` and `queue-length`."""

from pathlib import Path

import click
import uvloop

from bench.commands.measurement import measurement
from bench.commands.options import (
    OUTSTANDING_MAX,
    SecondsParam,
    cluster_of,
    cluster_options,
    keep,
    numbers,
    repetitions_option,
    seconds_option,
    value_bytes_option,
)
from bench.scenarios.client_cost import run_client_cost
from bench.scenarios.idle import run_idle
from bench.scenarios.queue_length import QueueLengthPlan, run_queue_length


@measurement("idle", "--partitions 64 --seconds 10")
@seconds_option(
    "--seconds", SecondsParam(0, min_open=True), 20.0, "Duration of the measurement, in seconds."
)
@seconds_option(
    "--settle",
    SecondsParam(0),
    8.0,
    "Seconds to let the nodes settle before the measurement.",
)
@cluster_options
def idle(
    *,
    seconds: float,
    settle: float,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure the CPU time of idle nodes."""
    with cluster_of(nodes, partitions, directory, setting) as cluster:
        keep(json, uvloop.run(run_idle(cluster, settle_s=settle, seconds=seconds)))


@measurement("client-cost", "--repetitions 1")
@click.option(
    "--operations",
    type=click.IntRange(10),
    default=10_000,
    metavar="N",
    help="Number of operations in the concurrent test; the single-task test runs a tenth as many.",
)
@repetitions_option
@cluster_options
def client_cost(
    *,
    operations: int,
    repetitions: int,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure the CPU time of clients.

    Compares Flo's client with the upstream SDK and redis-py. The first run installs these from PyPI
    into separate environments, and redis-py needs a redis-server.
    """
    with cluster_of(nodes, partitions, directory, setting) as cluster:
        rows = run_client_cost(cluster, operations=operations, repetitions=repetitions)
    keep(json, rows)


@measurement("queue-length", "--lengths 1000,100000")
@click.option(
    "--lengths",
    default="1000,1000000",
    metavar="N,...",
    callback=numbers(1, 100_000_000),
    help="Queue lengths in messages. The first is measured alone, then all are measured in turn.",
)
@click.option(
    "--outstanding",
    type=click.IntRange(1, OUTSTANDING_MAX),
    default=QueueLengthPlan.outstanding,
    metavar="N",
    help="Operations in flight.",
)
@seconds_option(
    "--seconds",
    SecondsParam(0, min_open=True),
    QueueLengthPlan.seconds,
    "Duration of each measurement, in seconds.",
)
@seconds_option(
    "--warmup",
    SecondsParam(0),
    QueueLengthPlan.warmup_s,
    "Seconds of warm-up load before the measurement.",
)
@value_bytes_option
@repetitions_option
@cluster_options
def queue_length(
    *,
    lengths: tuple[int, ...],
    outstanding: int,
    seconds: float,
    warmup: float,
    value_bytes: int,
    repetitions: int,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Compare the throughput of long and short queues.

    Dequeues and acknowledges messages at each of --lengths, refilling the queue at the same rate.
    """
    plan = QueueLengthPlan(
        lengths=lengths,
        payload_bytes=value_bytes,
        outstanding=outstanding,
        warmup_s=warmup,
        seconds=seconds,
        repetitions=repetitions,
    )
    with cluster_of(nodes, partitions, directory, setting) as cluster:
        rows = uvloop.run(run_queue_length(cluster, plan))
    keep(json, rows)
