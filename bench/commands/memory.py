"""`flo bench memory`: many clients at the size limits, on nodes with little memory."""

from pathlib import Path

import click
import uvloop

from bench.commands.measurement import measurement
from bench.commands.options import keep, place_options, told_in_a_sentence
from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.tables import TablePrinter
from bench.memory.loads import GROUPS, SPREAD
from bench.memory.measure import measure, prepare

_COLUMNS = {
    "served": "served",
    "seconds": "seconds",
    "peak_mib": "peak MiB",
    "killed": "killed",
    "p99_ms": "bystander's p99, ms",
    "bystander_errors": "its errors",
    "load_average": "load",
}


@measurement("memory", "--group lists")
@click.option(
    "--group",
    type=click.Choice(list(GROUPS)),
    multiple=True,
    help="Loads to run; may be repeated. All by default.",
)
@click.option(
    "--clients", type=click.IntRange(1, 256), default=32, metavar="N", help="Concurrent clients."
)
@click.option(
    "--cap-mib",
    type=click.IntRange(256, 1 << 20),
    default=1024,
    metavar="N",
    help="Memory budget of each node, above which it is killed.",
)
@place_options
def memory(
    *,
    group: tuple[str, ...],
    clients: int,
    cap_mib: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure the memory of nodes while many clients make the largest permitted requests.

    Each group has three new nodes. A watchdog kills a node whose anonymous memory, with that of its
    engine, exceeds the cap. A row also has the latency and errors of a client with small requests.
    The largest groups take minutes each.
    """
    own = (f"FLO_LIMITS_MEMORY_BYTES_MAX={cap_mib << 20}", f"FLO_REDIS_DATABASES={SPREAD}=default")
    tables = TablePrinter(len(group or GROUPS))
    try:
        for name in group or GROUPS:
            tables.begin(name, _COLUMNS)
            tables.progress.doing(name)
            with (
                told_in_a_sentence(),
                MeasuredCluster(3, 8, directory, settings=own + setting) as nodes,
            ):
                uvloop.run(wait_until_settled(nodes))
                for load in GROUPS[name]():
                    tables.progress.detail(load.name)
                    if load.preparations:
                        prepare(nodes, load)
                        continue
                    tables.add(load.name, measure(nodes, load, clients, cap_mib))
                    if tables.rows[-1]["killed"]:
                        break
    finally:
        tables.progress.clear()
        keep(json, tables.rows)
    if failed := [str(row["name"]) for row in tables.rows if row["killed"] or not row["served"]]:
        raise click.ClickException(
            f"a node was killed, or no request succeeded: {'; '.join(failed)}"
        )
