"""`flo bench workflows` and `workflow-costs`."""

from pathlib import Path
from typing import Unpack

import click
import uvloop

from bench.commands.comparisons import ComparisonOptions, contest_options, hold_contest
from bench.commands.measurement import measurement
from bench.commands.options import (
    SecondsParam,
    chosen,
    cluster_of,
    cluster_options,
    keep,
    seconds_option,
)
from bench.harness.progress import ProgressLine
from bench.load.window import MeasurementWindow
from bench.workflows import deploys, waiting
from bench.workflows.systems import SYSTEMS
from bench.workflows.workloads import STEPS_BY_WORKLOAD, WORKLOADS

_PARTS = ("waiting", "deploys")


@measurement("workflows", "--systems flo --workloads steps")
@contest_options(SYSTEMS, WORKLOADS, MeasurementWindow(2.0, 1.0))
def workflows(**given: Unpack[ComparisonOptions]) -> None:
    """Compare workflow steps and events with DBOS, Temporal and Restate.

    \b
    steps   a workflow of ten actions, in the workflow's partition
    apart   the same with actions in another partition
    local   ten steps inside one function, each stored before the next
    start   a run without steps, whose caller waits for its result
    event   an event that starts a run, until that run is completed

    For the first three workloads, throughput counts steps and latency covers all ten. The other
    systems run as single nodes and are installed into separate environments on first use. DBOS
    needs initdb and postgres on the PATH, Temporal needs micromamba, and Restate needs npm.
    """
    if given["partitions"] == 1 and "apart" in given["workloads"]:
        raise click.UsageError(
            "the workload 'apart' needs at least two partitions: raise --partitions, or choose "
            "other --workloads"
        )
    if "restate" in given["systems"] and any("restate.workers=" in each for each in given["tune"]):
        raise click.BadParameter(
            "restate.workers cannot be changed: this benchmark runs Restate with one worker",
            param_hint="--tune",
        )
    hold_contest(SYSTEMS, given, STEPS_BY_WORKLOAD)


@measurement("workflow-costs", "--parts waiting --count 10000")
@click.option(
    "--parts",
    default="all",
    metavar="NAME,...",
    callback=chosen(_PARTS),
    help=f"Measurements to run, comma-separated: {', '.join(_PARTS)}.",
)
@click.option(
    "--count",
    type=click.IntRange(1, 10_000_000),
    default=100_000,
    metavar="N",
    help="Number of waiting workflows.",
)
@seconds_option(
    "--idle",
    SecondsParam(0.1, 3600),
    15.0,
    "Seconds to measure the idle cluster, both without and with waiting workflows.",
)
@click.option(
    "--kib",
    type=click.IntRange(1, 300),
    default=250,
    metavar="N",
    help="Size of each deployed workflow definition, 1 to 300 KiB.",
)
@click.option(
    "--rate", type=click.IntRange(200, 100_000), default=1000, metavar="N", help="Puts per second."
)
@seconds_option(
    "--seconds",
    SecondsParam(0.1, 600),
    3.0,
    "Duration of each put latency measurement, in seconds.",
)
@click.option(
    "--rounds",
    type=click.IntRange(1, 100),
    default=6,
    metavar="N",
    help="Number of measurements during deployments, each preceded by a baseline.",
)
@cluster_options
def workflow_costs(
    *,
    parts: tuple[str, ...],
    count: int,
    idle: float,
    kib: int,
    rate: int,
    seconds: float,
    rounds: int,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure what waiting workflows and deployments cost.

    \b
    waiting   log entries, CPU time, memory and disk space of an idle cluster
    deploys   the latency of puts while large files are deployed, and without
    """
    rows: list[dict[str, object]] = []
    for part in parts:
        progress = ProgressLine(waiting.PHASES if part == "waiting" else rounds)
        with cluster_of(nodes, partitions, directory, setting) as cluster:
            try:
                if part == "waiting":
                    idling = waiting.run_waiting(cluster, count, idle, progress.doing)
                    row, text = {"part": part, **idling}, waiting.table(idling)
                else:
                    plan = deploys.DeployPlan(kib << 10, rate, seconds, rounds)
                    puts = uvloop.run(deploys.run_deploys(cluster, plan, progress.doing))
                    row, text = {"part": part, **puts}, deploys.table(puts)
            finally:
                progress.clear()
        click.echo(f"\n{text}" if rows else text)
        rows.append(row)
    keep(json, rows)
