"""`flo bench transactions`."""

from functools import partial
from pathlib import Path

import click

from bench.commands.measurement import measurement
from bench.commands.options import (
    chosen,
    cluster_options,
    keep,
    told_in_a_sentence,
    window_of,
    window_options,
)
from bench.commands.peers import complain, is_installed, turn_options
from bench.load.rows import ResultRow
from bench.scenarios.peer_comparison import ComparisonCase, ComparisonPlan, run_beside
from bench.scenarios.transactions import WORKLOADS, Counts, etcd, flo


@measurement("transactions", "--workloads transfer,hot --seconds 1")
@click.option(
    "--workloads",
    default="all",
    metavar="NAME,...",
    callback=chosen(list(WORKLOADS)),
    help=f"Workloads to measure, comma-separated: {', '.join(WORKLOADS)}. A number says among how "
    "many clients the callers are divided.",
)
@click.option(
    "--callers",
    type=click.IntRange(1, 1024),
    default=64,
    metavar="N",
    help="Number of transactions in flight.",
)
@window_options
@turn_options
@cluster_options
def transactions(
    *,
    workloads: tuple[str, ...],
    callers: int,
    seconds: float,
    count: int | None,
    warmup: float,
    repetitions: int,
    turn: float,
    retries: int | None,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Compare serializable transactions with those of etcd.

    Callers transfer between two of 1,000 accounts, or increment one hot key. Flo's use
    `kv.transact`, and etcd's the requests of its STM. The systems take turns, as in `peers`.
    """
    counts: Counts = {}
    systems = (flo(nodes, partitions, setting, counts), *filter(is_installed, [etcd(counts)]))
    cases = tuple(ComparisonCase(name, callers) for name in workloads)
    window = window_of(seconds, count, warmup)
    plan = ComparisonPlan(systems, cases, 0, repetitions, window, directory, turn, retries)
    with told_in_a_sentence():
        rows = run_beside(plan, complain, partial(keep, json))
    click.echo(f"\n{'system':<10} {'operation':<10} commits of a caller   attempts per commit")
    whole = [_with_callers(row, counts) for row in rows]
    for row in whole:
        spread = f"{row['commits_least']} to {row['commits_most']}"
        click.echo(
            f"{row['system']:<10} {row['operation']:<10} {spread:>19} {row['attempts']:>21.2f}"
        )
    keep(json, whole)


def _with_callers(row: ResultRow, counts: Counts) -> dict[str, object]:
    found = counts[row["system"], row["operation"], row["outstanding"]]
    return {
        **row,
        "commits_least": min(found.commits),
        "commits_most": max(found.commits),
        "attempts": round(found.attempts / max(1, sum(found.commits)), 2),
    }
