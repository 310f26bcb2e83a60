"""`flo export`: all data of a cluster as JSON lines."""

import os
import sys
import time
from collections.abc import AsyncIterator
from contextlib import aclosing
from pathlib import Path
from typing import BinaryIO

import click

from flo._export_fields import Document
from flo.cli import export_file, output
from flo.cli.connecting import with_client
from flo.cli.data import STDIN as STDOUT
from flo.cli.export_file import Begun
from flo.cli.export_lines import Scope, end_line, header_line, to_line
from flo.cli.output import EXIT_FAILED, EXIT_OK
from flo.cli.progress import Progress
from flo.cli.settings import Settings, global_options, pass_settings
from flo.client import FloClient

_BLOCK_BYTES = 256 << 10


@click.command("export")
@click.argument("file", type=click.Path(path_type=Path), default=STDOUT)
@click.option("--prefix", default="", metavar="TEXT", help="Only names that begin with this text.")
@click.option("--resume", is_flag=True, help="Continue an interrupted export.")
@click.option("--force", is_flag=True, help="Replace the file if it exists.")
@global_options
@pass_settings
def export_command(
    settings: Settings, file: Path, *, prefix: str, resume: bool, force: bool
) -> None:
    """Write all keys, queues, streams, functions and runs to FILE or stdout, as JSON lines.

    Exports all namespaces, unless --namespace names one. The cluster may be in use; data that is
    written meanwhile may or may not be included.

    \b
    JSON: {"file", "objects", "bytes"}, if FILE is given

    \b
    Example: flo export backup.jsonl
    """
    scope = Scope(settings.namespace if settings.has_namespace else None, prefix)
    to_stdout = str(file) == STDOUT
    if resume and (force or to_stdout):
        raise click.UsageError("--resume needs a file, and no --force")
    if not (resume or to_stdout):
        export_file.check_new(file, force=force)

    async def work(client: FloClient) -> int:
        if settings.credentials.key is not None and not resume:
            await _check_right(client, scope)
        if to_stdout:
            await _write(client, sys.stdout.buffer, scope, None)
            return EXIT_OK
        begun: Begun | None = None
        if resume:
            target, begun = export_file.reopen(file)
        else:
            target = export_file.create(file, force=force)
        is_whole = False
        try:
            with target:
                if begun is not None:
                    await _check_same(client, file, begun, scope)
                count = await _write(client, target, scope, begun)
                target.flush()
                os.fsync(target.fileno())
                size = target.tell()
            is_whole = True
        except click.UsageError:
            # The file belongs to another export, and stays unchanged.
            is_whole = True
            raise
        except OSError as error:
            click.echo(f"flo: cannot write {file}: {error.strerror}", err=True)
            return EXIT_FAILED
        finally:
            if not is_whole:
                click.echo(f"flo: {file} is not complete: --resume goes on with it", err=True)
        document = {"file": str(file), "objects": count, "bytes": size}
        written = scope if begun is None else begun.scope
        # Shows the scope, so that a partial export is not mistaken for a full backup.
        of = "" if written == Scope() else f" of {written}"
        output.print_result(document, f"exported {count:,} objects{of}", settings.output_format)
        return EXIT_OK

    with_client(settings, work)


async def _check_right(client: FloClient, scope: Scope) -> None:
    """Raises UnauthorizedError before anything is written, or a file is replaced."""
    async with aclosing(client.export(scope.namespace, prefix=scope.prefix)) as found:
        await anext(found, None)


async def _check_same(client: FloClient, file: Path, begun: Begun, scope: Scope) -> None:
    """Raises UsageError if the file belongs to another export."""
    # Without options, the file defines the scope.
    if scope not in (begun.scope, Scope()):
        raise click.UsageError(f"{file} is an export of {begun.scope}, not of {scope}")
    cluster_id = (await client.cluster_status()).get("cluster_id")
    if begun.cluster_id != cluster_id:
        raise click.UsageError(
            f"{file} is an export of cluster {begun.cluster_id}, this one is {cluster_id}"
        )


async def _write(client: FloClient, target: BinaryIO, scope: Scope, begun: Begun | None) -> int:
    """Writes the missing objects; returns the number of all objects in the file."""
    progress = Progress("exported", 0 if begun is None else begun.objects)
    after: Document | None = None
    if begun is None:
        cluster_id = (await client.cluster_status()).get("cluster_id")
        target.write(header_line(cluster_id, scope, time.time_ns() // 1_000_000))
    elif begun.is_complete:
        return begun.objects
    else:
        scope, after = begun.scope, begun.after
    found = client.export(scope.namespace, prefix=scope.prefix, after=after)
    try:
        async for block, count in _blocks(found):
            target.write(block)
            progress.add(count)
    finally:
        progress.clear()
    target.write(end_line(progress.count))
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
