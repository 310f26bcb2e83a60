"""`flo bench compare` and `plot`: what was measured before."""

from pathlib import Path
from typing import TYPE_CHECKING, cast

import click

from bench.commands.measurement import measurement
from bench.commands.options import picture_option
from bench.scaling.picture import draw_points
from bench.scenarios.compare import comparison, differences, rows_of
from bench.scenarios.plot import draw
from bench.scenarios.plot_ratios import draw_ratios
from bench.scenarios.plot_rows import draw_rows
from bench.scenarios.results import ResultsError, load

if TYPE_CHECKING:
    from bench.scaling.points import ScalingResult
    from bench.scenarios.endurance import ClusterSample

_READ = '{"header", "rows"}, in the files that it reads'
_RESULTS = click.Path(exists=True, dir_okay=False, path_type=Path)


@measurement("compare", "old.json new.json", json_shape=_READ)
@click.argument("first", type=_RESULTS)
@click.argument("second", type=_RESULTS)
def compare(first: Path, second: Path) -> None:
    """Compare two result files written by --json.

    Each ratio is SECOND divided by FIRST. Rows that differ by more than 15 % are marked with the
    figure that differs.
    """
    try:
        files = [(path, load(path)) for path in (first, second)]
        rows = [rows_of(results, path) for path, results in files]
    except ResultsError as error:
        raise click.UsageError(str(error)) from error
    for name, (path, results) in zip(("first ", "second"), files, strict=True):
        header = results["header"]
        click.echo(f"{name}  {path}: commit {header['commit'] or 'unknown'}, {header['begun']}")
    for each in differences(*(results["header"] for _, results in files)):
        click.echo(f"The two files were measured differently: {each}")
    click.echo(comparison(*rows))


@measurement("plot", "old.json new.json --out both.svg", json_shape=_READ)
@click.argument("files", nargs=-1, required=True, type=_RESULTS, metavar="FILE...")
@picture_option("--out", "Output file for the chart, ending in .svg or .png.", required=True)
@click.option(
    "--ratios",
    is_flag=True,
    help="Plot Flo's ratios to other systems, with median and range, from `peers` or `redis` "
    "results.",
)
def plot(files: tuple[Path, ...], out: Path, *, ratios: bool) -> None:
    """Plot result files written by --json.

    Accepts several result files of `run` and `peers`, or one of `endurance` or `scaling`.
    """
    try:
        loaded = [(path, load(path)) for path in files]
        if ratios:
            draw_ratios([(path.stem, rows_of(results, path)) for path, results in loaded], out)
        elif len(loaded) == 1 and loaded[0][1]["header"]["command"] == "endurance":
            draw(cast("list[ClusterSample]", loaded[0][1]["rows"]), out)
        elif len(loaded) == 1 and loaded[0][1]["header"]["command"] == "scaling":
            draw_points(cast("list[ScalingResult]", loaded[0][1]["rows"]), out)
        else:
            several = len(loaded) > 1
            draw_rows(
                [
                    (path.stem if several else "", rows_of(results, path))
                    for path, results in loaded
                ],
                out,
            )
    except ResultsError as error:
        raise click.UsageError(str(error)) from error
