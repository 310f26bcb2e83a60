"""`flo bench collections`: large Redis collections, transactions and values."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager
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
    rest_option,
    told_in_a_sentence,
)
from bench.commands.peers import is_installed
from bench.harness.tables import TablePrinter
from bench.peers.redis import REDIS
from bench.resp.large import (
    LOADS,
    ServerUnderTest,
    TimedCommand,
    collection_steps,
    flo_server,
    measure,
    measure_load,
    redis_server,
    request_steps,
)

_COLUMNS = {
    "ms": "        ms",
    "peak_mib": "peak MiB",
    "delay_ms": "longest small write, ms",
    "elections": "elections",
}
_COST_COLUMNS = {
    "ms": "        ms",
    "cpu_us": "CPU us/element/server",
    "written_bytes": "bytes/element/server",
}
_Systems = Mapping[str, Callable[[], AbstractContextManager[ServerUnderTest]]]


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
@click.option(
    "--load-costs",
    callback=lambda ctx, param, text: () if text is None else chosen(list(LOADS))(ctx, param, text),
    metavar="COMMAND,...",
    help="Measure instead the CPU time and disk writes of loading a collection, for each element "
    f"and server. Comma-separated: {', '.join(LOADS)}; or all.",
)
@rest_option
@place_options
def collections(
    *,
    elements: tuple[int, ...],
    commands: int,
    value_mib: int,
    load_costs: tuple[str, ...],
    rest: float,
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
    tables = TablePrinter(len(systems) * (len(load_costs) * len(elements) or len(parts)))
    try:
        with told_in_a_sentence():
            if load_costs:
                _measure_loads(tables, systems, list(product(load_costs, elements)), rest)
            else:
                _time_commands(tables, systems, parts)
    finally:
        tables.progress.clear()
        keep(json, tables.rows)
    if failed := sum(1 for row in tables.rows if row["error"]):
        raise click.ClickException(f"{failed} of {len(tables.rows)} measurements failed")


def _time_commands(
    tables: TablePrinter,
    systems: _Systems,
    parts: Mapping[str, Callable[[], Iterator[TimedCommand]]],
) -> None:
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


def _measure_loads(
    tables: TablePrinter, systems: _Systems, loads: list[tuple[str, int]], rest_s: float
) -> None:
    for system, start in systems.items():
        tables.begin(f"{system}, cost of loading", _COST_COLUMNS)
        for name, count in loads:
            tables.progress.doing(f"{system}, {name} of {count:,} elements")
            with start() as server:
                # Only Flo has work left after its answers.
                cells = measure_load(server, name, count, rest_s if system == "flo" else 0.0)
            tables.add(f"{name}, {count:,}", cells)
