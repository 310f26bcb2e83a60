"""What the commands share that give the same work to Flo and to other systems."""

import re
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TypedDict, TypeVar

import click

from bench.commands.options import (
    SecondsParam,
    chosen,
    cluster_options,
    keep,
    numbers,
    repetitions_option,
    seconds_option,
    together,
    told_in_a_sentence,
)
from bench.load.window import MeasurementWindow
from bench.runs.comparison import DurableRunBenchPlan, run_contest
from bench.runs.program import OUTSTANDING_MAX
from bench.runs.systems import ComparedSystem, ServerSetup

_C = TypeVar("_C", bound=Callable[..., object])
_VALUES: dict[type, tuple[str, str]] = {
    int: (r"[1-9]\d{0,2}", "1 to 999"),
    float: (r"1|0\.0{0,2}[1-9]\d*", "0.001 to 1"),
    str: ("prefork|solo|threads", "prefork, solo or threads"),
}
"""By the type of a default: the pattern of other values, and the same in words."""


def _tuned(
    systems: dict[str, ComparedSystem], changes: tuple[str, ...]
) -> dict[str, ComparedSystem]:
    tunings = {name: dict(system.tuning) for name, system in systems.items()}
    for change in changes:
        key, _, value = change.partition("=")
        system, _, name = key.partition(".")
        if name not in tunings.get(system, ()):
            known = ", ".join(f"{each}.{name}" for each in tunings for name in tunings[each])
            raise click.BadParameter(
                f"unknown setting {key!r}: choose one of {known}", param_hint="--tune"
            )
        pattern, words = _VALUES[type(systems[system].tuning[name][0])]
        if not re.fullmatch(pattern, value):
            raise click.BadParameter(f"{change!r}: give {words}", param_hint="--tune")
        tunings[system][name] = (value, value)
    return {name: system._replace(tuning=tunings[name]) for name, system in systems.items()}


class ComparisonOptions(TypedDict):
    """The values of `contest_options`."""

    systems: tuple[str, ...]
    workloads: tuple[str, ...]
    outstanding: tuple[int, ...]
    seconds: float
    warmup: float
    repetitions: int
    tune: tuple[str, ...]
    search: bool
    nodes: int
    partitions: int
    directory: Path | None
    setting: tuple[str, ...]
    json: Path | None


def contest_options(
    systems: dict[str, ComparedSystem], workloads: tuple[str, ...], window: MeasurementWindow
) -> Callable[[_C], _C]:
    return together(
        click.option(
            "--systems",
            default="all",
            metavar="NAME,...",
            callback=chosen(list(systems)),
            help=f"Systems to measure, comma-separated: {', '.join(systems)}.",
        ),
        click.option(
            "--workloads",
            default="all",
            metavar="NAME,...",
            callback=chosen(workloads),
            help=f"Workloads to run, comma-separated: {', '.join(workloads)}.",
        ),
        click.option(
            "--outstanding",
            default="1,64",
            metavar="N,...",
            callback=numbers(1, OUTSTANDING_MAX),
            help=f"Numbers of jobs or runs in flight, 1 to {OUTSTANDING_MAX}; one result row "
            "for each.",
        ),
        seconds_option(
            "--seconds",
            SecondsParam(0.1, 600),
            window.seconds,
            "Duration of each measurement, in seconds.",
        ),
        seconds_option(
            "--warmup",
            SecondsParam(0, 600),
            window.warmup_s,
            "Seconds of warm-up load before the first measurement.",
        ),
        repetitions_option,
        click.option(
            "--tune",
            multiple=True,
            metavar="SYSTEM.NAME=VALUE",
            help="Override a tuning setting shown below the results, such as dbos.workers=2; "
            "may be repeated.",
        ),
        click.option(
            "--search",
            is_flag=True,
            help="Try several tunings of the other systems for each row, and measure the fastest.",
        ),
        cluster_options,
    )


def hold_contest(
    systems: dict[str, ComparedSystem], given: ComparisonOptions, steps: dict[str, int]
) -> None:
    """Measures, prints and keeps the rows. `steps` is that of `DurableRunBenchPlan`."""
    tuned = _tuned(systems, given["tune"])
    plan = DurableRunBenchPlan(
        {name: system for name, system in tuned.items() if name in given["systems"]},
        given["workloads"],
        given["outstanding"],
        MeasurementWindow(given["seconds"], given["warmup"]),
        given["repetitions"],
        ServerSetup(given["directory"], given["nodes"], given["partitions"], given["setting"]),
        given["search"],
        steps,
    )
    with told_in_a_sentence():
        rows = run_contest(plan, partial(click.echo, err=True))
    if not rows:
        raise click.ClickException(
            "nothing was measured: every system was skipped or does not support these workloads"
        )
    keep(given["json"], rows)
