"""`flo bench redis` and `flo bench redis-failover`."""

import shutil
from functools import partial
from itertools import product
from pathlib import Path

import click

from bench.commands.measurement import measurement
from bench.commands.options import (
    chosen,
    keep,
    numbers,
    place_options,
    told_in_a_sentence,
    value_bytes_option,
    window_of,
    window_options,
)
from bench.commands.peers import complain, is_installed, turn_options
from bench.load.window import MeasurementWindow
from bench.resp.cross_check import cross_check
from bench.resp.failover import CLIENTS, measure
from bench.resp.load import OPERATIONS, PIPELINE
from bench.resp.systems import systems as all_systems
from bench.scenarios.peer_comparison import ComparisonCase, ComparisonPlan, run_beside

_CONNECTIONS_MAX = 1_000
"""Below the usual limit of open files."""


@measurement("redis", "--operations set,get --outstanding 64")
@click.option(
    "--systems",
    default="all",
    metavar="NAME,...",
    callback=chosen(list(all_systems())),
    help=f"Systems to measure, comma-separated: {', '.join(all_systems())}; flo is always "
    "measured.",
)
@click.option(
    "--operations",
    default="all",
    metavar="NAME,...",
    callback=chosen(list(OPERATIONS)),
    help=f"Operations to measure, comma-separated: {', '.join(OPERATIONS)}.",
)
@click.option(
    "--outstanding",
    default="1,64,512",
    metavar="N,...",
    callback=numbers(1, _CONNECTIONS_MAX),
    help=f"Numbers of commands in flight, 1 to {_CONNECTIONS_MAX}; one result row for each.",
)
@value_bytes_option
@partial(window_options, default=MeasurementWindow(seconds=1.25, warmup_s=0.25))
@turn_options
@place_options
def redis(
    *,
    systems: tuple[str, ...],
    operations: tuple[str, ...],
    outstanding: tuple[int, ...],
    value_bytes: int,
    seconds: float,
    count: int | None,
    warmup: float,
    repetitions: int,
    turn: float,
    retries: int | None,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure Redis commands on Flo and on Redis.

    Compares three Flo nodes, one Redis server that syncs every write, and Redis with a replica and
    WAIT 1, in alternating time slices as in `peers`. Each outstanding command has its own
    connection, except in pipelines. Takes about 8 minutes.
    """
    cases = tuple(
        ComparisonCase(operation, number)
        for operation, number in product(operations, outstanding)
        if operation != "pipeline" or number >= PIPELINE
    )
    if not cases:
        raise click.UsageError(f"a pipeline needs --outstanding {PIPELINE} or more")
    wanted = [each for name, each in all_systems(setting).items() if name in ("flo", *systems)]
    present = tuple(filter(is_installed, wanted))
    window = window_of(seconds, count, warmup)
    plan = ComparisonPlan(
        present, cases, value_bytes, repetitions, window, directory, turn, retries
    )
    with told_in_a_sentence():
        rows = run_beside(plan, complain, partial(keep, json))
        try:
            if not shutil.which("redis-benchmark"):
                complain("left out: redis-benchmark (Debian: apt-get install redis-tools)")
            elif any(row["system"] == "redis" for row in rows):
                cross_check(rows, window, directory)
        finally:
            keep(json, rows)


@measurement("redis-failover", "--clients redis-py,ioredis --trials 1")
@click.option(
    "--clients",
    default="all",
    metavar="NAME,...",
    callback=chosen(CLIENTS),
    help=f"Redis clients to test, comma-separated: {', '.join(CLIENTS)}.",
)
@click.option(
    "--trials",
    type=click.IntRange(1, 100),
    default=5,
    metavar="N",
    help="Number of node kills for each configuration.",
)
@place_options
def redis_failover(
    *,
    clients: tuple[str, ...],
    trials: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure how long Sentinel clients stall after kill -9 of their node.

    Each trial starts three new nodes and runs all clients concurrently. A second table shows the
    results with an API key and TLS. The clients are installed on first use. Takes about 2 minutes.
    """
    with told_in_a_sentence():
        keep(json, measure(clients, trials, directory, setting))
