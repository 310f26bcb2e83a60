"""Reads values from arguments, stdin or files."""

import codecs
import json
import os
import stat
import sys
from pathlib import Path

import click

from flo._validation.payloads import BYTES_MAX
from flo.cli.common.settings import Settings
from flo.cli.common.terminal import echo

STDIN = "-"
_MARKS = (
    (codecs.BOM_UTF8, "UTF-8"),
    # Before UTF-16, whose little-endian mark is a prefix of this one.
    (codecs.BOM_UTF32_LE, "UTF-32"),
    (codecs.BOM_UTF32_BE, "UTF-32"),
    (codecs.BOM_UTF16_LE, "UTF-16"),
    (codecs.BOM_UTF16_BE, "UTF-16"),
)


def value_of(
    value: str | None, file: Path | None, name: str = "VALUE", *, is_parsed: bool = False
) -> bytes:
    """Returns one value, from the argument `name` or the file. Raises UsageError.

    JSON and YAML (`is_parsed`) get no warning: their parsers ignore or refuse the same things.
    """
    if (value is None) == (file is None):
        raise click.UsageError(f"pass either {name} or --file; use - as {name} to read stdin")
    return _value(value, file, warn=not is_parsed)


def values_of(values: tuple[str, ...], file: Path | None) -> list[bytes]:
    """Returns one or more values, from the arguments DATA or the file. Raises UsageError."""
    if bool(values) == (file is not None):
        raise click.UsageError("pass either DATA or --file; use - as DATA to read stdin")
    if values.count(STDIN) > 1:
        raise click.UsageError("stdin can be read only once: pass - for at most one argument")
    return [_value(value, file, warn=True) for value in values or (None,)]


def warn_about_content(data: bytes, file: str | Path | None) -> None:
    """Warns of what editors and shells add to a value unnoticed. Without a file, it is from stdin.

    Nearly every program ends its output with a newline, so a pipe gets no warning for that.
    """
    source = file or "stdin"
    if not data:
        warn(f"{source} is empty: storing an empty value")
        return
    encoding = next((name for mark, name in _MARKS if data.startswith(mark)), None)
    try:
        text = data.decode(encoding or "UTF-8")
    except UnicodeDecodeError:
        return
    if "\x00" in text:
        return  # Binary data may begin and end with any bytes.
    if encoding:
        warn(
            f"{source} begins with a {encoding} byte order mark, which is kept in the value:"
            " if that is not intended, save it as UTF-8 without the mark"
        )
    if text.endswith("\n") and (file or _stdin_is_file()):
        warn(
            f"{source} ends with a newline, which is kept in the value:"
            " if that is not intended, write the file with printf %s"
        )


def warn(message: str) -> None:
    context = click.get_current_context(silent=True)
    settings = None if context is None else context.find_object(Settings)
    if settings is not None and settings.output_format == "json":
        echo(json.dumps({"warning": {"message": message}}), err=True)
    else:
        echo(f"flo: warning: {message}", err=True)


def _stdin_is_file() -> bool:
    try:
        return stat.S_ISREG(os.fstat(sys.stdin.fileno()).st_mode)
    except (OSError, ValueError):
        return False


def _value(argument: str | None, file: Path | None, *, warn: bool) -> bytes:
    if argument is not None and argument != STDIN:
        return argument.encode("utf-8", "surrogateescape")
    data = _read(file)
    if warn:
        warn_about_content(data, file)
    return data


def _read(file: Path | None) -> bytes:
    try:
        with file.open("rb") if file else click.open_file(STDIN, "rb") as stream:
            data = stream.read(BYTES_MAX + 1)
    except (OSError, RuntimeError) as error:
        # A closed stdin raises RuntimeError.
        reason = error.strerror if isinstance(error, OSError) else "it is closed"
        raise click.UsageError(f"cannot read {file or 'stdin'}: {reason}") from error
    if len(data) > BYTES_MAX:
        raise click.UsageError(f"the value is longer than {BYTES_MAX} bytes")
    return data
