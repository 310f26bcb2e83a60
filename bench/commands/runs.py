"""`python -m bench runs` and `sleepers`."""

import re
from functools import partial
from pathlib import Path

import click

from bench.commands.options import (
    chosen,
    cluster_of,
    cluster_options,
    keep,
    numbers,
    repetitions_option,
    told_in_a_sentence,
)
from bench.runs.contest import WORKLOADS, RunsPlan, run_contest
from bench.runs.program import OUTSTANDING_MAX
from bench.runs.sleepers import run_sleepers
from bench.runs.systems import SYSTEMS, Place, System
from bench.window import Window

_VALUES: dict[type, tuple[str, str]] = {
    int: (r"[1-9]\d{0,2}", "1 to 999"),
    float: (r"1|0\.0{0,2}[1-9]\d*", "0.001 to 1"),
    str: ("prefork|solo|threads", "prefork, solo or threads"),
}
"""By the type of a default: the pattern of other values, and the same in words."""


def _tuned(changes: tuple[str, ...]) -> dict[str, System]:
    tunings = {name: dict(system.tuning) for name, system in SYSTEMS.items()}
    for change in changes:
        key, _, value = change.partition("=")
        system, _, name = key.partition(".")
        if name not in tunings.get(system, ()):
            known = ", ".join(f"{each}.{name}" for each in tunings for name in tunings[each])
            raise click.BadParameter(f"{key!r}: give one of {known}", param_hint="--tune")
        pattern, words = _VALUES[type(SYSTEMS[system].tuning[name][0])]
        if not re.fullmatch(pattern, value):
            raise click.BadParameter(f"{change!r}: give {words}", param_hint="--tune")
        tunings[system][name] = (value, value)
    return {name: system._replace(tuning=tunings[name]) for name, system in SYSTEMS.items()}


@click.command("runs")
@click.option(
    "--systems",
    default="all",
    metavar="NAME,...",
    callback=chosen(list(SYSTEMS)),
    help=f"Some of {', '.join(SYSTEMS)}.",
)
@click.option(
    "--workloads",
    default="all",
    metavar="NAME,...",
    callback=chosen(WORKLOADS),
    help=f"Some of {', '.join(WORKLOADS)}.",
)
@click.option(
    "--outstanding",
    default="1,64",
    metavar="N,...",
    callback=numbers(1, OUTSTANDING_MAX),
    help=f"Units that are started and not completed, 1 to {OUTSTANDING_MAX}; a row for each.",
)
@click.option(
    "--seconds",
    type=click.FloatRange(0.1, 600),
    default=3.0,
    metavar="S",
    help="Of a measured window.",
)
@click.option(
    "--warmup",
    type=click.FloatRange(0, 600),
    default=1.5,
    metavar="S",
    help="Seconds of load before the first one.",
)
@repetitions_option
@click.option(
    "--tune",
    multiple=True,
    metavar="SYSTEM.NAME=VALUE",
    help="Replaces a value shown below the table, as in celery.workers=3; may be repeated.",
)
@click.option(
    "--search",
    is_flag=True,
    help="Try several tunings of the other systems for each row, and measure the fastest.",
)
@cluster_options
def runs(
    *,
    systems: tuple[str, ...],
    workloads: tuple[str, ...],
    outstanding: tuple[int, ...],
    seconds: float,
    warmup: float,
    repetitions: int,
    tune: tuple[str, ...],
    search: bool,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure jobs and functions beside Celery and DBOS.

    These are installed from PyPI, apart, the first time. Celery needs redis-server on the PATH,
    DBOS needs initdb and postgres. Both servers are single nodes, which replicate nothing.
    """
    plan = RunsPlan(
        {name: system for name, system in _tuned(tune).items() if name in systems},
        workloads,
        outstanding,
        Window(seconds, warmup),
        repetitions,
        Place(directory, nodes, partitions, setting),
        search,
    )
    with told_in_a_sentence():
        rows = run_contest(plan, partial(click.echo, err=True))
    if not rows:
        raise click.ClickException("nothing was measured: every system was left out")
    keep(json, rows)


@click.command("sleepers")
@click.option(
    "--count",
    type=click.IntRange(1, 10_000_000),
    default=100_000,
    metavar="N",
    help="Sleeping runs.",
)
@click.option(
    "--idle",
    type=click.FloatRange(0, 3600),
    default=20.0,
    metavar="S",
    help="Seconds in which log entries are counted, with a worker and again without.",
)
@click.option(
    "--due-in",
    type=click.FloatRange(0.1, 86_400),
    metavar="S",
    help="Seconds from the last start to the due time; estimated if not given.",
)
@cluster_options
def sleepers(
    *,
    count: int,
    idle: float,
    due_in: float | None,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure many sleeping runs that are due at once.

    It shows their log entries and disk space while they sleep, and how long they take to wake.
    """
    with cluster_of(nodes, partitions, directory, setting) as cluster:
        row = run_sleepers(cluster, count, idle, due_in)
    keep(json, [row])
