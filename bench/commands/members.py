"""`python -m bench members` and `rolling`: what clients notice of an operator's work."""

import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import click
import uvloop

from bench.commands.options import (
    check_page,
    cluster_of,
    keep,
    page_option,
    picture_option,
    place_options,
    told_in_a_sentence,
    value_bytes_option,
)
from bench.measured_cluster import MeasuredCluster
from bench.members import FOUNDERS, LoadPlan, run_members, run_rolling
from bench.programs import NoSuchProgramError, Program, find_program
from bench.report import write_between_marks
from bench.timeline import Outcome, draw_outcome, is_sound, outcome_table

_C = TypeVar("_C", bound=Callable[..., object])


def _options(pause: str) -> Callable[[_C], _C]:
    options = (
        click.option(
            "--rate",
            type=click.IntRange(2, 100_000),
            default=LoadPlan.rate,
            metavar="N",
            help="Requests a second, up to 100000: half puts, half gets.",
        ),
        click.option(
            "--keys",
            type=click.IntRange(1, 10_000_000),
            default=LoadPlan.keys,
            metavar="N",
            help="That are there before, up to 10000000.",
        ),
        click.option(
            "--window",
            type=click.FloatRange(0, 3600, min_open=True),
            default=LoadPlan.window_s,
            metavar="S",
            help="Seconds of the load alone, before and after a change.",
        ),
        click.option(
            "--pause",
            type=click.FloatRange(0, 3600),
            default=LoadPlan.pause_s,
            metavar="S",
            help=pause,
        ),
        value_bytes_option,
        click.option(
            "--partitions", type=click.IntRange(1, 256), default=8, metavar="N", help="1 to 256."
        ),
        page_option,
        picture_option("--plot", "Draw throughput and latency over time, with the events."),
        place_options,
    )

    def decorate(command: _C) -> _C:
        for option in reversed(options):
            command = option(command)
        return command

    return decorate


@click.command("members")
@_options("Seconds for which a killed node is away.")
def members(
    *,
    rate: int,
    keys: int,
    window: float,
    pause: float,
    value_bytes: int,
    partitions: int,
    page: Path | None,
    plot: Path | None,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Go from 3 to 5 to 3 nodes under load.

    Two nodes join, then two founders are removed. During each change a node is killed with kill -9
    and started again. The exit code is 1 if a write is lost or replicas differ.
    """
    check_page(page, "members")
    plan = LoadPlan(keys, value_bytes, rate, window, pause)
    with cluster_of(FOUNDERS, partitions, directory, setting) as cluster:
        _report(uvloop.run(run_members(cluster, plan)), "members", json, page, plot)


@click.command("rolling")
@click.option(
    "--from",
    "former",
    metavar="COMMIT|PYTHON",
    help="Upgrade from this release, 0.2.0 or later: a commit, or the Python of another"
    " environment. Without it the nodes only restart.",
)
@click.option(
    "--founded-by",
    metavar="COMMIT|PYTHON",
    help="This release founds the cluster and stores the keys. All nodes then stop at once, before"
    " the load begins.",
)
@_options("Seconds from one node's readiness to the stop of the next.")
def rolling(
    *,
    former: str | None,
    founded_by: str | None,
    rate: int,
    keys: int,
    window: float,
    pause: float,
    value_bytes: int,
    partitions: int,
    page: Path | None,
    plot: Path | None,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Restart or upgrade node by node, under load.

    Each of three nodes gets SIGTERM and starts again; the next one follows when /ready says so. An
    upgrade ends with raising the level. The exit code is 1 if a write is lost or replicas differ.
    """
    name = "rolling-founded" if founded_by else "rolling-upgrade" if former else "rolling"
    check_page(page, name)
    plan = LoadPlan(keys, value_bytes, rate, window, pause)
    with tempfile.TemporaryDirectory(prefix="flo-bench-sources-") as sources, told_in_a_sentence():
        before = _program("--from", former, Path(sources, "former"))
        founder = _program("--founded-by", founded_by, Path(sources, "founder")) or before
        cluster = MeasuredCluster(FOUNDERS, partitions, directory, settings=setting)
        if founder is not None:
            cluster.programs = dict.fromkeys(cluster.client_ports, founder)
        with cluster:
            _report(uvloop.run(run_rolling(cluster, plan, before)), name, json, page, plot)


def _program(option: str, name: str | None, directory: Path) -> Program | None:
    try:
        return None if name is None else find_program(name, directory)
    except NoSuchProgramError as error:
        raise click.BadParameter(str(error), param_hint=option) from error


def _report(
    outcome: Outcome, name: str, json: Path | None, page: Path | None, plot: Path | None
) -> None:
    """Call it while the cluster exists: after an error its logs and data are kept."""
    keep(json, [outcome])
    table = outcome_table(outcome)
    print("\n".join([table, *outcome["errors"]]))
    if page:
        write_between_marks(page, name, table)
    if plot:
        draw_outcome(outcome, plot)
    if not is_sound(outcome):
        raise click.ClickException("a write is lost, a read was wrong, or replicas differ")
