"""`flo import`: imports an exported file into a cluster."""

from collections.abc import Iterator
from pathlib import Path

import click

from flo._export_fields import Document, Malformed
from flo.cli import output
from flo.cli.connecting import with_client
from flo.cli.data import STDIN
from flo.cli.export_lines import Scope
from flo.cli.import_file import ImportFile, open_file
from flo.cli.output import EXIT_FAILED, EXIT_NO, EXIT_OK
from flo.cli.progress import Progress
from flo.cli.settings import Settings, global_options, pass_settings
from flo.client import FloClient
from flo.exceptions import FloError, ValidationError
from flo.export_types import ImportResult

_STEP = 1_000


@click.command("import")
@click.argument("file", type=click.Path(path_type=Path), default=STDIN)
@click.option("--prefix", default="", metavar="TEXT", help="Only names that begin with this text.")
@click.option("--overwrite", is_flag=True, help="Replace existing objects, except runs.")
@click.option("--partial", is_flag=True, help="Accept an incomplete file.")
@global_options
@pass_settings
def import_command(
    settings: Settings, file: Path, *, prefix: str, overwrite: bool, partial: bool
) -> None:
    """Import a file of flo export, or stdin; it may be compressed with gzip.

    Imports all namespaces, unless --namespace names one. Existing objects stay as they are, and
    make the exit code 1. After an interruption, repeat the command: nothing is imported twice.

    \b
    JSON: {"file", "written", "there", "existing", "left", "expired", "refused"}

    \b
    Example: flo import backup.jsonl
    """
    scope = Scope(settings.namespace if settings.has_namespace else None, prefix)

    async def work(client: FloClient) -> int:
        with open_file(file, partial=partial) as stream:
            progress = Progress("imported")
            lines: ImportFile | None = None
            goes_on = True
            try:
                lines = ImportFile(stream, partial=partial)
                result = await client.import_objects(
                    _wanted(lines, scope, progress), source=lines.source, overwrite=overwrite
                )
                goes_on = False
            except (Malformed, ValidationError) as error:
                goes_on = False
                progress.clear()
                _print_malformed(settings, file, error, 1 if lines is None else lines.line)
                return EXIT_FAILED
            except FloError as error:
                goes_on = error.retryable
                raise
            finally:
                progress.clear()
                if goes_on:
                    click.echo("flo: not all is imported: the same command goes on", err=True)
        return _print_result(settings, file, result)

    with_client(settings, work)


def _wanted(lines: ImportFile, scope: Scope, progress: Progress) -> Iterator[Document]:
    for count, each in enumerate(lines.objects(), 1):
        if count % _STEP == 0:
            progress.add(_STEP)
        if scope.holds(each):
            yield each


def _print_malformed(settings: Settings, file: Path, error: Exception, line: int) -> None:
    """Prints the error, and how much of the file may be in the cluster."""
    message, before = f"{file}, line {line}: {error}", ""
    if line > 2:
        before = ". Lines before it may be imported: correct it, and import the file again"
    if settings.output_format == "json":
        output.print_error_fields("MALFORMED_FILE", f"{message}{before}")
    else:
        click.echo(f"flo: {message}{before}", err=True)


def _print_result(settings: Settings, file: Path, result: ImportResult) -> int:
    for problem in result.problems:
        click.echo(f"flo: {problem}", err=True)
    if result.existing:
        click.echo(
            f"flo: {result.existing:,} existed and stayed as they are, {result.left:,} objects that"
            " belong to them are left out: --overwrite replaces them",
            err=True,
        )
    if result.refused:
        click.echo(f"flo: {result.refused:,} objects do not fit to what is there", err=True)
    document = {
        "file": str(file),
        "written": result.written,
        "there": result.there,
        "existing": result.existing,
        "left": result.left,
        "expired": result.expired,
        "refused": result.refused,
    }
    text = f"imported {result.written:,} objects"
    if result.there:
        text += f", {result.there:,} were there already"
    if result.expired:
        text += f", {result.expired:,} had expired"
    output.print_result(document, text, settings.output_format)
    return EXIT_NO if result.existing or result.refused else EXIT_OK
