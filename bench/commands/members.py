"""`flo bench members` and `rolling`: what clients notice of an operator's work."""

import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import TypedDict, TypeVar, Unpack

import click
import uvloop

from bench.commands.measurement import measurement
from bench.commands.options import (
    SecondsParam,
    check_page,
    keep,
    page_option,
    partitions_option,
    picture_option,
    place_options,
    seconds_option,
    together,
    told_in_a_sentence,
    value_bytes_option,
)
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.releases import NoSuchProgramError, ReleaseInterpreter, find_program
from bench.scenarios.members import FOUNDERS, LoadPlan, run_members, run_rolling
from bench.scenarios.report import write_between_marks
from bench.scenarios.timeline import TimelineResult, draw_outcome, is_sound, outcome_table

_C = TypeVar("_C", bound=Callable[..., object])


class _Options(TypedDict):
    """The values of `_options`."""

    rate: int
    keys: int
    window: float
    pause: float
    value_bytes: int
    partitions: int
    page: Path | None
    plot: Path | None
    directory: Path | None
    setting: tuple[str, ...]
    json: Path | None


def _options(pause: str) -> Callable[[_C], _C]:
    return together(
        click.option(
            "--rate",
            type=click.IntRange(2, 100_000),
            default=LoadPlan.rate,
            metavar="N",
            help="Requests per second, up to 100000: half puts, half gets.",
        ),
        click.option(
            "--keys",
            type=click.IntRange(1, 10_000_000),
            default=LoadPlan.keys,
            metavar="N",
            help="Number of keys to preload, up to 10000000.",
        ),
        seconds_option(
            "--window",
            SecondsParam(0, 3600, min_open=True),
            LoadPlan.window_s,
            "Seconds of undisturbed load before and after each change to the cluster.",
        ),
        seconds_option("--pause", SecondsParam(0, 3600), LoadPlan.pause_s, pause),
        value_bytes_option,
        partitions_option,
        page_option,
        picture_option(
            "--plot", "Plot throughput and latency over time, with cluster events marked."
        ),
        place_options,
    )


@measurement("members", "--rate 1000 --keys 10000")
@_options("Seconds before a killed node is restarted.")
def members(**given: Unpack[_Options]) -> None:
    """Grow a cluster from 3 to 5 nodes and back, under load.

    Two nodes join, then two of the initial nodes are removed. During each change a node is killed
    with kill -9 and started again. The exit code is 1 if a write is lost or replicas differ.
    """
    check_page(given["page"], "members")
    with told_in_a_sentence(), _cluster(given) as cluster:
        _report(uvloop.run(run_members(cluster, _plan(given))), "members", given)


@measurement("rolling", "--from old-venv/bin/python")
@click.option(
    "--from",
    "former",
    metavar="COMMIT|PYTHON",
    help="Upgrade from this release (0.2.0 or later): the path of another environment's "
    "Python, or a commit in a clone of the repository. By default the nodes only "
    "restart.",
)
@click.option(
    "--founded-by",
    metavar="COMMIT|PYTHON",
    help="The release that bootstraps the cluster and preloads the keys. All nodes then stop "
    "together, before the load begins.",
)
@_options("Seconds to wait after a node is ready before stopping the next.")
def rolling(*, former: str | None, founded_by: str | None, **given: Unpack[_Options]) -> None:
    """Restart or upgrade node by node, under load.

    Stops each of three nodes with SIGTERM, restarts it, and waits for /ready before the next. An
    upgrade ends by raising the cluster version. The exit code is 1 if a write is lost or replicas
    differ.
    """
    name = "rolling-founded" if founded_by else "rolling-upgrade" if former else "rolling"
    check_page(given["page"], name)
    with tempfile.TemporaryDirectory(prefix="flo-bench-sources-") as sources, told_in_a_sentence():
        before = _program("--from", former, Path(sources, "former"))
        founder = _program("--founded-by", founded_by, Path(sources, "founder")) or before
        cluster = _cluster(given)
        if founder is not None:
            cluster.programs = dict.fromkeys(cluster.client_ports, founder)
        with cluster:
            _report(uvloop.run(run_rolling(cluster, _plan(given), before)), name, given)


def _plan(given: _Options) -> LoadPlan:
    return LoadPlan(
        given["keys"], given["value_bytes"], given["rate"], given["window"], given["pause"]
    )


def _cluster(given: _Options) -> MeasuredCluster:
    return MeasuredCluster(
        FOUNDERS, given["partitions"], given["directory"], settings=given["setting"]
    )


def _program(option: str, name: str | None, directory: Path) -> ReleaseInterpreter | None:
    try:
        return None if name is None else find_program(name, directory)
    except NoSuchProgramError as error:
        raise click.BadParameter(str(error), param_hint=option) from error


def _report(outcome: TimelineResult, name: str, given: _Options) -> None:
    """Call it while the cluster exists: after an error its logs and data are kept."""
    keep(given["json"], [outcome])
    table = outcome_table(outcome)
    print("\n".join([table, *outcome["errors"]]))
    if page := given["page"]:
        write_between_marks(page, name, table)
    if plot := given["plot"]:
        draw_outcome(outcome, plot)
    if not is_sound(outcome):
        raise click.ClickException(
            "consistency check failed: a write was lost, a read was wrong, or replicas differ"
        )
