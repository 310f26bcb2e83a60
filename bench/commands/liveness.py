"""`flo bench liveness`."""

from itertools import product
from pathlib import Path

import click
import uvloop

from bench.commands.measurement import measurement
from bench.commands.options import (
    SecondsParam,
    chosen,
    keep,
    numbers,
    partitions_option,
    place_options,
    seconds_option,
    told_in_a_sentence,
)
from bench.liveness.cell import SYSTEMS, LivenessPlan
from bench.liveness.delays import InjectedDelays, why_no_slow_syncs
from bench.liveness.table import markdown, run_cells, verdicts
from bench.peers.etcd import ETCD


@measurement("liveness", "--systems flo --round-trips 150 --syncs 1,600")
@click.option(
    "--systems",
    default="all",
    metavar="NAME,...",
    callback=chosen(SYSTEMS),
    help=f"Systems to measure, comma-separated: {', '.join(SYSTEMS)}; or all.",
)
@click.option(
    "--round-trips",
    default="0,50,150,300",
    metavar="MS,...",
    callback=numbers(0, 1_000),
    help="Round-trip times to simulate between nodes, 0 to 1000 ms.",
)
@click.option(
    "--syncs",
    default="1,100,600,1200",
    metavar="MS,...",
    callback=numbers(1, 2_000),
    help="Delays to add to each disk sync, 1 to 2000 ms.",
)
@seconds_option(
    "--seconds",
    SecondsParam(0, 3600, min_open=True),
    LivenessPlan.seconds,
    "Seconds during which leader elections are counted.",
)
@seconds_option(
    "--warmup",
    SecondsParam(0, 3600),
    LivenessPlan.warmup_s,
    "Seconds of warm-up load before elections are counted.",
)
@click.option(
    "--jobs",
    type=click.IntRange(1, 32),
    default=8,
    metavar="N",
    help="Number of clusters to run in parallel, up to 32.",
)
@click.option(
    "--logs",
    type=click.Path(exists=True, file_okay=False, writable=True, path_type=Path),
    metavar="DIR",
    help="Copy the logs of all nodes to this directory.",
)
@partitions_option
@place_options
def liveness(
    *,
    systems: tuple[str, ...],
    round_trips: tuple[int, ...],
    syncs: tuple[int, ...],
    seconds: float,
    warmup: float,
    jobs: int,
    logs: Path | None,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Count elections and time a failover with slow networks and disks.

    Starts new three-node Flo and etcd clusters, with default settings, for each combination of
    round-trip time and sync delay. From startup, a proxy delays traffic between nodes and strace
    delays each fsync and fdatasync. Clients are not delayed. Use --dir /dev/shm to exclude the
    latency of the real disk.

    Once the cluster has settled, each Raft group receives four writes per second, through each node
    in turn. The table shows their median latency, and counts each new Raft term as an election.

    Then the node that leads the most groups is killed with kill -9, and each group receives a write
    every 50 ms. Failover ends when every group has acknowledged one. The target is 1 s + 6 round
    trips + 4 syncs. Missed targets are shown in bold and do not change the exit code. A cluster
    that has not settled within 60 s + 90 syncs is abandoned. On a busy machine, lower --jobs.
    """
    if "etcd" in systems and (reason := ETCD.missing()):
        raise click.ClickException(f"{reason}; or pass --systems flo")
    if reason := why_no_slow_syncs():
        raise click.ClickException(reason)
    cells = sorted({InjectedDelays(*each) for each in product(round_trips, syncs)})
    plan = LivenessPlan(seconds, warmup, partitions, setting, directory, logs)
    with told_in_a_sentence():
        rows = uvloop.run(run_cells(systems, cells, plan, jobs))
    keep(json, rows)
    print("\n".join([markdown(rows), "", *verdicts(rows)]))
