"""Creates the file of an export, or reopens an interrupted one."""

import os
from pathlib import Path
from typing import BinaryIO, NamedTuple

import click

from flo._export.fields import Document, Malformed
from flo.cli.transfer.export_lines import (
    END,
    HEADER,
    LINE_BYTES_MAX,
    ExportScope,
    check_header,
    parse_line,
)


class InterruptedExport(NamedTuple):
    """The content of an interrupted file."""

    cluster_id: object
    scope: ExportScope
    objects: int
    after: Document | None
    """The last object."""
    is_complete: bool
    cut_ms: int | None = None
    """The time of its restore point, if it comes from a backup."""


def check_new(path: Path, *, force: bool) -> None:
    """Refuses an unusable path before the export starts. Raises UsageError."""
    if path.is_dir():
        raise click.UsageError(f"{path} is a directory: pass a file path")
    if path.exists() and not force:
        raise click.UsageError(
            f"{path} exists: --resume continues an interrupted export, --force replaces it"
        )
    if not path.parent.is_dir():
        raise click.UsageError(f"there is no directory {path.parent}: create it first")


def create(path: Path, *, force: bool) -> BinaryIO:
    """Creates an empty file. Raises UsageError."""
    try:
        # Only the owner may read it, as it has all data of the cluster.
        flags = os.O_WRONLY | os.O_CREAT | (os.O_TRUNC if force else os.O_EXCL)
        return os.fdopen(os.open(path, flags, 0o600), "wb")
    except OSError as error:
        raise click.UsageError(f"cannot write {path}: {error.strerror}") from error


def reopen(path: Path) -> tuple[BinaryIO, InterruptedExport | None]:
    """Opens an interrupted file for appending, and truncates it after the last complete line.
    Returns None if even the header is incomplete. Raises UsageError."""
    try:
        file = path.open("r+b")
    except FileNotFoundError as error:
        raise click.UsageError(
            f"cannot resume {path}, which does not exist: omit --resume"
        ) from error
    except OSError as error:
        raise click.UsageError(f"cannot resume {path}: {error.strerror}") from error
    try:
        begun, end = _read(file)
    except Malformed as error:
        file.close()
        raise click.UsageError(f"cannot resume {path}: {error}") from error
    file.seek(end)
    file.truncate()
    return file, begun


def _read(file: BinaryIO) -> tuple[InterruptedExport | None, int]:
    """Returns the file's content, and the end of its last complete line."""
    first = file.readline(LINE_BYTES_MAX)
    if not first.endswith(b"\n"):
        start = f'{{"type": "{HEADER}"'.encode()
        if first[: len(start)] != start[: len(first)]:
            raise Malformed("the file is not a Flo export")
        return None, 0
    try:
        header = check_header(first)
    except Malformed as error:
        raise Malformed(f"line 1: {error}") from error
    end, count, last = len(first), 0, b""
    for line in file:
        if line.endswith(b"\n"):
            end, count, last = end + len(line), count + 1, line
    namespace, prefix = header.get("namespace"), header.get("prefix")
    scope = ExportScope(None if namespace is None else str(namespace), str(prefix or ""))
    cluster_id, at_ms = header.get("cluster_id"), header.get("at_ms")
    cut_ms = at_ms if header.get("from_backup") and isinstance(at_ms, int) else None
    if not count:
        return InterruptedExport(cluster_id, scope, 0, None, False, cut_ms), end
    try:
        after = parse_line(last)
    except Malformed as error:
        raise Malformed(f"line {count + 1}: {error}. Truncate the file before that line") from error
    if after.get("type") == END:
        return InterruptedExport(cluster_id, scope, count - 1, None, True, cut_ms), end
    return InterruptedExport(cluster_id, scope, count, after, False, cut_ms), end
