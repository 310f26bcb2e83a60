"""`flo import`: imports an exported file, a backup, or the keys of a Redis server."""

import asyncio
import os
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from datetime import UTC, datetime
from pathlib import Path

import click

from flo._export.fields import Document, Malformed
from flo._export.importer import import_objects
from flo._export.settings import SettingsImport, selected
from flo.cli.backup.shared import at_option
from flo.cli.common import output
from flo.cli.common.connecting import run_with_client, with_client
from flo.cli.common.data import STDIN
from flo.cli.common.output import EXIT_FAILED, EXIT_NO, EXIT_OK
from flo.cli.common.progress import Progress
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo
from flo.cli.transfer.export_backup import Backup, opened_backup
from flo.cli.transfer.export_lines import ExportScope
from flo.cli.transfer.import_conflicts import ImportConflicts
from flo.cli.transfer.import_file import ImportFileReader, open_file
from flo.client import FloClient
from flo.exceptions import FloError, ValidationError
from flo.export_types import PROBLEMS_MAX, ImportResult

_STEP = 1_000
_GOES_ON = "flo: the import is incomplete: the same command resumes it"


@click.command("import")
@click.argument("file", type=click.Path(path_type=Path), default=STDIN)
@click.argument("url", nargs=-1, metavar="[URL]")
@click.option(
    "--prefix", default="", metavar="TEXT", help="Only objects whose names begin with this prefix."
)
@click.option(
    "--overwrite",
    "--replace",
    is_flag=True,
    help="Replace existing objects and settings, except runs.",
)
@click.option("--partial", is_flag=True, help="Accept an incomplete file.")
@click.option("--dry-run", is_flag=True, help="List what the cluster lacks, and import nothing.")
@click.option(
    "--conflicts",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE",
    help="Append to FILE the objects that are not imported and differ from the cluster's.",
)
@at_option
@click.option(
    "--db",
    type=click.IntRange(0, 2**31 - 1),
    multiple=True,
    metavar="N",
    help="From Redis: only this database; may be repeated.",
)
@click.option("--match", metavar="PATTERN", help="From Redis: only keys that match, as in SCAN.")
@click.option(
    "--into", metavar="N|NAME", help="From Redis: the target database number or namespace in Flo."
)
@global_options
@pass_settings
def import_command(
    settings: Settings,
    file: Path,
    *,
    url: tuple[str, ...],
    prefix: str,
    overwrite: bool,
    partial: bool,
    dry_run: bool,
    conflicts: Path | None,
    at: int | None,
    db: tuple[int, ...],
    match: str | None,
    into: str | None,
) -> None:
    """Import an export (from a file or stdin), a backup, or the keys of a Redis server.

    A file may be compressed with gzip. If FILE is a backup directory, it is unpacked in TMPDIR. All
    namespaces are imported, unless --namespace names one. `flo import redis URL` copies the keys of
    all types, and compares them at the end. The URL is redis://USER:PASSWORD@HOST:PORT, or
    rediss:// for TLS; the password may be in REDISCLI_AUTH instead. It first warns of commands and
    settings that the source uses and the cluster lacks.

    Existing objects and differing settings stay, and cause exit code 1. After an interruption,
    repeat the command: nothing is imported twice. --dry-run and --conflicts first read the
    cluster's data, and exit with 1 only if something differs and cannot be imported.

    \b
    JSON: {"file", "written", "there", "existing", "left", "expired", "refused"}
    With --dry-run or --conflicts: also "conflicts"
    From Redis: {"source", "written", "there", "existing", "expired",
        "refused", "different", "problems"}

    \b
    Example: flo import backup.jsonl
    """
    is_backup = not url and str(file) != STDIN and os.path.isdir(file)
    if at is not None and not is_backup:
        raise click.UsageError(
            "--at selects a restore point, so it needs a backup: pass the backup's directory"
        )
    if (dry_run or conflicts) and (url or is_backup or overwrite):
        raise click.UsageError(
            "--dry-run and --conflicts need an export file, and cannot be combined with --overwrite"
        )
    if conflicts and not _is_own_file(conflicts, file):
        raise click.UsageError(f"--conflicts needs a regular file of its own, not {conflicts}")
    if str(file) == "redis" and len(url) == 1:
        if partial or "client.namespace" in settings.flags:
            raise click.UsageError(
                "--partial and --namespace do not apply to a Redis import: see --db and --into"
            )
        if "" in (match, into) or (prefix and match):
            raise click.UsageError(
                "--match and --into must not be empty, and --match cannot be combined with --prefix"
            )
        if into and not into.isprintable():
            raise click.UsageError("--into takes a database number or the name of a namespace")
        # Other commands start faster without redis-py.
        from flo.cli.import_redis.command import ImportScope, import_redis

        pattern = os.fsencode(match or re.sub(r"[][*?\\]", r"\\\g<0>", prefix) + "*")
        raise SystemExit(import_redis(settings, url[0], ImportScope(db, pattern, into, overwrite)))
    # The arguments are not quoted: one of them may hold a password.
    if url or (re.match("redis$|(rediss?|unix):/", str(file)) and not os.path.exists(file)):
        raise click.UsageError(
            "pass one existing file, or import from Redis with: flo import redis redis://HOST:PORT"
        )
    if db or match is not None or into is not None:
        raise click.UsageError("--db, --match and --into apply only to `flo import redis URL`")
    scope = ExportScope(settings.namespace if settings.has_namespace else None, prefix)
    if not is_backup:
        found = ImportConflicts(conflicts, dry_run=dry_run) if dry_run or conflicts else None
        _import_file(settings, file, scope, found, overwrite=overwrite, partial=partial)
    elif partial:
        raise click.UsageError(
            "--partial applies only to export files: for a damaged backup, select an earlier "
            "restore point with --at"
        )
    else:
        _import_backup(settings, file, scope, at, overwrite=overwrite)


