"""`flo workflow check`: the mistakes in files of workflows, without a server."""

import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import click

from flo._util.display import escaped
from flo.cli.common import output
from flo.cli.common.own_packages import claim_package
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo, echo_unescaped
from flo.wire.messages.workflow_terms import SOURCE_BYTES_MAX

if TYPE_CHECKING:
    from cluster.engine.workflows.document import Diagnostic


def load_checker() -> Callable[[bytes], list["Diagnostic"]]:
    """The engine's check of a definition. It loads the YAML parser, which few commands need.

    It also works on Windows. Raises ImportError if another module hides the package `cluster`.
    """
    claim_package("cluster")
    from cluster.engine.workflows import definition

    return definition.check


@click.command("check")
@click.argument(
    "files", nargs=-1, required=True, type=click.Path(allow_dash=True), metavar="FILE..."
)
@global_options
@pass_settings
def check(settings: Settings, files: tuple[str, ...]) -> None:
    """Report all errors in workflow files, without a cluster.

    Each error is printed as FILE:LINE:COLUMN: MESSAGE. The file - is standard input.
    docs/reference/workflows.md describes the format.

    The exit code is 0 if all files are valid, 1 if there are errors, and 2 if a file cannot be
    read.

    \b
    JSON: {"file", "mistakes": [{"line", "column", "message"}]} on a line for each file

    \b
    Example: flo workflow check order.yaml
    """
    try:
        mistakes_in = load_checker()
    except ImportError as clash:
        echo(f"flo: {clash}", err=True)
        raise SystemExit(output.EXIT_FAILED) from clash
    code = output.EXIT_OK
    for name in files:
        try:
            mistakes = mistakes_in(_read(name))
        except OSError as error:
            echo(f"flo: cannot read {name}: {error.strerror}", err=True)
            code = output.EXIT_USAGE
            continue
        code = max(code, output.EXIT_NO if mistakes else output.EXIT_OK)
        if settings.output_format == "json":
            output.print_json({"file": name, "mistakes": [each._asdict() for each in mistakes]})
            continue
        for line, column, message in mistakes:
            place = click.style(escaped(f"{name}:{line}:{column}:"), fg="red")
            echo_unescaped(f"{place} {escaped(message)}")
        if not mistakes and output.is_terminal("stdout"):
            echo_unescaped(f"{escaped(name)}: {click.style('no mistakes', fg='green')}")
    raise SystemExit(code)


def _read(name: str) -> bytes:
    """One byte more than is allowed shows that a file is too large."""
    if name == "-":
        return sys.stdin.buffer.read(SOURCE_BYTES_MAX + 1)
    with Path(name).open("rb") as file:
        return file.read(SOURCE_BYTES_MAX + 1)
