"""`flo bench scaling`."""

from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import click
import uvloop

from bench.commands.measurement import measurement
from bench.commands.options import (
    SecondsParam,
    check_page,
    count_option,
    keep,
    numbers,
    page_option,
    picture_option,
    place_options,
    seconds_option,
    told_in_a_sentence,
    window_of,
)
from bench.load.window import MeasurementWindow
from bench.scaling.dimensions import DIMENSIONS, NODES_PARTITIONS
from bench.scaling.page import MODEL, mark, model_rows, model_text, table
from bench.scaling.picture import draw_points
from bench.scaling.points import ScalingResult, title
from bench.scaling.runner import ScalingPlan, ScalingRunner
from bench.scenarios.report import write_between_marks

_C = TypeVar("_C", bound=Callable[..., object])


def _points_options(command: _C) -> _C:
    """The points of each dimension."""
    for name, each in reversed(DIMENSIONS.items()):
        command = click.option(
            f"--{name}",
            default=",".join(map(str, each.points)),
            metavar="N,...",
            callback=numbers(each.least, each.most),
            help=f"Numbers of {each.about}.",
        )(command)
    return command


@measurement("scaling", "partitions --partitions 1,8,64")
@click.argument(
    "dimensions", nargs=-1, type=click.Choice(list(DIMENSIONS)), metavar="[DIMENSION]..."
)
@_points_options
@click.option(
    "--cluster-nodes",
    type=click.IntRange(1, 9),
    default=ScalingPlan.nodes,
    metavar="N",
    help="Nodes per cluster, except when scaling the number of nodes.",
)
@click.option(
    "--cluster-partitions",
    type=click.IntRange(1, 256),
    default=ScalingPlan.partitions,
    metavar="N",
    help=f"Partitions per cluster. Scaling the nodes always uses {NODES_PARTITIONS}, and "
    "scaling queue or stream length uses 1.",
)
@seconds_option(
    "--seconds",
    SecondsParam(0, min_open=True),
    MeasurementWindow.seconds,
    "Duration of each measurement, in seconds.",
)
@count_option
@seconds_option(
    "--warmup",
    SecondsParam(0),
    MeasurementWindow.warmup_s,
    "Seconds of warm-up load before the measurement.",
)
@seconds_option(
    "--idle",
    SecondsParam(0, min_open=True),
    3.0,
    "Seconds without load, to see what idle nodes use.",
)
@click.option(
    "--repetitions",
    type=click.IntRange(1),
    default=1,
    metavar="N",
    help="Repetitions of each measurement; the median is reported.",
)
@page_option
@picture_option("--plot", "Draw throughput, latency, memory and idle CPU over each dimension.")
@place_options
def scaling(
    *,
    dimensions: tuple[str, ...],
    cluster_nodes: int,
    cluster_partitions: int,
    seconds: float,
    count: int | None,
    warmup: float,
    idle: float,
    repetitions: int,
    page: Path | None,
    plot: Path | None,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
    **points: tuple[int, ...],
) -> None:
    """Measure throughput, latency, memory and CPU time as sizes grow.

    \b
    Dimensions (default: all, which takes about 20 minutes on two cores):
      nodes, partitions, keys, value-bytes, connections, queue-length, stream-length
    Each size uses a new cluster, except for keys and connections. The value-bytes results
    yield the CPU cost per command, log entry, byte and event loop iteration.
    """
    chosen = [name for name in DIMENSIONS if name in (dimensions or DIMENSIONS)]
    for name in (*chosen, *([MODEL] if "value-bytes" in chosen else [])):
        check_page(page, mark(name))
    plan = ScalingPlan(
        {name: points[name.replace("-", "_")] for name in chosen},
        window_of(seconds, count, warmup),
        repetitions,
        idle,
        cluster_nodes,
        cluster_partitions,
        directory,
        setting,
    )
    found: list[ScalingResult] = []

    def complete(point: ScalingResult) -> None:
        found.append(point)
        keep(json, found)

    print(title(), flush=True)
    with told_in_a_sentence():
        uvloop.run(_measure(plan, complete))
    tables = {
        mark(name): table([each for each in found if each["dimension"] == name]) for name in chosen
    }
    if model_rows(found):
        tables[mark(MODEL)] = model_text(found)
    _tell(tables, page)
    if plot:
        draw_points(found, plot)


async def _measure(plan: ScalingPlan, complete: Callable[[ScalingResult], object]) -> None:
    lab = ScalingRunner(plan, complete)
    try:
        for name, points in plan.points.items():
            await DIMENSIONS[name].measure(lab, points)
    finally:
        lab.clear()


def _tell(tables: dict[str, str], page: Path | None) -> None:
    for name, text in tables.items():
        print(f"\n{text}", end="")
        if page:
            write_between_marks(page, name, text)
