"""Small files with a checksum, replaced as a whole: after a crash, the old or the new one is
intact."""

import json
import os
from collections.abc import Callable, Mapping
from hashlib import blake2b
from pathlib import Path
from typing import cast

FIRST_FORMAT = 5
"""The oldest format version of the checksummed JSON files in a data directory. The first release
reads no other."""
LEVEL_FORMAT = 6
"""The format version of checksummed JSON files that also state which feature level, and so which
release, a reader needs; see `cluster/levels.py`."""

Fsync = Callable[[int], None]


class DataDirectoryError(Exception):
    """The data directory is unusable; the message names it and gives a remedy."""


class FileDamaged(DataDirectoryError):
    """A file does not match its checksum."""


def write_sealed(
    path: Path,
    content: Mapping[str, object],
    fsync: Fsync,
    file_format: int = FIRST_FORMAT,
    *,
    mode: int = 0o666,
) -> None:
    """Replaces a file: temporary file, fsync, rename, fsync of the directory.

    Raises DataDirectoryError.
    """
    try:
        _replace_file(path, _seal(content, file_format), fsync, mode)
    except OSError as error:
        raise DataDirectoryError(f"cannot write {path}: {error.strerror}") from error


def read_sealed(path: Path) -> dict[str, object]:
    """Reads a checksummed JSON file, and returns its content. After the checksum was verified, its
    shape needs no further checks.

    Raises DataDirectoryError.
    """
    try:
        sealed = cast("object", json.loads(path.read_bytes()))
    except OSError as error:
        raise DataDirectoryError(
            f"cannot read {path}: {error.strerror}. Every initialized data directory has this "
            "file: restore it, or treat this node's data as lost"
        ) from error
    except ValueError as no_json:
        raise _damaged(path) from no_json
    if not isinstance(sealed, dict):
        raise _damaged(path)
    fields = cast("dict[str, object]", sealed)
    version = fields.get("format")
    if isinstance(version, int) and not FIRST_FORMAT <= version <= LEVEL_FORMAT:
        raise DataDirectoryError(
            f"{path} has format {version}, this version of Flo reads {FIRST_FORMAT} to"
            f" {LEVEL_FORMAT}: use the version that wrote it, or a newer one"
        )
    content = fields.get("content")
    if (
        not isinstance(version, int)
        or not isinstance(content, dict)
        or fields.get("checksum") != _checksum(cast("object", content))
    ):
        raise _damaged(path)
    return cast("dict[str, object]", content)


def is_damaged(path: Path) -> bool:
    """Whether a file is missing or changed; not if it is of a later release, or cannot be read."""
    try:
        read_sealed(path)
    except DataDirectoryError as error:
        return isinstance(error, FileDamaged) or isinstance(error.__cause__, FileNotFoundError)
    return False


def copy_sealed(source: Path, target: Path, fsync: Fsync) -> None:
    """Atomically and durably replaces `target` with a copy of `source`. Raises
    DataDirectoryError."""
    try:
        _replace_file(target, source.read_bytes(), fsync, source.stat().st_mode & 0o777)
    except OSError as error:
        raise DataDirectoryError(f"cannot copy {source} to {target}: {error.strerror}") from error


def _damaged(path: Path) -> DataDirectoryError:
    return FileDamaged(
        f"{path} is damaged: its checksum does not match. Restore it from a backup, or treat this "
        "node's data as lost: replace its disk, or use `flo restore` if no majority is left. Do "
        "not edit or delete the file"
    )


def _replace_file(path: Path, data: bytes, fsync: Fsync, mode: int) -> None:
    temporary = path.with_name(f"{path.name}.tmp")
    with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, mode), "wb") as file:
        file.write(data)
        file.flush()
        fsync(file.fileno())
    temporary.replace(path)
    sync_directory(path.parent, fsync)


def sync_directory(path: Path, fsync: Fsync) -> None:
    """Makes created, renamed and deleted names in a directory durable. Raises OSError."""
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fsync(fd)
    finally:
        os.close(fd)


def canonical(content: object) -> bytes:
    """Encodes a value so that equal values give equal bytes."""
    return json.dumps(content, sort_keys=True, separators=(",", ":")).encode()


def _checksum(content: object) -> str:
    return blake2b(canonical(content), digest_size=16).hexdigest()


def _seal(content: Mapping[str, object], file_format: int) -> bytes:
    sealed = {"format": file_format, "checksum": _checksum(content), "content": content}
    return json.dumps(sealed, indent=1, sort_keys=True).encode() + b"\n"
