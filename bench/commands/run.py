"""`flo bench run`."""

from dataclasses import replace
from pathlib import Path
from typing import cast

import click
import uvloop
from click.core import ParameterSource

from bench.commands.measurement import measurement
from bench.commands.options import (
    OUTSTANDING_MAX,
    VALUE_BYTES_MAX,
    chosen,
    cluster_of,
    cluster_options,
    keep,
    numbers,
    picture_option,
    told_in_a_sentence,
    window_of,
    window_options,
)
from bench.harness.existing_cluster import ExistingCluster
from bench.load.rows import Clients, ResultRow
from bench.load.workloads import ON_KEYS, WORKLOADS, MeasurableCluster
from bench.scenarios.plot_rows import draw_rows
from bench.scenarios.runner import BenchmarkPlan, run_plan
from flo.cli.common.settings import Settings, global_options, pass_settings

_OF_OWN_NODES = {
    "nodes": "--nodes",
    "partitions": "--partitions",
    "directory": "--dir",
    "setting": "--setting",
}
_EPILOG = "\b\nOperations:\n" + "\n".join(
    f"  {name:<10} {text}" for name, text in WORKLOADS.items()
)


@measurement("run", "--operations all --json new.json", epilog=_EPILOG, takes_host=True)
@click.option(
    "--operations",
    default="put,get",
    metavar="NAME,...",
    callback=chosen(list(WORKLOADS)),
    help="Operations to measure, comma-separated, from the list below; or all.",
)
@click.option(
    "--clients",
    default="leaders,spread",
    metavar="WHERE,...",
    callback=chosen(["leaders", "spread"]),
    help="Send requests to each partition's leader, or spread them over all nodes.",
)
@click.option(
    "--outstanding",
    default="1,64,512",
    metavar="N,...",
    callback=numbers(1, OUTSTANDING_MAX),
    help="Numbers of operations in flight, 1 to 4096; one result row for each.",
)
@click.option(
    "--value-bytes",
    default="128",
    metavar="N,...",
    callback=numbers(1, VALUE_BYTES_MAX),
    help="Value or payload sizes in bytes, up to 65536; each is measured separately.",
)
@click.option(
    "--keys",
    type=click.IntRange(100),
    metavar="N",
    help="Number of keys, messages or records to preload.  [default: 100000, but at most 256 "
    "MiB; more if consumers run out]",
)
@window_options
@cluster_options
@picture_option(
    "--plot", "Draw throughput, latency and cost over --outstanding, and throughput over time."
)
@global_options
def run(
    *,
    operations: tuple[str, ...],
    clients: tuple[str, ...],
    outstanding: tuple[int, ...],
    value_bytes: tuple[int, ...],
    keys: int | None,
    seconds: float,
    count: int | None,
    warmup: float,
    repetitions: int,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
    plot: Path | None,
) -> None:
    """Measure key-value, queue and stream operations.

    A closed loop keeps a fixed number of operations in flight. Each row shows throughput, latency,
    and CPU seconds per 1,000 operations, both for all nodes together and for the load generator on
    the same machine. `units` is the nodes' CPU time divided by that of a calibration loop (`unit
    s`), for comparing results across machines and runs. `others` is the number of cores that other
    processes used: results from a busy machine are not comparable.

    With --host, puts that cluster under full load instead of starting one; FLO_HOST and --config
    never select a cluster. Data is written under a random prefix in the namespace flo-bench (or
    --namespace) and deleted afterwards. Queues and streams need an API key with admin permission.
    """
    plan = BenchmarkPlan(
        operations,
        cast("tuple[Clients, ...]", clients),
        outstanding,
        value_bytes,
        keys,
        repetitions,
        window_of(seconds, count, warmup),
    )
    settings = click.get_current_context().ensure_object(Settings)
    if "client.host" in settings.flags:
        rows = _on_users_cluster(plan, json)
    else:
        if settings.key_flags or settings.config_file or settings.flags.keys() - {"client.format"}:
            raise click.UsageError(
                "client options such as an API key, TLS or --config apply only to a running "
                "cluster: name it with --host, or omit them"
            )
        with cluster_of(nodes, partitions, directory, setting) as cluster:
            rows = _measure(cluster, plan, json)
            memory = ", ".join(f"{mib:.0f}" for mib in cluster.private_mib())
            print(f"private memory of the nodes afterwards: {memory} MiB")
    if plot:
        draw_rows([("", rows)], plot)


def _measure(
    cluster: MeasurableCluster, plan: BenchmarkPlan, json: Path | None, **found: object
) -> list[ResultRow]:
    rows: list[ResultRow] = []

    def complete(row: ResultRow) -> None:
        rows.append(row)
        keep(json, rows, **found)

    uvloop.run(run_plan(cluster, plan, complete))
    return rows


@pass_settings
def _on_users_cluster(
    settings: Settings, plan: BenchmarkPlan, json: Path | None
) -> list[ResultRow]:
    ctx = click.get_current_context()
    for name, option in _OF_OWN_NODES.items():
        if ctx.get_parameter_source(name) is not ParameterSource.DEFAULT:
            raise click.UsageError(
                f"{option} applies only to nodes that the benchmark starts: omit either it or "
                "--host"
            )
    with (
        told_in_a_sentence(),
        ExistingCluster(settings, needs_admin=not ON_KEYS.issuperset(plan.operations)) as cluster,
    ):
        if not cluster.reaches_all:
            plan = replace(plan, clients=("spread",))
        print(cluster.description(), flush=True)
        shape = {"nodes": cluster.nodes, "partitions": cluster.partitions}
        return _measure(cluster, plan, json, host=settings.host, **shape)
