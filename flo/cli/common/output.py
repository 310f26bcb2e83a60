"""Prints results to stdout and messages to stderr, and chooses the exit code."""

import base64
import json
import shutil
import sys
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Literal, NoReturn, TextIO

import click

from flo._util.counters import MayCount
from flo._util.display import escaped, escaped_json
from flo._util.server_check import Package
from flo.cli.common.own_packages import claim_package, claim_server
from flo.cli.common.settings import Format
from flo.cli.common.terminal import echo, echo_unescaped
from flo.exceptions import (
    ConflictError,
    FloError,
    InvalidEndpointError,
    NotFoundError,
    Outcome,
    ValidationError,
)
from flo.wire.status import Ran, Reason

EXIT_OK = 0
EXIT_NO = 1
EXIT_USAGE = 2
EXIT_FAILED = 3
EXIT_INTERRUPTED = 130
"""What shells report for a program that Ctrl-C ended."""


_NAME_MIN = 20
"""Characters of a name that a table shows at least."""


def exit_code(error: FloError) -> int:
    """1 for a negative answer, 2 for an invalid request, 3 for failures."""
    if isinstance(error, NotFoundError | ConflictError):
        return EXIT_NO
    if isinstance(error, ValidationError | InvalidEndpointError):
        return EXIT_USAGE
    return EXIT_FAILED


def need_server() -> None:
    """Lets `import cluster` find the server. Exits on Windows, and if that is impossible."""
    try:
        claim_server()
    except ImportError as clash:
        _exit_with(clash)


def need_package(package: Package) -> None:
    """Lets an import find this package of Flo, on any system. Exits if that is impossible."""
    try:
        claim_package(package)
    except ImportError as clash:
        _exit_with(clash)


def _exit_with(clash: ImportError) -> NoReturn:
    echo(f"flo: {clash}", err=True)
    raise SystemExit(EXIT_FAILED) from clash


def print_error(error: FloError, output_format: Format, *, hint: str = "") -> None:
    """Prints one line to stderr; the JSON form omits the hint."""
    if output_format == "json":
        print_error_fields(error.code, str(error), outcome=error.outcome, retryable=error.retryable)
        return
    unknown = " (outcome unknown)" * (error.outcome == "unknown")
    advice = f". {hint}" if hint else ""
    echo(f"flo: {error}{unknown}{advice}", err=True)


def print_error_fields(
    code: str, message: str, *, outcome: Outcome = "not_applied", retryable: bool = False
) -> None:
    """Prints an error as JSON."""
    fields = {"code": code, "message": message, "outcome": outcome, "retryable": retryable}
    echo_unescaped(json.dumps({"error": fields}), err=True)


def print_missing(key: str, output_format: Format) -> None:
    """Prints to stderr that a key does not exist."""
    print_not_found(f"no such key: {key}", output_format)


def print_not_found(message: str, output_format: Format) -> None:
    """Prints to stderr that there is no result."""
    print_error(NotFoundError(message, reason=Reason.NOT_FOUND, ran=Ran.NO), output_format)


def print_more(limit: int, things: str, *, more: bool) -> None:
    """Prints a message if `--limit` left some out."""
    if more:
        echo(f"flo: there are more than {limit} {things}: raise --limit", err=True)


def is_terminal(name: Literal["stdout", "stderr"]) -> bool:
    """Whether a terminal is connected."""
    return _is_tty(sys.stdout if name == "stdout" else sys.stderr)


@lru_cache(maxsize=2)
def _is_tty(stream: TextIO | None) -> bool:
    """Cached, since a listing would make a system call for each key."""
    return stream is not None and stream.isatty()


def print_json(document: Mapping[str, object]) -> None:
    """Prints one JSON object on one line."""
    echo_unescaped(json.dumps(document))


def print_with_json(document: Mapping[str, object], name: str, text: bytes) -> None:
    """Prints the object with one more member, whose JSON text stays unchanged, including its
    numbers."""
    # Line breaks can only be between the tokens of JSON, where a space has the same meaning.
    on_one_line = text.translate(bytes.maketrans(b"\r\n", b"  ")).strip()
    print_json_lines(f'{json.dumps(document)[:-1]}, "{name}": '.encode() + on_one_line + b"}\n")