def _import_backup(
    settings: Settings, directory: Path, scope: ExportScope, at_ms: int | None, *, overwrite: bool
) -> None:
    async def nothing(_: FloClient) -> int:
        return EXIT_OK

    def connect(*_: object) -> None:
        """A wrong address shall not show only when the backup is unpacked."""
        if code := asyncio.run(run_with_client(settings, nothing)):
            raise SystemExit(code)

    async def work(client: FloClient) -> int:
        progress = Progress("imported")
        objects, source = _counted(backup, scope, progress), f"{backup.cluster_id} {backup.cut_ms}"
        goes_on = True
        try:
            caller = client._open_caller()
            wanted = selected(backup.settings, *scope.encoded())
            stored = SettingsImport(caller, wanted, overwrite=overwrite)
            await stored.set_histories()
            result = await import_objects(caller, objects, source, overwrite=overwrite)
            await stored.set_limits()
            goes_on = False
        except FloError as error:
            goes_on = error.retryable
            raise
        finally:
            progress.clear()
            if goes_on:
                # Without the time, a later cut would be another import.
                at = f"{datetime.fromtimestamp(backup.cut_ms / 1000, UTC):%FT%T.%f}"[:-3]
                echo(f"{_GOES_ON}, with --at {at}Z", err=True)
        return _print_result(settings, directory, result, stored)

    with opened_backup(settings, directory, at_ms, connect) as backup:
        with_client(settings, work)


async def _counted(
    backup: Backup, scope: ExportScope, progress: Progress
) -> AsyncIterator[Document]:
    async with aclosing(backup.objects(scope, None)) as objects:
        async for each in objects:
            progress.add(1)
            yield each


def _is_own_file(path: Path, source: Path) -> bool:
    """A name with a dash is probably an option, such as `--dry-run`, after a forgotten value."""
    if str(path).startswith("-"):
        return False
    return not path.exists() or (path.is_file() and path.resolve() != source.resolve())


