"""The files of a backup. Each is written once, and its name ends with the digest of its content:
BLAKE2b with 128 bits, as `b2sum -l 128` prints it."""

import asyncio
import os
import re
from collections.abc import Callable, Iterator
from hashlib import blake2b
from pathlib import Path
from typing import TypeVar

from flo._util.system import O_BINARY, sync_file, sync_folder
from flo.wire.messages.backup import DIGEST_BYTES

UNFINISHED = ".part"
BLOCK_BYTES = 1 << 20

Advance = Callable[[int], None]
"""Is told how many more bytes are done."""

_T = TypeVar("_T")
_DIGEST = re.compile(r"-([0-9a-f]{32})\.[a-z]+\Z")


class BackupError(Exception):
    """A backup cannot be written or used; the message names the file and a remedy."""


class DamagedError(BackupError):
    """A file is missing, changed, or belongs to something else."""

    def __init__(self, path: Path, what: str) -> None:
        super().__init__(f"{path} {what}")
        self.path = path


class MismatchError(DamagedError):
    """Intact files give another state of a partition than its leader had."""

    def __init__(self, path: Path, partition: int, what: str) -> None:
        super().__init__(path, what)
        self.partition = partition


def quiet(_count: int) -> None:
    """An `Advance` that shows nothing."""


def check_size(path: Path, size: int) -> None:
    """Raises DamagedError."""
    try:
        found = path.stat().st_size
    except OSError as error:
        raise unreadable(path, error) from error
    if found != size:
        what = "truncated" if found < size else "too long"
        raise DamagedError(path, f"is {what}: it has {found:,} bytes, not {size:,}")


def verified_blocks(path: Path) -> Iterator[bytes]:
    """The content. Raises DamagedError, at the end if it does not match the name."""
    digest = blake2b(digest_size=DIGEST_BYTES)
    try:
        with path.open("rb") as file:
            while block := file.read(BLOCK_BYTES):
                digest.update(block)
                yield block
    except OSError as error:
        raise unreadable(path, error) from error
    named = _DIGEST.search(path.name)
    if named is None or named[1] != digest.hexdigest():
        raise DamagedError(path, "is damaged: its content does not match the digest in its name")


def verify(path: Path, size: int, advance: Advance = quiet) -> None:
    """Raises DamagedError."""
    check_size(path, size)
    for block in verified_blocks(path):
        advance(len(block))


def unreadable(path: Path, error: OSError) -> DamagedError:
    is_missing = isinstance(error, FileNotFoundError)
    return DamagedError(path, "is missing" if is_missing else f"cannot be read: {error.strerror}")


def make_folder(path: Path) -> None:
    """Creates it and its parents durably; only the owner may enter it. Raises OSError."""
    for folder in reversed([each for each in (path, *path.parents) if not each.exists()]):
        folder.mkdir(0o700 if folder == path else 0o777, exist_ok=True)
        sync_folder(folder.parent)


async def in_thread(work: Callable[..., _T], *arguments: object) -> _T:
    """A task that is cancelled waits for the work, so that no file changes after its end."""
    running = asyncio.get_running_loop().run_in_executor(None, work, *arguments)
    try:
        return await asyncio.shield(running)
    finally:
        await asyncio.wait([running])


async def cancellable(work: Callable[[Advance], _T], advance: Advance) -> _T:
    """As `in_thread`, but a cancellation ends the work at its next report of progress."""
    is_cancelled = False

    def step(_count: int) -> None:
        if is_cancelled:
            raise asyncio.CancelledError
        advance(0)

    running = asyncio.get_running_loop().run_in_executor(None, work, step)
    try:
        return await asyncio.shield(running)
    finally:
        is_cancelled = True
        await asyncio.gather(running, return_exceptions=True)


class BackupFileWriter:
    """A file that gets its name, `stem-digest.suffix`, when it is complete. Raises OSError."""

    def __init__(self, unfinished: Path, *, resume: bool = False) -> None:
        self._path = unfinished
        self._digest = blake2b(digest_size=DIGEST_BYTES)
        self.size = 0
        flags = os.O_RDWR | os.O_CREAT | O_BINARY | (0 if resume else os.O_TRUNC)
        self._file = os.fdopen(os.open(unfinished, flags, 0o600), "r+b")
        while block := self._file.read(BLOCK_BYTES):
            self._digest.update(block)
            self.size += len(block)

    def __enter__(self) -> "BackupFileWriter":
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    @property
    def digest(self) -> bytes:
        return self._digest.digest()

    def write(self, data: bytes) -> None:
        self._file.write(data)
        self._digest.update(data)
        self.size += len(data)

    def publish(self, stem: str, suffix: str) -> Path:
        """Synced when this returns."""
        self._file.flush()
        sync_file(self._file.fileno())
        self._file.close()  # Windows renames no open file.
        path = self._path.replace(self._path.with_name(f"{stem}-{self.digest.hex()}{suffix}"))
        sync_folder(path.parent)
        return path
