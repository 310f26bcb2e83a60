"""`flo bench failover`, `endurance` and `recovery`: what lasts, and what breaks."""

from pathlib import Path

import click
import uvloop

from bench.commands.measurement import measurement
from bench.commands.options import (
    OUTSTANDING_MAX,
    SecondsParam,
    check_page,
    cluster_of,
    cluster_options,
    keep,
    minutes_option,
    page_option,
    picture_option,
    seconds_option,
    value_bytes_option,
)
from bench.scenarios.endurance import run_endurance
from bench.scenarios.failover import run_failover
from bench.scenarios.plot import draw
from bench.scenarios.recovery import SCENARIOS, RecoveryPlan, run_recovery
from bench.scenarios.report import endurance_table, recovery_tables, write_between_marks


@measurement("failover", "--trials 3 --freeze")
@click.option("--trials", type=click.IntRange(1), default=10, metavar="N", help="Number of faults.")
@click.option(
    "--freeze",
    is_flag=True,
    help="Freeze the node with SIGSTOP instead of killing it, so that its connections stay open.",
)
@click.option(
    "--client",
    is_flag=True,
    help="Write through Flo's client, which connects directly to the node that fails.",
)
@cluster_options
def failover(
    *,
    trials: int,
    freeze: bool,
    client: bool,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure how long writes stall after a node is killed or frozen.

    Kills each node in turn with kill -9 and restarts it. Each trial reports the longest gap between
    acknowledged writes on any partition that the node led.
    """
    _needs_a_majority(nodes)
    with cluster_of(nodes, partitions, directory, setting) as cluster:
        keep(json, uvloop.run(run_failover(cluster, trials, freeze=freeze, client=client)))


@measurement("endurance", "--minutes 10 --json long.json")
@minutes_option("--minutes", 30.0, "Minutes of full load.")
@click.option(
    "--keys",
    type=click.IntRange(100),
    default=20_000,
    metavar="N",
    help="Number of keys that are written.",
)
@click.option(
    "--outstanding",
    type=click.IntRange(1, OUTSTANDING_MAX),
    default=256,
    metavar="N",
    help="Puts in flight, over all partitions.",
)
@value_bytes_option
@page_option
@picture_option("--plot", "Draw throughput, latency, memory and disk over time.")
@cluster_options
def endurance(
    *,
    minutes: float,
    keys: int,
    outstanding: int,
    value_bytes: int,
    page: Path | None,
    plot: Path | None,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure sustained writes at full load for several minutes.

    Throughput, latency, elections, and each node's memory and disk are sampled every second.
    """
    check_page(page, "endurance")
    with cluster_of(nodes, partitions, directory, setting) as cluster:
        rows = uvloop.run(
            run_endurance(
                cluster,
                minutes=minutes,
                keys=keys,
                value_bytes=value_bytes,
                outstanding=outstanding,
            )
        )
    keep(json, rows)
    table = endurance_table(rows)
    print(table)
    if page:
        write_between_marks(page, "endurance", table)
    if plot:
        draw(rows, plot)


@measurement("recovery", "--json recovery.json")
@click.argument("scenarios", nargs=-1, type=click.Choice(list(SCENARIOS)), metavar="[SCENARIO]...")
@click.option(
    "--keys",
    type=click.IntRange(100),
    default=RecoveryPlan.keys,
    metavar="N",
    help="Number of keys to preload.",
)
@click.option(
    "--rate",
    type=click.IntRange(1),
    default=RecoveryPlan.rate,
    metavar="N",
    help="Rate of the steady load, in requests per second.",
)
@click.option(
    "--missed-writes",
    type=click.IntRange(1),
    default=RecoveryPlan.missed_writes,
    metavar="N",
    help="Number of writes while the node is down, in the `missed` scenario.",
)
@seconds_option(
    "--window",
    SecondsParam(0, min_open=True),
    RecoveryPlan.window_s,
    "Seconds to measure before the failure and after the recovery.",
)
@value_bytes_option
@page_option
@cluster_options
def recovery(
    *,
    scenarios: tuple[str, ...],
    keys: int,
    rate: int,
    missed_writes: int,
    window: float,
    value_bytes: int,
    page: Path | None,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure how long a node takes to recover.

    Also measures the effect on the other nodes' clients, under a steady load.

    \b
    Scenarios (default: all):
      restart   the node is killed with kill -9 and restarted a few seconds later
      missed    the node misses many writes while it is down
      rebuild   the node's OS crashes; from level 17 on, this costs no more than a restart
      repair    the node's disk is lost
    """
    _needs_a_majority(nodes)
    check_page(page, "recovery")
    plan = RecoveryPlan(
        keys=keys,
        value_bytes=value_bytes,
        rate=rate,
        missed_writes=missed_writes,
        window_s=window,
    )
    with cluster_of(nodes, partitions, directory, setting) as cluster:
        rows = uvloop.run(run_recovery(cluster, plan, list(scenarios or SCENARIOS)))
    keep(json, rows)
    if page:
        write_between_marks(page, "recovery", recovery_tables(rows))


def _needs_a_majority(nodes: int) -> None:
    if nodes < 3:
        raise click.UsageError(
            "--nodes must be 3 or more, so that a majority survives the failure of one"
        )
