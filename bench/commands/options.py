"""Options that several commands share, and the cluster that they configure."""

import math
from collections.abc import Callable, Generator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryFile
from typing import TypeVar

import click
from click.core import ParameterSource

from bench.harness.costs import REST_S
from bench.harness.measured_cluster import MeasuredCluster
from bench.load.multi_request import RanDryError
from bench.load.window import MeasurementWindow
from bench.load.workloads import KEYS_BYTES_MAX
from bench.scenarios.plot import CannotDrawError, check_can_draw
from bench.scenarios.report import PageError, check_marks
from bench.scenarios.results import header, save
from flo._util.durations import amount_of
from flo.cli.common.parameters import TAKES_UNITS, not_a_duration

_C = TypeVar("_C", bound=Callable[..., object])
_Check = Callable[[click.Context, click.Parameter, str], tuple[int, ...]]

OUTSTANDING_MAX = 4_096
VALUE_BYTES_MAX = 64 << 10
KEYS_MAX = 2_000_000
_WINDOW = MeasurementWindow()


class SecondsParam(click.FloatRange):
    """A number of seconds, or a duration with units."""

    unit, unit_ms = "seconds", 1_000

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        try:
            amount: float | None = float(str(value))
        except ValueError:
            amount = amount_of(str(value), self.unit_ms)
        if amount is None or math.isnan(amount):
            self.fail(not_a_duration(value, self.unit), param, ctx)
        return float(super().convert(amount, param, ctx))


class MinutesParam(SecondsParam):
    """A number of minutes, or a duration with units."""

    unit, unit_ms = "minutes", 60_000


def minutes_option(name: str, default: float, text: str) -> Callable[[_C], _C]:
    kind = MinutesParam(0, min_open=True)
    return click.option(name, type=kind, default=default, metavar="M", help=f"{text} {TAKES_UNITS}")


def seconds_option(
    name: str, kind: SecondsParam, default: float | None, text: str
) -> Callable[[_C], _C]:
    return click.option(name, type=kind, default=default, metavar="S", help=f"{text} {TAKES_UNITS}")


def together(*options: Callable[[_C], _C]) -> Callable[[_C], _C]:
    """Several options as one, which the help lists in this order."""

    def decorate(command: _C) -> _C:
        for option in reversed(options):
            command = option(command)
        return command

    return decorate


def numbers(least: int, most: int) -> _Check:
    """Numbers with commas between them."""

    def check(_ctx: click.Context, _param: click.Parameter, value: str) -> tuple[int, ...]:
        try:
            found = tuple(int(part) for part in value.split(","))
        except ValueError:
            raise click.BadParameter(
                f"{value!r} is not a comma-separated list of numbers"
            ) from None
        for each in found:
            if not least <= each <= most:
                raise click.BadParameter(f"{each} is out of range: expected {least} to {most}")
        return found

    return check


def chosen(
    names: Sequence[str],
) -> Callable[[click.Context, click.Parameter, str], tuple[str, ...]]:
    """Some of these names with commas between them, or "all"."""

    def check(_ctx: click.Context, _param: click.Parameter, value: str) -> tuple[str, ...]:
        if value == "all":
            return tuple(names)
        found = tuple(dict.fromkeys(value.split(",")))
        for each in found:
            if each not in names:
                raise click.BadParameter(
                    f"unknown value {each!r}: choose from {', '.join(names)}; or all"
                )
        return found

    return check


def _writable(_ctx: click.Context, _param: click.Parameter, value: Path | None) -> Path | None:
    """Checked before the run, which takes long."""
    if value is not None and not value.parent.is_dir():
        raise click.BadParameter(f"there is no directory {value.parent}: create it first")
    try:
        if value is not None and not value.exists():
            TemporaryFile(dir=value.parent).close()
    except OSError as error:
        raise click.BadParameter(f"cannot write {value}: {error.strerror}") from None
    return value


def _drawable(ctx: click.Context, param: click.Parameter, value: Path | None) -> Path | None:
    if value is not None:
        if value.suffix not in (".svg", ".png"):
            raise click.BadParameter(f"{value}: the file name must end in .svg or .png")
        try:
            check_can_draw()
        except CannotDrawError as error:
            raise click.ClickException(str(error)) from error
    return _writable(ctx, param, value)


def _settings(
    _ctx: click.Context, _param: click.Parameter, values: tuple[str, ...]
) -> tuple[str, ...]:
    for value in values:
        if not value.startswith("FLO_") or "=" not in value:
            raise click.BadParameter(
                f"{value!r}: expected NAME=VALUE, for example FLO_LIMITS_LOG_BYTES_MAX=10MiB"
            )
    return values


_FILE = click.Path(dir_okay=False, writable=True, path_type=Path)


def picture_option(name: str, text: str, *, required: bool = False) -> Callable[[_C], _C]:
    """An option for a picture file, refused at once if the drawing library is missing."""
    return click.option(
        name, type=_FILE, metavar="FILE", callback=_drawable, required=required, help=text
    )


