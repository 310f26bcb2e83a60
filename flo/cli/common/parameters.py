"""Arguments and options that several commands share."""

import math
from collections.abc import Callable
from functools import partial, wraps
from pathlib import Path
from typing import NamedTuple, ParamSpec, TypeVar

import click

import flo
from flo._util.durations import amount_of, rounded
from flo.wire.limits import TTL_MS_MAX, WAIT_MS_MAX

_C = TypeVar("_C", bound=Callable[..., object])
_P = ParamSpec("_P")
_R = TypeVar("_R")

_U32_MAX = (1 << 32) - 1
_U64_MAX = (1 << 64) - 1

SEQUENCE = click.IntRange(0, _U64_MAX)
"""A sequence number from the server."""
TAKES_UNITS = "Accepts units, such as 30s or 5m."
"""Of options for a duration, in their help."""


def number_option(
    name: str,
    metavar: str,
    text: str,
    *,
    least: int = 1,
    most: int = _U64_MAX,
    default: int | None = None,
) -> Callable[[_C], _C]:
    """An option for a number. Its help omits the maximum, which is rarely relevant."""

    def check(_ctx: click.Context, _param: click.Parameter, value: int | None) -> int | None:
        if value is not None and value > most:
            raise click.BadParameter(f"{value} is more than {most}")
        return value

    kind = click.IntRange(least)
    return click.option(
        name, metavar=metavar, type=kind, default=default, callback=check, help=text
    )


_PLAIN = {
    "AGE": (1000, "seconds"),
    "MS": (1, "milliseconds"),
    "S": (1_000, "seconds"),
    "H": (3_600_000, "hours"),
}
"""The unit of a plain number, by the metavar of the option."""


def _written(ms: int) -> str:
    """A limit in its largest whole unit."""
    for unit, size in (("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)):
        if ms and not ms % size:
            return f"{ms // size}{unit}"
    return f"{ms} ms"


def not_a_duration(value: object, units: str) -> str:
    return f"{value!r} is not a duration: pass a number of {units}, or a value such as 30s or 5m"


def duration_option(
    name: str,
    text: str,
    *,
    metavar: str = "MS",
    least: int = 1,
    most: int = _U32_MAX,
    default: int | str | None = None,
    required: bool = False,
) -> Callable[[_C], _C]:
    """An option for a duration, which the command gets in milliseconds; by default at most 49
    days. With the metavar AGE, a number needs its unit."""
    unit_ms, units = _PLAIN[metavar]

    def read(_ctx: click.Context, _param: click.Parameter, value: str | None) -> int | None:
        if value is None:
            return None
        amount = amount_of(value, unit_ms)
        if metavar == "AGE" and (amount is None or not value.strip()[-1].isalpha()):
            raise click.BadParameter(
                f"{value!r} is not a valid age: include a unit, for example 7d or 12h"
            )
        if amount is None or math.isinf(amount):
            raise click.BadParameter(not_a_duration(value, units))
        ms = rounded(amount * unit_ms)
        if ms < least:
            raise click.BadParameter(f"{value} is less than {_written(least)}")
        if ms > most:
            raise click.BadParameter(f"{value} is more than {_written(most)}")
        return ms

    option = partial(
        click.option,
        name,
        metavar=metavar,
        # Otherwise click takes the type of the default.
        type=click.STRING,
        callback=read,
        help=f"{text} {TAKES_UNITS}",
    )
    # With a default, even None, an option is never missing.
    return option(required=True) if required else option(default=default)


def ttl_option(*, required: bool = False) -> Callable[[_C], _C]:
    """The option for the time to live of a key."""
    text = "Seconds until the key expires."
    return duration_option("--ttl", text, metavar="S", most=TTL_MS_MAX, required=required)


def wait_option(name: str, text: str, default: int | None = 0) -> Callable[[_C], _C]:
    """An option for how long a command waits, at most five minutes."""
    return duration_option(name, text, least=0, most=WAIT_MS_MAX, default=default)


def retry_options(command: Callable[_P, _R]) -> Callable[_P, _R]:
    """Adds the options for the pauses after failures."""

    @wraps(command)
    def in_order(*args: _P.args, **options: _P.kwargs) -> _R:
        first_ms, most_ms = options["retry"], options["retry_max"]
        if isinstance(first_ms, int) and isinstance(most_ms, int) and most_ms < first_ms:
            raise click.UsageError(
                f"--retry-max of {most_ms} ms is less than --retry of {first_ms} ms"
            )
        return command(*args, **options)

    longest = duration_option("--retry-max", "Maximum backoff after a failure. [300000]", least=0)
    first = duration_option(
        "--retry",
        "Backoff after a worker's first failure; it doubles with each one. [1000]",
        least=0,
    )
    return first(longest(in_order))


file_option = click.option(
    "--file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Read the data from this file.",
)
txn_option = number_option("--txn", "ID", "Run in this transaction; see flo kv begin.")
cas_option = number_option("--cas", "V", "Only if the key has version V.", least=0)
block_option = wait_option("--block", "If nothing is available, wait this long for data to arrive.")
prefix_argument = click.argument("prefix", default="")
limit_option = click.option(
    "--limit",
    default=100,
    show_default=True,
    type=click.IntRange(1),
    metavar="N",
    help="Maximum number of results to print.",
)


class StartPosition(NamedTuple):
    """The start of a read: an id, only new records (`tail`), or the first record."""

    place: "flo.StreamID | None" = None
    tail: bool = False


def start(_ctx: click.Context, _param: click.Parameter, value: str | None) -> StartPosition:
    """Parses `--start ID|$`."""
    if value == "$":
        return StartPosition(tail=True)
    return StartPosition(None if value is None else _stream_id(value))


def first_id(
    _ctx: click.Context, _param: click.Parameter, value: str | None
) -> "flo.StreamID | None":
    """Parses an id; a time alone means its first one."""
    return None if value is None else _stream_id(value)


def last_id(
    _ctx: click.Context, _param: click.Parameter, value: str | None
) -> "flo.StreamID | None":
    """Parses an inclusive end; a time alone means its last id."""
    if value is None:
        return None
    place = _stream_id(value)
    return place if "-" in value else flo.StreamID(place.timestamp_ms, _U64_MAX)


def stream_ids(
    _ctx: click.Context, _param: click.Parameter, values: tuple[str, ...]
) -> "list[flo.StreamID]":
    """Parses ids of records."""
    return [_stream_id(value) for value in values]


def headers(
    _ctx: click.Context, _param: click.Parameter, values: tuple[str, ...]
) -> dict[str, str] | None:
    """Parses headers of the form name=value."""
    found: dict[str, str] = {}
    for each in values:
        name, equals, value = each.partition("=")
        if not equals:
            raise click.BadParameter(f"{each!r} is not a header: write NAME=VALUE")
        found[name] = value
    return found or None


def _stream_id(text: str) -> "flo.StreamID":
    try:
        place = flo.StreamID.parse(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error
    if not (0 <= place.timestamp_ms <= _U64_MAX and 0 <= place.sequence <= _U64_MAX):
        raise click.BadParameter(f"{text!r} is not a stream id: write it as 1700000000000-0")
    return place
