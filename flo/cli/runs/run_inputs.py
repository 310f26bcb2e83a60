"""Reads the inputs, messages and labels of runs."""

import json
from collections.abc import Callable
from datetime import datetime
from pathlib import Path
from typing import NoReturn, TypedDict, TypeVar

import click

from flo.cli.backup.shared import parse_time
from flo.cli.common.data import value_of
from flo.cli.common.parameters import duration_option, file_option
from flo.cli.common.settings import idempotency_option
from flo.wire.limits import TTL_MS_MAX, U8_MAX
from flo.wire.run_terms import DEFAULT_PRIORITY

_C = TypeVar("_C", bound=Callable[..., object])
_OR_RAW = "or pass --raw to send the bytes unchanged"
_MS_DIGITS = range(12, 15)
"""Fewer digits may be a date."""


class StartOptions(TypedDict):
    """What `start_options` passes to a command."""

    file: Path | None
    raw: bool
    key: str | None
    delay: int
    priority: int
    labels: dict[str, object]
    wait: bool


raw_option = click.option("--raw", is_flag=True, help="Send the bytes unchanged, JSON or not.")


def label_option(text: str) -> Callable[[_C], _C]:
    return click.option(
        "--label",
        "--labels",
        "labels",
        metavar="K=V",
        multiple=True,
        callback=_labels,
        help=f"{text} May be repeated, or be a JSON object.",
    )


def tag_option(text: str) -> Callable[[_C], _C]:
    return click.option(
        "--tag", "tags", metavar="TAG", multiple=True, help=f"{text} May be repeated."
    )


def start_options(command: _C) -> _C:
    """Adds the options of the commands that start a run."""
    options: list[Callable[[_C], _C]] = [
        file_option,
        raw_option,
        idempotency_option(
            "--idempotency-key", text="Idempotency key: a second start returns the existing run."
        ),
        duration_option(
            "--delay", "Delay before the run starts.", least=0, most=TTL_MS_MAX, default=0
        ),
        click.option(
            "--priority",
            metavar="N",
            type=click.IntRange(0, U8_MAX),
            default=DEFAULT_PRIORITY,
            show_default=True,
            help="Runs with a higher priority start first.",
        ),
        label_option("Run only on a worker with this label."),
        click.option("--wait", is_flag=True, help="Wait until the run ends, and print its result."),
    ]
    for option in reversed(options):
        command = option(command)
    return command


def input_of(
    value: str | None, file: Path | None, *, raw: bool | None, name: str = "INPUT"
) -> bytes:
    """JSON as UTF-8, from the argument, stdin or the file; empty without any. Raises UsageError.

    `raw` is None for a command without that option.
    """
    if value is None and file is None:
        return b""
    data = value_of(value, file, name, is_parsed=not raw)
    if raw:
        return data
    source = name if file is None else click.format_filename(file)
    or_raw = "" if raw is None else f", {_OR_RAW}"
    encoding = json.detect_encoding(data)
    try:
        text = data.decode(encoding)
        if not text.strip():
            raise click.UsageError(f"{source} is empty: write JSON{or_raw}")
        _parse(text)
    except UnicodeDecodeError as error:
        raise click.UsageError(
            f"{source} is not valid {error.encoding.upper()} at byte {error.start}: save it as"
            f" UTF-8{or_raw}"
        ) from None
    except RecursionError:
        raise click.UsageError(f"{source} is nested too deeply: flatten it{or_raw}") from None
    except ValueError as error:
        raise click.UsageError(
            f"{source} is not JSON: {error}. Write one value, with text in double quotes as in"
            f" '\"Ada\"'{or_raw}"
        ) from None
    # Not encoded again, which would round numbers.
    return text.strip().replace("\r\n", "\n").encode()


def read_moment(_ctx: click.Context, _param: click.Parameter, value: str | None) -> int | None:
    if value is None:
        return None
    if value.isascii() and value.isdigit() and len(value) in _MS_DIGITS:
        return int(value)
    try:
        return parse_time(value, datetime.now().astimezone())
    except ValueError:
        raise click.BadParameter(
            f"{value!r} is not a valid time: use a form such as '2026-03-01 14:05:09.250', "
            "'14:05' or '2h ago', or Unix milliseconds"
        ) from None


def _parse(text: str) -> object:
    def refuse(constant: str) -> NoReturn:
        raise ValueError(f"JSON does not allow {constant}")

    return json.loads(text, parse_constant=refuse)


def _json_or_text(text: str) -> object:
    try:
        return _parse(text)
    except (ValueError, RecursionError):
        return text


def _labels(
    _ctx: click.Context, _param: click.Parameter, values: tuple[str, ...]
) -> dict[str, object]:
    found: dict[str, object] = {}
    for each in values:
        key, equals, value = each.partition("=")
        if isinstance(several := _json_or_text(each), dict):
            found |= several
        elif key and equals:
            found[key] = _json_or_text(value)
        else:
            raise click.BadParameter(
                f"{each!r} is not a label: write KEY=VALUE, for example gpu=true"
            )
    return found
