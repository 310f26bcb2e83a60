"""`flo bench job-faults`."""

import asyncio
from itertools import product
from pathlib import Path

import click

from bench.commands.measurement import measurement
from bench.commands.options import (
    SecondsParam,
    chosen,
    directory_option,
    json_option,
    keep,
    seconds_option,
    told_in_a_sentence,
)
from bench.harness.isolated_env import NotInstalledError
from bench.harness.tables import TablePrinter
from bench.libraries.campaign import FAULTS, NAMES, SYSTEMS, CampaignSize, library_of, run_campaign
from bench.peers.redis import REDIS

_COLUMNS = ("accepted", "done", "never received", "lost in library", "repeated", "restarts")


@measurement("job-faults", "--libraries sidekiq --systems flo")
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
    callback=chosen(list(SYSTEMS)),
    help="Systems to test, comma-separated: flo (with confirm_pops), flo-default, redis.",
)
@click.option(
    "--jobs",
    type=click.IntRange(100, 1_000_000),
    default=10_000,
    metavar="N",
    help="Number of jobs for each library and system.",
)
@click.option(
    "--faults",
    type=click.IntRange(1, 100),
    default=len(FAULTS),
    metavar="N",
    help="Number of faults in that time.",
)
@seconds_option("--patience", SecondsParam(1), 40, "Seconds to wait for redelivered jobs.")
@directory_option
@json_option
def job_faults(
    *,
    names: tuple[str, ...],
    systems: tuple[str, ...],
    jobs: int,
    faults: int,
    patience: float,
    directory: Path | None,
    json: Path | None,
) -> None:
    """Count lost and repeated jobs of Celery and Sidekiq through kills, freezes and cut links.

    The libraries are configured as in the manual. They use three nodes of Flo, or Redis with two
    replicas and Sentinel. About half an hour.
    """
    if "redis" in systems and (missing := REDIS.missing()):
        raise click.ClickException(f"{missing}; or pass --systems flo")
    try:
        present = {name: library_of(name) for name in names}
    except NotInstalledError as error:
        raise click.ClickException(f"{error}; choose other libraries with --libraries") from None
    tables, size = TablePrinter(len(names) * len(systems)), CampaignSize(jobs, faults, patience)
    tables.begin("jobs", {each: each for each in _COLUMNS})
    for (name, library), system in product(present.items(), systems):
        tables.progress.doing(f"{name} on {system}")
        with told_in_a_sentence():
            row = asyncio.run(
                run_campaign(library, system, size, directory, tables.progress.detail)
            )
        tables.add(f"{name} on {system}", row)
        keep(json, tables.rows)