json_option = click.option(
    "--json",
    type=_FILE,
    metavar="FILE",
    callback=_writable,
    help="Also write the results to this JSON file.",
)
page_option = click.option(
    "--page",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    metavar="FILE",
    help="Also write the tables into this Markdown file, between its marker comments.",
)
count_option = click.option(
    "--count",
    type=click.IntRange(1),
    metavar="N",
    help="Measure until this many operations have completed, instead of for --seconds.",
)

repetitions_option = click.option(
    "--repetitions",
    type=click.IntRange(1),
    default=3,
    metavar="N",
    help="Repetitions of each measurement; the median is reported.",
)


value_bytes_option = click.option(
    "--value-bytes",
    type=click.IntRange(1, VALUE_BYTES_MAX),
    default=128,
    metavar="N",
    help="Value or payload size in bytes, up to 65536.",
)
directory_option = click.option(
    "--dir",
    "directory",
    type=click.Path(exists=True, file_okay=False, writable=True, resolve_path=True, path_type=Path),
    metavar="DIR",
    help="Directory for the nodes' temporary data, on the disk to be measured. By default, "
    "the system's temporary directory.",
)
partitions_option = click.option(
    "--partitions", type=click.IntRange(1, 256), default=8, metavar="N", help="1 to 256."
)


def rest_option(command: _C) -> _C:
    text = "Seconds to wait after a load, so that its last stores count."
    return seconds_option("--rest", SecondsParam(0), REST_S, text)(command)


def check_key_bytes(keys: int, value_bytes: int, versions: int = 1) -> None:
    """The load generator keeps an encoded put for each key in memory."""
    if keys * value_bytes * versions > KEYS_BYTES_MAX:
        size = f"{versions} versions of {value_bytes:,}" if versions > 1 else f"{value_bytes:,}"
        raise click.UsageError(
            f"{keys:,} keys with {size} bytes each exceed {KEYS_BYTES_MAX >> 20} MiB: "
            "lower --keys or --value-bytes"
        )


def cluster_options(command: _C) -> _C:
    """The options that `cluster_of` needs, and --json."""
    command = partitions_option(place_options(command))
    return click.option(
        "--nodes",
        type=click.IntRange(1, 9),
        default=3,
        metavar="N",
        help="Number of nodes, usually 1, 3 or 5.",
    )(command)


def place_options(command: _C) -> _C:
    """The options of `cluster_options` except the cluster's size."""
    return together(
        directory_option,
        click.option(
            "--setting",
            multiple=True,
            callback=_settings,
            metavar="FLO_...=VALUE",
            help="Environment variable for the nodes; may be repeated.",
        ),
        json_option,
    )(command)


def window_options(command: _C, default: MeasurementWindow = _WINDOW) -> _C:
    """The options that `window_of` needs, and --repetitions."""
    return together(
        seconds_option(
            "--seconds",
            SecondsParam(0, min_open=True),
            default.seconds,
            "Duration of each measurement, in seconds.",
        ),
        count_option,
        seconds_option(
            "--warmup",
            SecondsParam(0),
            default.warmup_s,
            "Seconds of warm-up load before the measurement.",
        ),
        repetitions_option,
    )(command)


def window_of(seconds: float, count: int | None, warmup: float) -> MeasurementWindow:
    """UsageError when both --seconds and --count are given to the command that runs."""
    source = click.get_current_context().get_parameter_source("seconds")
    if count is not None and source is not ParameterSource.DEFAULT:
        raise click.UsageError("--seconds and --count cannot be combined")
    return MeasurementWindow(seconds, warmup, count)


@contextmanager
def told_in_a_sentence() -> Generator[None]:
    """Reports expected errors of a measurement without a traceback."""
    try:
        yield
    except RanDryError:
        raise click.ClickException(
            "the benchmark ran out of preloaded messages: raise --keys (or --lengths), or lower "
            "--seconds or --outstanding"
        ) from None
    except (ConnectionError, RuntimeError) as error:
        raise click.ClickException(str(error)) from error


@contextmanager
def cluster_of(
    nodes: int, partitions: int, directory: Path | None, setting: tuple[str, ...]
) -> Generator[MeasuredCluster]:
    """A cluster that runs during the block."""
    with (
        told_in_a_sentence(),
        MeasuredCluster(nodes, partitions, directory, settings=setting) as cluster,
    ):
        yield cluster


def keep(path: Path | None, rows: Sequence[object], **found: object) -> None:
    """Writes the file for --json: the rows, and the options of the running command. `found` has
    settings that are no options, or take their place."""
    if path is not None:
        ctx = click.get_current_context()
        save(path, header(ctx.info_name or "", ctx.params | found), rows)


def check_page(page: Path | None, name: str) -> None:
    """Checks before a long run that its tables can be written to the page."""
    if page is not None:
        try:
            check_marks(page, name)
        except PageError as error:
            raise click.ClickException(str(error)) from error
