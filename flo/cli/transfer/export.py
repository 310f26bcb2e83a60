"""`flo export`: all data of a cluster, or of a backup, as JSON lines."""

import asyncio
import sys
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from pathlib import Path
from typing import NamedTuple

import click

from flo._export.exporter import read_rows
from flo._export.fields import Document
from flo._export.settings import StoredSettings, read_settings, selected
from flo._util.display import moment
from flo._util.system import sync_file
from flo._validation.names import encode_namespace, encode_prefix
from flo.cli.backup.shared import DIRECTORY, at_option
from flo.cli.common import output
from flo.cli.common.connecting import with_client
from flo.cli.common.data import STDIN as STDOUT
from flo.cli.common.output import EXIT_FAILED, EXIT_OK
from flo.cli.common.progress import Progress
from flo.cli.common.settings import Settings, global_options, pass_settings
from flo.cli.common.terminal import echo
from flo.cli.transfer import export_file
from flo.cli.transfer.export_backup import opened_backup
from flo.cli.transfer.export_file import InterruptedExport
from flo.cli.transfer.export_lines import ExportScope, end_line, header_line, to_line
from flo.client import FloClient
from flo.exceptions import ValidationError

_BLOCK_BYTES = 256 << 10
_RESUMED = (
    "flo: the runs were read after the interruption. If any went on meanwhile, the file may have "
    "steps without their writes: export again with --force"
)


class _ExportSource(NamedTuple):
    """A cluster, or a restore point of its backup."""

    cluster_id: object
    cut_ms: int | None
    objects: Callable[[ExportScope, Document | None], AsyncGenerator[Document, None]]
    """Those after an object."""
    settings: list[StoredSettings]


@click.command("export")
@click.argument("file", type=click.Path(path_type=Path), default=STDOUT)
@click.option(
    "--prefix", default="", metavar="TEXT", help="Only objects whose names begin with this prefix."
)
@click.option("--resume", is_flag=True, help="Continue an interrupted export.")
@click.option("--force", is_flag=True, help="Replace the file if it exists.")
@click.option(
    "--from", "backup", metavar="DIR", type=DIRECTORY, help="Read a backup instead of a cluster."
)
@at_option
@global_options
@pass_settings
def export_command(
    settings: Settings,
    file: Path,
    *,
    prefix: str,
    resume: bool,
    force: bool,
    backup: Path | None,
    at: int | None,
) -> None:
    """Write all keys, queues, streams, functions and runs to FILE or stdout, as JSON lines.

    Exports all namespaces, unless --namespace names one. The cluster may be in use; data that is
    written meanwhile may or may not be included. With --from it needs no cluster, and exports one
    restore point of a backup, which is unpacked in TMPDIR; --resume then needs --from again.
    FILE is readable only by its owner.

    \b
    JSON: {"file", "objects", "bytes"}, if FILE is given

    \b
    Example: flo export backup.jsonl
    """
    scope = ExportScope(settings.namespace if settings.has_namespace else None, prefix)
    to_stdout = str(file) == STDOUT
    if resume and (force or to_stdout):
        raise click.UsageError("--resume needs a file, and cannot be combined with --force")
    if at is not None and backup is None:
        raise click.UsageError(
            "--at selects a restore point, so it needs a backup: pass its directory with --from"
        )
    if not (resume or to_stdout):
        export_file.check_new(file, force=force)
    job = _ExportJob(settings, file, scope, resume=resume, force=force)
    if backup is not None:
        raise SystemExit(job.from_backup(backup, at))
    with_client(settings, job.from_cluster)


