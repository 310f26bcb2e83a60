"""`flo bench libraries`."""

from itertools import product
from pathlib import Path

import click

from bench.commands.measurement import measurement
from bench.commands.options import (
    SecondsParam,
    chosen,
    keep,
    place_options,
    seconds_option,
    told_in_a_sentence,
)
from bench.harness.isolated_env import NotInstalledError
from bench.harness.servers import ServerProcesses
from bench.harness.tables import TablePrinter
from bench.libraries import systems as servers
from bench.libraries.scenario import NAMES, Scenario, library_of
from bench.peers.redis import REDIS

_SYSTEMS = ("flo", "redis")
_COLUMNS = ("accepted", "stalled", "done", "lost", "repeated", "restarts", "seconds")


@measurement("libraries", "--libraries bullmq --jobs 5000")
@click.option(
    "--libraries",
    "names",
    default="all",
    metavar="NAME,...",
    callback=chosen(list(NAMES)),
    help=f"Job libraries to test, comma-separated: {', '.join(NAMES)}.",
)
@click.option(
    "--systems",
    default="all",
    metavar="NAME,...",
    callback=chosen(list(_SYSTEMS)),
    help=f"Systems to measure, comma-separated: {', '.join(_SYSTEMS)}.",
)
@click.option(
    "--jobs",
    type=click.IntRange(100, 1_000_000),
    default=20_000,
    metavar="N",
    help="Number of jobs for each library and system.",
)
@seconds_option("--patience", SecondsParam(1), 150, "Seconds to wait for redelivered jobs.")
@place_options
def libraries(
    *,
    names: tuple[str, ...],
    systems: tuple[str, ...],
    jobs: int,
    patience: float,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Count lost and repeated jobs of Celery, RQ and BullMQ when their server is killed.

    The libraries connect through Sentinel, to three nodes of Flo or to Redis with two replicas.
    Some jobs are scheduled, and some stall with a killed worker. Up to an hour.
    """
    if "redis" in systems and (missing := REDIS.missing()):
        raise click.ClickException(f"{missing}; or pass --systems flo")
    try:
        present = {name: library_of(name) for name in names}
    except NotInstalledError as error:
        raise click.ClickException(f"{error}; choose other libraries with --libraries") from None
    tables = TablePrinter(len(names) * len(systems))
    tables.begin("jobs", {each: each for each in _COLUMNS})
    for (name, library), kind in product(present.items(), systems):
        tables.progress.doing(f"{name} on {kind}")
        started = servers.flo(directory, setting) if kind == "flo" else servers.redis(directory)
        with told_in_a_sentence(), started as system, ServerProcesses(name, directory) as programs:
            scenario = Scenario(library, system, programs, patience, tables.progress.detail)
            tables.add(f"{name} on {kind}", scenario.run(jobs))
        keep(json, tables.rows)
