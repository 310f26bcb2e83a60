"""`flo bench overwrites`."""

import shutil
from pathlib import Path
from tempfile import gettempdir

import click

from bench.commands.measurement import measurement
from bench.commands.options import (
    KEYS_MAX,
    OUTSTANDING_MAX,
    SecondsParam,
    check_key_bytes,
    chosen,
    cluster_of,
    cluster_options,
    keep,
    rest_option,
    seconds_option,
    value_bytes_option,
)
from bench.harness.tables import TablePrinter
from bench.storage.nodes import MB
from bench.storage.overwrites import (
    COLUMNS,
    DISTRIBUTIONS,
    HOT_KEYS,
    VERSIONS,
    OverwritePlan,
    measure_overwrites,
)

_HISTORY_BYTES_MAX = 64 << 10
_ROW_BYTES, _DISK_FACTOR = 50, 2


@measurement("overwrites", "--keys 1000000 --history empty,off --distributions uniform --nodes 1")
@click.option(
    "--keys",
    type=click.IntRange(100, KEYS_MAX),
    default=100_000,
    metavar="N",
    help="Number of keys. Their values may have 256 MiB together.",
)
@click.option(
    "--distributions",
    default=",".join(DISTRIBUTIONS),
    metavar="NAME,...",
    callback=chosen(DISTRIBUTIONS),
    help="How keys are chosen, comma-separated: uniform, zipf (exponent 0.99), or hot (uniform "
    f"among {HOT_KEYS} keys).",
)
@click.option(
    "--history",
    default="full,off",
    metavar="NAME,...",
    callback=chosen(list(VERSIONS)),
    help="The keys' history at the start, comma-separated: full (each key is written 65 times), "
    "empty (once), or off (the namespace keeps none). Each gets a new cluster.",
)
@click.option(
    "--outstanding",
    type=click.IntRange(1, OUTSTANDING_MAX),
    default=512,
    metavar="N",
    help="Number of puts in flight.",
)
@value_bytes_option
@seconds_option("--seconds", SecondsParam(0, min_open=True), 30.0, "Seconds of load for each row.")
@rest_option
@cluster_options
def overwrites(
    *,
    keys: int,
    distributions: tuple[str, ...],
    history: tuple[str, ...],
    outstanding: int,
    value_bytes: int,
    seconds: float,
    rest: float,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure the disk writes and CPU time of an overwrite.

    Writes all keys, then overwrites random ones at the full rate. Bytes and CPU time are those of
    one node for one put, and include the stores that follow the last put. Takes about 10 minutes.
    """
    check_key_bytes(keys, value_bytes)
    plan = OverwritePlan(keys, distributions, value_bytes, outstanding, seconds, rest)
    tables = TablePrinter(len(history) * (1 + len(distributions)))
    versions = max(VERSIONS[each] for each in history)
    _check_space(directory or Path(gettempdir()), plan, nodes, versions)
    tables.say(f"nodes: {nodes}, partitions: {partitions}, values: {value_bytes} bytes")
    tables.begin(f"{keys:,} keys", COLUMNS)
    try:
        for each in history:
            with cluster_of(nodes, partitions, directory, setting) as cluster:
                measure_overwrites(cluster, plan, each, tables)
    finally:
        tables.progress.clear()
        keep(json, tables.rows)


def _check_space(parent: Path, plan: OverwritePlan, nodes: int, versions: int) -> None:
    row = plan.value_bytes + _ROW_BYTES
    per_key = row + min((versions - 1) * row, _HISTORY_BYTES_MAX)
    needed, free = _DISK_FACTOR * nodes * plan.keys * per_key, shutil.disk_usage(parent).free
    if free < needed:
        raise click.ClickException(
            f"the nodes need about {needed // MB:,} MB, but {parent} has {free // MB:,} MB "
            "free: pass fewer --keys or --nodes, or another --dir"
        )