def print_result(
    document: Mapping[str, object], text: str, output_format: Format, *, keep: str = ""
) -> None:
    """Prints the object, or the text with the same meaning. On a terminal, the text's control
    characters are escaped, except those in `keep`."""
    if output_format == "json":
        print_json(document)
    else:
        echo_unescaped(escaped(text, keep) if is_terminal("stdout") else text)


def print_raw(value: bytes) -> None:
    """Prints a value: unchanged into a pipe or file, and with escapes on a terminal, because
    values such as events contain names."""
    if is_terminal("stdout"):
        value = escaped(value.replace(b"\r\n", b"\n"), keep="\n\t").encode()
    sys.stdout.buffer.write(value)


def print_json_lines(lines: bytes) -> None:
    """Prints encoded JSON. The escapes for a terminal keep it valid."""
    if is_terminal("stdout"):
        lines = escaped_json(lines.decode(errors="replace")).encode()
    sys.stdout.buffer.write(lines)


def flush() -> None:
    """Flushes what `print_raw` has written."""
    sys.stdout.buffer.flush()


def print_value(value: bytes) -> None:
    """Prints a value; on a terminal, a line break follows, so that the prompt has its own line."""
    print_raw(value)
    if is_terminal("stdout") and not value.endswith(b"\n"):
        print_raw(b"\n")


def print_name(name: str, end: str = "\n") -> None:
    """Prints a key: escaped on a terminal, else unchanged, even if it is not UTF-8."""
    data = name.encode("utf-8", "surrogateescape")
    sys.stdout.buffer.write(
        (escaped(data).encode() if is_terminal("stdout") else data) + end.encode()
    )


def print_line(*columns: str, value: bytes) -> None:
    """Prints columns separated by tabs, then the value."""
    print_raw("".join(f"{column}\t" for column in columns).encode() + value + b"\n")


def value_fields(value: bytes, name: str = "value") -> dict[str, object]:
    """The JSON form of a value."""
    try:
        return {name: value.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(value).decode()}


def read_fields(found: MayCount) -> dict[str, object]:
    """The JSON form of a value that was read; of a counter also the number."""
    fields = value_fields(found.value)
    return fields if found.counter is None else {**fields, "counter": found.counter}


def read_text(found: MayCount) -> bytes:
    """The text form of a value that was read: the number of a counter, else the value unchanged."""
    return found.value if found.counter is None else b"%d" % found.counter


def print_table(
    header: Sequence[str],
    rows: Iterable[Sequence[object]],
    *,
    align: Sequence[Literal["<", ">"]],
    colours: Mapping[str, str] | None = None,
    shorten: bool = True,
) -> None:
    """Prints a table with columns as wide as their content. On a terminal, long names in the first
    column are shortened, so that each line fits.

    `colours`: by the text of a cell, its colour on a terminal.
    """
    lines = [tuple(header), *(tuple(escaped(str(cell)) for cell in row) for row in rows)]
    widths = [max(len(cell) for cell in column) for column in zip(*lines, strict=True)]
    if shorten and is_terminal("stdout"):
        others = sum(widths[1:]) + 2 * len(widths[1:])
        widths[0] = min(widths[0], max(_NAME_MIN, shutil.get_terminal_size().columns - others))
        lines = [(_shortened(line[0], widths[0]), *line[1:]) for line in lines]
    for line in lines:
        cells = (
            _coloured(f"{cell:{side}{width}}", (colours or {}).get(cell))
            for cell, side, width in zip(line, align, widths, strict=True)
        )
        echo_unescaped("  ".join(cells).rstrip())


def print_rows(
    header: Sequence[str],
    rows: Iterable[Sequence[object]],
    colours: Mapping[str, str] | None = None,
) -> None:
    """Prints a table on a terminal, with whole ids to copy; else the rows alone, with tabs."""
    if is_terminal("stdout"):
        print_table(header, rows, align=["<"] * len(header), colours=colours, shorten=False)
        return
    for row in rows:
        echo_unescaped("\t".join(escaped(str(cell)) for cell in row))


def _coloured(text: str, colour: str | None) -> str:
    """With a colour that `click.echo` removes unless it prints to a terminal."""
    return text if colour is None else click.style(text, fg=colour)


def _shortened(name: str, width: int) -> str:
    """Both ends of a name that is too long."""
    if len(name) <= width:
        return name
    end = width // 3
    return f"{name[: width - end - 3]}...{name[-end:]}"
