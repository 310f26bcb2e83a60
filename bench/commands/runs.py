"""`flo bench runs`, and the other commands that measure jobs and functions."""

from pathlib import Path
from typing import Unpack

import click

from bench.commands.comparisons import ComparisonOptions, contest_options, hold_contest
from bench.commands.measurement import measurement
from bench.commands.options import (
    SecondsParam,
    chosen,
    cluster_of,
    cluster_options,
    keep,
    numbers,
    seconds_option,
    told_in_a_sentence,
)
from bench.harness.isolated_env import NotInstalledError
from bench.load.window import MeasurementWindow
from bench.runs.comparison import WORKLOADS
from bench.runs.flow_control import RUNS_PER_KEY, run_flow_control
from bench.runs.maps import run_maps
from bench.runs.named_schedules import run_named_schedules
from bench.runs.run_search import FAILING_EVERY, run_finding
from bench.runs.sleepers import run_sleepers
from bench.runs.systems import SYSTEMS, ServerSetup
from bench.runs.tag_search import run_tag_search
from bench.workflows.agents import AGENT_SYSTEMS, run_agents


@measurement("runs", "--systems flo,celery --workloads job")
@contest_options(SYSTEMS, WORKLOADS, MeasurementWindow(3.0, 1.5))
def runs(**given: Unpack[ComparisonOptions]) -> None:
    """Compare jobs and functions with Celery and DBOS.

    The first run installs both from PyPI into separate environments. Celery needs redis-server on
    the PATH, and DBOS needs initdb and postgres. Both servers run as single nodes without
    replication. Among --systems, celery-flo is Celery on Flo, and celery-wait is Celery on Redis
    with a replica; flo uses `flo worker`, and flo-library uses client.new_worker. Only the last two
    support the CPU-bound workload `cpu`.
    """
    hold_contest(SYSTEMS, given, {})


@measurement("sleepers", "--count 10000")
@click.option(
    "--count",
    type=click.IntRange(1, 10_000_000),
    default=100_000,
    metavar="N",
    help="Number of sleeping runs.",
)
@seconds_option(
    "--idle",
    SecondsParam(0, 3600),
    20.0,
    "Seconds in which log entries are counted, with a worker and again without.",
)
@seconds_option(
    "--due-in",
    SecondsParam(0.1, 86_400),
    None,
    "Seconds from starting the last run until all runs wake up; estimated by default.",
)
@cluster_options
def sleepers(
    *,
    count: int,
    idle: float,
    due_in: float | None,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure many sleeping runs that wake at the same time.

    It shows their log entries and disk space while they sleep, and how long they take to wake.
    """
    with cluster_of(nodes, partitions, directory, setting) as cluster:
        row = run_sleepers(cluster, count, idle, due_in)
    keep(json, [row])


@measurement("maps", "--counts 1000,10000")
@click.option(
    "--counts",
    default="10000,100000",
    metavar="N,...",
    callback=numbers(1, 200_000),
    help="Numbers of values; each is one map.",
)
@click.option("--large", is_flag=True, help="Also map 14 values of 8 MiB, with results as large.")
@cluster_options
def maps(
    *,
    counts: tuple[int, ...],
    large: bool,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure long maps of child runs.

    It shows worker CPU and log bytes for each child, memory, and the slowest put to the partition.
    """
    with cluster_of(nodes, partitions, directory, setting) as cluster:
        rows = run_maps(cluster, counts, has_large=large)
    keep(json, rows)


@measurement("flow-control", "--waiting 100,10000")
@click.option(
    "--waiting",
    default="100,100000",
    metavar="N,...",
    callback=numbers(RUNS_PER_KEY**2, 10_000_000),
    help=f"Numbers of waiting runs; each key has {RUNS_PER_KEY}.",
)
@click.option(
    "--rates",
    default="10,200,1000",
    metavar="N,...",
    callback=numbers(1, 1000),
    help="Throttles, in runs per second.",
)
@seconds_option("--seconds", SecondsParam(0.1, 120), 4.0, "Approximate length of each measurement.")
@cluster_options
def flow_control(
    *,
    waiting: tuple[int, ...],
    rates: tuple[int, ...],
    seconds: float,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure throttles, and the cost of a run behind a backlog.

    It shows the rate that each throttle reaches, and the nodes' CPU time for a run of a function
    with a key, a throttle and a concurrency limit.
    """
    with cluster_of(nodes, partitions, directory, setting) as cluster:
        rows = run_flow_control(cluster, waiting, rates, seconds)
    keep(json, rows)


@measurement("agent", "--systems flo,temporal")
@click.option(
    "--systems",
    default="flo",
    callback=chosen(AGENT_SYSTEMS),
    metavar="NAMES",
    help="Some of flo, flo-replay and temporal, with commas between them; or all.",
)
@click.option(
    "--turns",
    default="100,1000",
    callback=numbers(1, 4000),
    metavar="N,...",
    help="Number of turns of each measured run.",
)
@cluster_options
def agent(
    *,
    systems: tuple[str, ...],
    turns: tuple[int, ...],
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure the cost of each turn of an agent that waits.

    It shows the worker's CPU time and memory, and the bytes in the log. flo sets cached_runs, and
    flo-replay does not. The first run of temporal installs its SDK from PyPI, and its server from
    conda-forge with micromamba.
    """
    try:
        with told_in_a_sentence():
            rows = run_agents(systems, turns, ServerSetup(directory, nodes, partitions, setting))
    except NotInstalledError as error:
        raise click.ClickException(str(error)) from error
    keep(json, rows)


@measurement("find", "--count 10000")
@click.option(
    "--count",
    type=click.IntRange(FAILING_EVERY, 10_000_000),
    default=100_000,
    metavar="N",
    help="Number of finished runs to create; one in ten is a failed run.",
)
@cluster_options
def find(
    *,
    count: int,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure the search for runs, and a bulk retry.

    It shows the time to find one run by its key, and the time and memory of one flo run retry for
    all failed runs.
    """
    with cluster_of(nodes, partitions, directory, setting) as cluster:
        row = run_finding(cluster, count)
    keep(json, [row])


@measurement("tags", "--count 10000")
@click.option(
    "--count",
    type=click.IntRange(200, 10_000_000),
    default=100_000,
    metavar="N",
    help="Number of runs to create.",
)
@cluster_options
def tags(
    *,
    count: int,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure searches by rare and common tags among many runs."""
    with cluster_of(nodes, partitions, directory, setting) as cluster:
        rows = run_tag_search(cluster, count)
    keep(json, rows)


@measurement("schedules", "--count 1000")
@click.option(
    "--count",
    type=click.IntRange(1, 100_000),
    default=10_000,
    metavar="N",
    help="Number of schedules to create.",
)
@cluster_options
def schedules(
    *,
    count: int,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure many schedules that are created at run time, and are all due at once."""
    with cluster_of(nodes, partitions, directory, setting) as cluster:
        row = run_named_schedules(cluster, count)
    keep(json, [row])