class _ExportJob:
    """Its methods return the exit code."""

    def __init__(
        self, settings: Settings, file: Path, scope: ExportScope, *, resume: bool, force: bool
    ) -> None:
        self._settings = settings
        self._file = file
        self._scope = scope
        self._resume = resume
        self._force = force

    async def from_cluster(self, client: FloClient) -> int:
        async def objects(
            scope: ExportScope, after: Document | None
        ) -> AsyncGenerator[Document, None]:
            must_warn = after is not None
            async with aclosing(
                client.export(scope.namespace, prefix=scope.prefix, after=after)
            ) as found:
                async for each in found:
                    if must_warn and each["type"] == "run":
                        must_warn = False
                        echo(_RESUMED, err=True)
                    yield each

        caller, (namespace, prefix) = client._open_caller(), self._encoded_scope()
        if self._settings.credentials.key is not None and not self._resume:
            # A missing right must show before anything is written, or a file is replaced.
            async with aclosing(read_rows(caller, namespace, prefix, ())) as rows:
                await anext(rows, None)
        settings = await read_settings(caller, namespace, prefix)
        cluster_id = (await client.cluster_status()).get("cluster_id")
        return await self._export(_ExportSource(cluster_id, None, objects, settings))

    def _encoded_scope(self) -> tuple[bytes | None, bytes]:
        """Raises ValidationError."""
        namespace, prefix = self._scope
        encode_prefix(b"" if namespace is None else encode_namespace(namespace), prefix, "prefix")
        return self._scope.encoded()

    def from_backup(self, directory: Path, at_ms: int | None) -> int:
        try:
            self._encoded_scope()
        except ValidationError as error:
            raise click.UsageError(str(error)) from error
        begun = None
        if self._resume:
            target, begun = export_file.reopen(self._file)
            target.close()
        if begun is not None and at_ms is None:
            at_ms = begun.cut_ms  # The backup may have later restore points by now.

        def check(cluster_id: str, cut_ms: int) -> None:
            if begun is not None:
                self._check_same(begun, cluster_id, cut_ms)

        with opened_backup(self._settings, directory, at_ms, check) as backup:
            return asyncio.run(self._export(_ExportSource(*backup)))

    async def _export(self, origin: _ExportSource) -> int:
        file, scope = self._file, self._scope
        if str(file) == STDOUT:
            return await _print(origin, scope)
        begun: InterruptedExport | None = None
        if self._resume:
            target, begun = export_file.reopen(file)
        else:
            target = export_file.create(file, force=self._force)
        is_whole = False
        try:
            with target:
                if begun is not None:
                    self._check_same(begun, origin.cluster_id, origin.cut_ms)
                count = await _write(origin, target.write, scope, begun)
                target.flush()
                sync_file(target.fileno())
                size = target.tell()
            is_whole = True
        except click.UsageError:
            # The file belongs to another export, and stays unchanged.
            is_whole = True
            raise
        except OSError as error:
            echo(f"flo: cannot write {file}: {error.strerror}", err=True)
            return EXIT_FAILED
        finally:
            if not is_whole:
                echo(f"flo: {file} is not complete: --resume continues it", err=True)
        document = {"file": str(file), "objects": count, "bytes": size}
        written = scope if begun is None else begun.scope
        # Shows the scope, so that a partial export is not mistaken for a full backup.
        text = f"exported {count:,} objects" + f" of {written}" * (written != ExportScope())
        if origin.cut_ms is not None:
            text += f" from the cut of {moment(origin.cut_ms)}"
        output.print_result(document, text, self._settings.output_format)
        return EXIT_OK

    def _check_same(self, begun: InterruptedExport, cluster_id: object, cut_ms: int | None) -> None:
        """Raises UsageError if the file belongs to another export."""
        file, scope = self._file, self._scope
        # Without options, the file defines the scope.
        if scope not in (begun.scope, ExportScope()):
            raise click.UsageError(f"{file} is an export of {begun.scope}, not of {scope}")
        if begun.cluster_id != cluster_id:
            raise click.UsageError(
                f"{file} is an export of cluster {begun.cluster_id}, this one is {cluster_id}"
            )
        if begun.cut_ms is None and cut_ms is not None:
            raise click.UsageError(
                f"{file} is an export of a running cluster: omit --from to resume it"
            )
        if begun.cut_ms is not None and begun.cut_ms != cut_ms:
            raise click.UsageError(
                f"{file} is an export of the restore point of {moment(begun.cut_ms)}: to resume "
                "it, pass --from with a backup that has this restore point, and omit --at"
            )


async def _print(origin: _ExportSource, scope: ExportScope) -> int:
    try:
        await _write(origin, output.print_json_lines, scope, None)
        sys.stdout.buffer.flush()
    except BrokenPipeError:
        raise
    except OSError as error:
        echo(f"flo: cannot write the result: {error.strerror}", err=True)
        return EXIT_FAILED
    return EXIT_OK


async def _write(
    origin: _ExportSource,
    write: Callable[[bytes], object],
    scope: ExportScope,
    begun: InterruptedExport | None,
) -> int:
    """Writes the missing objects; returns the number of all objects in the file."""
    progress = Progress("exported", 0 if begun is None else begun.objects)
    after: Document | None = None
    if begun is None:
        at_ms = origin.cut_ms or time.time_ns() // 1_000_000
        settings = selected(origin.settings, *scope.encoded())
        write(header_line(origin.cluster_id, scope, at_ms, settings, of_cut=bool(origin.cut_ms)))
    elif begun.is_complete:
        return begun.objects
    else:
        scope, after = begun.scope, begun.after
    try:
        async for block, count in _blocks(origin.objects(scope, after)):
            write(block)
            progress.add(count)
    finally:
        progress.clear()
    write(end_line(progress.count))
    return progress.count


async def _blocks(found: AsyncIterator[Document]) -> AsyncIterator[tuple[bytes, int]]:
    """Yields blocks of lines with their number."""
    lines: list[bytes] = []
    size = 0
    async for document in found:
        line = to_line(document)
        lines.append(line)
        size += len(line)
        if size >= _BLOCK_BYTES:
            yield b"".join(lines), len(lines)
            lines, size = [], 0
    yield b"".join(lines), len(lines)
