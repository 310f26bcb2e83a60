"""`flo bench soak`."""

from pathlib import Path

import click
import uvloop

from bench.commands.measurement import measurement
from bench.commands.options import cluster_of, cluster_options, keep, minutes_option
from bench.harness.tables import TablePrinter
from bench.soak.verdict import Sample, complaints, raised, trends

_COLUMNS = {name: name for name in ("median", "rise", "allowed", "verdict")}


@measurement("soak", "--minutes 90 --json soak.json")
@minutes_option("--minutes", 120, "Duration of the load, in minutes.")
@click.option(
    "--rate",
    type=click.IntRange(1, 2000),
    default=22,
    metavar="N",
    help="Operations that begin each second.",
)
@cluster_options
def soak(
    *,
    minutes: float,
    rate: int,
    nodes: int,
    partitions: int,
    directory: Path | None,
    setting: tuple[str, ...],
    json: Path | None,
) -> None:
    """Check that nothing grows under a mixed load over all protocols.

    Clients, workers and names come and go, while the live data is constant. The exit code is 1 if
    an operation fails, or if memory, descriptors, threads, disk use or CPU time per operation rise
    in the second half. The largest tables fill in half an hour, so a run below an hour fails.
    """
    from bench.soak.run import run_soak  # Its clients are slow to import.

    samples: list[Sample] = []

    def report(sample: Sample) -> None:
        samples.append(sample)
        keep(json, samples)
        if len(samples) % 4 == 0:
            print(_progress(sample), flush=True)

    with cluster_of(nodes, partitions, directory, setting) as cluster:
        uvloop.run(run_soak(cluster, minutes * 60, rate, report))
    _print_trends(samples)
    print(f"\nfindings: {raised(samples)}")
    if found := complaints(samples):
        raise click.ClickException("; ".join(found))
    print(f"\nnothing grew, and all {samples[-1]['operations']:,} operations succeeded")


def _progress(sample: Sample) -> str:
    figures = sample["figures"]
    memory = " ".join(f"{each['memory MiB']:.1f}" for each in figures.values())
    return (
        f"{sample['at_s'] / 60:5.1f} min: {sample['operations']:,} operations, "
        f"{sum(sample['failures'].values())} failed; MiB of nodes, engines and worker: {memory}"
    )


def _print_trends(samples: list[Sample]) -> None:
    table = TablePrinter(0)
    table.begin("in the second half", _COLUMNS)
    for trend in trends(samples):
        cells: dict[str, object] = {
            "median": f"{trend.median:.1f}",
            "rise": f"{trend.rise:+.1f}",
            "allowed": None if trend.allowed is None else f"{trend.allowed:.1f}",
            "verdict": None if trend.allowed is None else "GROWS" if trend.grows else "flat",
        }
        table.add(f"{trend.process}: {trend.figure}", cells)
