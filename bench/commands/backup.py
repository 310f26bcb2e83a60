"""`flo bench backup`."""

import asyncio
from pathlib import Path
from tempfile import TemporaryDirectory

import click
import uvloop

from bench.backup import sizes, under_load
from bench.backup.plan import BackupPlan
from bench.commands.measurement import measurement
from bench.commands.options import (
    VALUE_BYTES_MAX,
    SecondsParam,
    keep,
    minutes_option,
    place_options,
    seconds_option,
    told_in_a_sentence,
)
from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.tables import TablePrinter

_NODES, _PARTITIONS = 3, 8
_LOG_LINES = 3


@measurement("backup", "--keys 100000")
@click.option(
    "--keys",
    type=click.IntRange(1_000),
    default=BackupPlan.keys,
    metavar="N",
    help="Final number of keys.",
)
@click.option(
    "--value-bytes",
    type=click.IntRange(1, VALUE_BYTES_MAX),
    default=BackupPlan.value_bytes,
    metavar="N",
    help="Value size in bytes, up to 65536.",
)
@click.option(
    "--rate",
    type=click.IntRange(1, 100_000),
    default=BackupPlan.rate,
    metavar="N",
    help="Rate of the steady load, in puts per second.",
)
@click.option(
    "--repetitions",
    type=click.IntRange(1),
    default=BackupPlan.repetitions,
    metavar="N",
    help="Number of backups under load; also the maximum repetitions of each command without load.",
)
@seconds_option(
    "--window",
    SecondsParam(0.1),
    BackupPlan.window_s,
    "Seconds of each baseline measurement, with no backup running.",
)
@click.option(
    "--cuts",
    type=click.IntRange(1),
    default=BackupPlan.cuts,
    metavar="N",
    help="Number of restore points that `flo backup follow` creates, one per second.",
)
@click.option(
    "--repartition/--no-repartition",
    default=True,
    help="Also measure a restore into 16 partitions, which is the slowest step.",
)
@minutes_option("--minutes-max", 15.0, "Time limit for the whole benchmark, in minutes.")
@place_options
def backup(
    *,
    keys: int,
    value_bytes: int,
    rate: int,
    repetitions: int,
    window: float,
    cuts: int,
    repartition: bool,
    minutes_max: float,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure the effect of a backup on writers.

    Also measures the time and memory needed to create, check and restore a backup, with 10 % and
    100 % of --keys.
    """
    plan = BackupPlan(keys, value_bytes, rate, repetitions, window, cuts, repartition)
    tables = TablePrinter(sizes.steps_of(plan) + under_load.steps_of(plan))
    with told_in_a_sentence(), TemporaryDirectory(prefix="flo-bench-", dir=directory) as scratch:
        cluster = MeasuredCluster(_NODES, _PARTITIONS, Path(scratch), settings=setting, keep=True)
        # Not `with`, which promises to keep the directory after an error: it may have gigabytes.
        try:
            for node in cluster.client_ports:
                cluster.start(node)
            uvloop.run(_measure(cluster, plan, tables, minutes_max))
        except (RuntimeError, ConnectionError) as error:
            raise RuntimeError("\n".join([str(error), *last_words(cluster)])) from error
        finally:
            tables.progress.clear()
            cluster.__exit__(None, None, None)
            if tables.rows:
                keep(json, tables.rows)


async def _measure(
    cluster: MeasuredCluster, plan: BackupPlan, tables: TablePrinter, minutes_max: float
) -> None:
    tables.say(f"nodes: {_NODES}, partitions: {_PARTITIONS}, values of {plan.value_bytes} bytes")
    limit = asyncio.timeout(60 * minutes_max)
    try:
        async with limit:
            await wait_until_settled(cluster)
            puts = await sizes.measure_sizes(cluster, plan, tables)
            await under_load.measure_loaded(cluster, plan, puts, tables)
    except TimeoutError:
        if not limit.expired():
            raise RuntimeError("a node is not responding") from None
        raise click.ClickException(
            f"the benchmark timed out after {minutes_max:g} minutes: raise --minutes-max, lower "
            "--keys or --rate, or pass --no-repartition"
        ) from None


def last_words(cluster: MeasuredCluster) -> list[str]:
    return [
        f"{log.stem}: {line}"
        for log in sorted(cluster.directory.glob("node-*.log"))
        for line in log.read_text(errors="replace").splitlines()[-_LOG_LINES:]
    ]
