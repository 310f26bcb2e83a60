"""`flo bench collections`: large Redis collections, transactions and values."""

from functools import partial
from pathlib import Path

import click

from bench.commands.measurement import measurement
from bench.commands.options import keep, numbers, place_options, told_in_a_sentence
from bench.commands.peers import is_installed
from bench.harness.tables import TablePrinter
from bench.peers.redis import REDIS
from bench.resp.large import collection_steps, flo_server, measure, redis_server, request_steps

_COLUMNS = {
    "ms": "        ms",
    "peak_mib": "peak MiB",
    "delay_ms": "longest small write, ms",
    "elections": "elections",
}


@measurement("collections", "--elements 100000")
@click.option(
    "--elements",
    default="100000,1000000",
    metavar="N,...",
    callback=numbers(100, 1_000_000),
    help="Collection sizes in elements, 100 to 1000000; prints one table per size.",
)
@click.option(
    "--commands",
    type=click.IntRange(1, 100_000),
    default=100_000,
    metavar="N",
    help="Number of commands in the large transaction.",
)
@click.option(
    "--value-mib",
    type=click.IntRange(1, 16),
    default=16,
    metavar="N",
    help="Size of the large value, in MiB.",
)
@place_options
def collections(
    *,
    elements: tuple[int, ...],
    commands: int,
    value_mib: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure large Redis collections, transactions and values, on Flo and on Redis.

    Runs one command at a time, first on three Flo nodes and then on one Redis server that syncs
    every write. Also reports peak memory, leader elections, and the slowest concurrent small write
    to another partition. Takes about 5 minutes.
    """
    systems = {"flo": partial(flo_server, directory, setting)}
    if is_installed(REDIS):
        systems["redis"] = partial(redis_server, directory)
    parts = {f"{count:,} elements": partial(collection_steps, count) for count in elements}
    parts["large requests"] = partial(request_steps, commands, value_mib << 20)
    tables = TablePrinter(len(parts) * len(systems))
    try:
        with told_in_a_sentence():
            for title, steps in parts.items():
                for system, start in systems.items():
                    tables.begin(f"{system}, {title}", _COLUMNS)
                    tables.progress.doing(f"{system}, {title}")
                    with start() as server:
                        for step in steps():
                            tables.progress.detail(step.name)
                            cells = measure(server, step)
                            tables.add(step.name, cells)
                            if cells["error"]:
                                tables.say(f"  failed: {cells['error']}")
    finally:
        tables.progress.clear()
        keep(json, tables.rows)
    if failed := sum(1 for row in tables.rows if row["error"]):
        raise click.ClickException(f"{failed} of {len(tables.rows)} measurements failed")
