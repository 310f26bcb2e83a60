"""`flo bench liveness`."""

from itertools import product
from pathlib import Path

import click
import uvloop

from bench.commands.measurement import measurement
from bench.commands.options import (
    Seconds,
    chosen,
    keep,
    numbers,
    partitions_option,
    place_options,
    seconds_option,
    told_in_a_sentence,
)
from bench.liveness.cell import SYSTEMS, Plan
from bench.liveness.delays import Conditions, why_no_slow_syncs
from bench.liveness.table import markdown, run_cells, verdicts
from bench.peers.etcd import ETCD


@measurement("liveness", "--systems flo --round-trips 150 --syncs 1,600")
@click.option(
    "--systems",
    default="all",
    metavar="NAME,...",
    callback=chosen(SYSTEMS),
    help=f"Some of {', '.join(SYSTEMS)}; or all.",
)
@click.option(
    "--round-trips",
    default="0,50,150,300",
    metavar="MS,...",
    callback=numbers(0, 1_000),
    help="Between any two nodes, 0 to 1000.",
)
@click.option(
    "--syncs",
    default="1,100,600,1200",
    metavar="MS,...",
    callback=numbers(1, 2_000),
    help="Added to each sync of the disk, 1 to 2000.",
)
@seconds_option(
    "--seconds", Seconds(0, 3600, min_open=True), Plan.seconds, "In which elections are counted."
)
@seconds_option("--warmup", Seconds(0, 3600), Plan.warmup_s, "Seconds of load before that.")
@click.option(
    "--jobs",
    type=click.IntRange(1, 32),
    default=8,
    metavar="N",
    help="Clusters that run at a time, up to 32.",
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
    """Count elections and time a failover, with distance and slow disks.

    Each round trip and sync time gets three new nodes of Flo and of etcd, with default settings. A
    relay delays what nodes send to each other, and strace delays each fsync and fdatasync, both
    from the start. Clients are not delayed. With --dir /dev/shm no real disk adds its time.

    Once the cluster has settled, each Raft group gets four writes a second, through the nodes in
    turn. The table has their median latency, and the new terms of all groups as elections.

    Then the node that leads most groups is killed with kill -9, and each group gets a write every
    50 ms. Failover lasts until every group has acknowledged one of these. Its bound is 1 s + 6
    round trips + 4 syncs. Misses are bold; they do not change the exit code. A cluster that has
    not settled 60 s + 90 syncs after its start is given up. On a busy machine, give fewer --jobs.
    """
    if "etcd" in systems and (reason := ETCD.missing()):
        raise click.ClickException(f"{reason}; or give --systems flo")
    if reason := why_no_slow_syncs():
        raise click.ClickException(reason)
    cells = sorted({Conditions(*each) for each in product(round_trips, syncs)})
    plan = Plan(seconds, warmup, partitions, setting, directory, logs)
    with told_in_a_sentence():
        rows = uvloop.run(run_cells(systems, cells, plan, jobs))
    keep(json, rows)
    print("\n".join([markdown(rows), "", *verdicts(rows)]))
