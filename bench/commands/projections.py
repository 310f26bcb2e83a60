"""`flo bench projections`."""

import asyncio
from importlib.util import find_spec
from pathlib import Path

import click
import uvloop

from bench.commands.measurement import measurement
from bench.commands.options import chosen, cluster_options, keep, minutes_option, told_in_a_sentence
from bench.harness.cluster_view import wait_until_settled
from bench.harness.measured_cluster import MeasuredCluster
from bench.harness.tables import TablePrinter

_PARTS = ("projections", "subscribers", "rebuilds")
_RATES = {"events": "events", "emitted_s": "emitted/s", "per_s": "consumed/s", "lag_ms": "lag ms"}
_REBUILDS = {
    "events": "events",
    "seconds": "seconds",
    "per_s": "per second",
    "steps": "steps shown",
    **{f"{name}_mib": f"{name} MiB" for name in ("worker", "engine", "node")},
}
_SLOW = 10
"""Where the SDK is the limit, it gets so many times fewer events."""
_PROJECTIONS = {
    "App": ("app", "flo", 1),
    "App, 1,000 states": ("app-keys", "flo", 1),
    "App, entities": ("app-keys", "entity", 1),
    "SDK": ("sdk", "flo", 1),
    "SDK, its own emits": ("sdk", "sdk", 1),
    "SDK, 1,000 states": ("sdk-keys", "flo", _SLOW),
}
_SUBSCRIBERS = {"sockets": ("socket", 1), "SDK, one process": ("sdk", _SLOW)}
_REBUILT = {"App": "app", "App, 1,000 states": "app-keys", "SDK": "sdk"}


@measurement("projections", "--parts projections --events 5000")
@click.option(
    "--parts",
    default="all",
    callback=chosen(_PARTS),
    help=f"Measurements to run, comma-separated: {', '.join(_PARTS)}.",
)
@click.option(
    "--events",
    type=click.IntRange(10),
    default=20_000,
    metavar="N",
    help="Number of events in each throughput measurement.",
)
@click.option(
    "--outstanding",
    type=click.IntRange(1, 1024),
    default=64,
    metavar="N",
    help="Number of emit requests in flight.",
)
@click.option(
    "--subscribers", type=click.IntRange(1, 1000), default=100, metavar="N", help="1 to 1000."
)
@click.option(
    "--rebuilt",
    type=click.IntRange(10),
    default=1_000_000,
    metavar="N",
    help="Number of events to rebuild a projection from.",
)
@minutes_option("--minutes-max", 20.0, "Time limit for the whole benchmark, in minutes.")
@cluster_options
def projections(
    *,
    parts: tuple[str, ...],
    events: int,
    outstanding: int,
    subscribers: int,
    rebuilt: int,
    minutes_max: float,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Measure event delivery to projections and subscribers, and projection rebuilds."""
    if find_spec("ironflow") is None:
        raise click.ClickException("the Ironflow SDK is missing: pip install ironflow-py==0.53.0")
    from bench.sourcing import measure

    steps = (len(_PROJECTIONS), len(_SUBSCRIBERS), 2 * len(_REBUILT))
    tables = TablePrinter(sum([n for part, n in zip(_PARTS, steps, strict=True) if part in parts]))

    async def add(name: str, work: "measure.Work", *given: object) -> None:
        tables.progress.doing(name)
        async with measure.scene_of(cluster, outstanding, tables.progress.detail) as scene:
            tables.add(name, await work(scene, *given))

    async def run() -> None:
        await wait_until_settled(cluster)
        if "projections" in parts:
            tables.begin("projection", _RATES)
            for name, (consumer, emitter, share) in _PROJECTIONS.items():
                await add(name, measure.projected, consumer, emitter, events // share)
        if "subscribers" in parts:
            tables.begin(f"{subscribers} subscribers", _RATES)
            for name, (consumer, share) in _SUBSCRIBERS.items():
                await add(name, measure.subscribed, consumer, subscribers, events // share)
        if "rebuilds" in parts:
            tables.begin("rebuild", _REBUILDS)
            for size in (rebuilt // 10, rebuilt):
                for name, consumer in _REBUILT.items():
                    await add(name, measure.rebuilt, consumer, size)

    with (
        told_in_a_sentence(),
        MeasuredCluster(nodes, partitions, directory, settings=setting) as cluster,
    ):
        try:
            uvloop.run(asyncio.wait_for(run(), 60 * minutes_max))
        except TimeoutError:
            raise RuntimeError(
                f"the benchmark timed out after {minutes_max:g} minutes: use fewer events, or "
                "raise --minutes-max"
            ) from None
        finally:
            tables.progress.clear()
            keep(json, tables.rows)