def _import_file(
    settings: Settings,
    file: Path,
    scope: ExportScope,
    conflicts: ImportConflicts | None,
    *,
    overwrite: bool,
    partial: bool,
) -> None:
    async def work(client: FloClient) -> int:
        with open_file(file, partial=partial) as stream:
            progress = Progress("imported")
            lines: ImportFileReader | None = None
            goes_on = True
            try:
                lines = ImportFileReader(stream, partial=partial)
                wanted = selected(lines.settings, *scope.encoded())
                stored = SettingsImport(client._open_caller(), wanted, overwrite=overwrite)
                stored.dry_run = conflicts is not None and conflicts.dry_run
                await stored.set_histories()
                objects = _wanted(lines, scope, progress)
                if conflicts is None:
                    result = await client.import_objects(
                        objects, source=lines.source, overwrite=overwrite
                    )
                else:
                    result = await conflicts.run(client, scope, objects, lines.source)
                await stored.set_limits()
                goes_on = False
            except (Malformed, ValidationError) as error:
                goes_on = False
                progress.clear()
                line = 1 if lines is None else lines.line
                writes = conflicts is None or not conflicts.dry_run
                _print_malformed(settings, file, error, line, writes=writes)
                return EXIT_FAILED
            except FloError as error:
                goes_on = error.retryable
                raise
            finally:
                progress.clear()
                if goes_on:
                    echo(_GOES_ON, err=True)
        return _print_result(settings, file, result, stored, conflicts)

    with_client(settings, work)


def _wanted(lines: ImportFileReader, scope: ExportScope, progress: Progress) -> Iterator[Document]:
    for count, each in enumerate(lines.objects(), 1):
        if count % _STEP == 0:
            progress.add(_STEP)
        if scope.holds(each):
            yield each


def _print_malformed(
    settings: Settings, file: Path, error: Exception, line: int, *, writes: bool
) -> None:
    """Prints the error, and how much of the file may be in the cluster."""
    message, before = f"{file}, line {line}: {error}", ""
    if line > 2 and writes:
        before = (
            ". Earlier lines may have been imported: correct this line, and import the file again"
        )
    if settings.output_format == "json":
        output.print_error_fields("MALFORMED_FILE", f"{message}{before}")
    else:
        echo(f"flo: {message}{before}", err=True)


def _print_result(
    settings: Settings,
    file: Path,
    result: ImportResult,
    stored: SettingsImport,
    conflicts: ImportConflicts | None = None,
) -> int:
    has_failed = _print_problems(result, stored) if conflicts is None else conflicts.report(stored)
    document = {
        "file": str(file),
        "written": result.written,
        "there": result.there,
        "existing": result.existing,
        "left": result.left,
        "expired": result.expired,
        "refused": result.refused,
    }
    verb = "would import" if stored.dry_run else "imported"
    text = f"{verb} {result.written:,} objects"
    if stored.changed:
        text += f" and {stored.changed:,} setting{'s' * (stored.changed > 1)}"
    if result.there:
        text += f", {result.there:,} were there already"
    if result.expired:
        text += f", {result.expired:,} had expired"
    if conflicts is not None:
        document["conflicts"] = conflicts.count
    output.print_result(document, text, settings.output_format)
    return EXIT_NO if has_failed else EXIT_OK


def _print_problems(result: ImportResult, stored: SettingsImport) -> bool:
    for problem in stored.kept[:PROBLEMS_MAX]:
        echo(f"flo: {problem}, which was not changed: --overwrite replaces it", err=True)
    for problem in result.problems:
        echo(f"flo: {problem}", err=True)
    if result.existing:
        echo(
            f"flo: {result.existing:,} objects already existed and were not changed, and "
            f"{result.left:,} objects that belong to them were skipped: --overwrite replaces them",
            err=True,
        )
    if result.refused:
        echo(f"flo: {result.refused:,} objects conflict with existing data", err=True)
    return bool(result.existing or result.refused or stored.kept)
