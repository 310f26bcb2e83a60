"""Prints text so that control characters in names cannot act on a terminal.

All commands print through this module or `flo.cli.common.output`; the linter refuses `click.echo`.
"""

import click

from flo._util.display import escaped


def echo(*lines: str, err: bool = False) -> None:
    """Prints each line with its control characters escaped, line breaks included."""
    echo_unescaped("\n".join(map(escaped, lines)), err=err)


def echo_in_place(line: str) -> None:
    """Overwrites the current line of stderr, for progress."""
    echo_unescaped(f"\r{escaped(line)}", err=True, nl=False)


def clear_line(width: int) -> None:
    """Erases what `echo_in_place` has printed."""
    echo_unescaped(f"\r{' ' * width}\r", err=True, nl=False)


def echo_unescaped(text: str, *, err: bool = False, nl: bool = True) -> None:
    """Prints text that has colours or a layout. The caller must have escaped the names in it."""
    click.echo(text, err=err, nl=nl)  # noqa: TID251
