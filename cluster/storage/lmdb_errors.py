"""What an error of LMDB means: damage, a full disk, or a disk that fails."""

from __future__ import annotations

import errno
import os
from contextlib import suppress
from typing import TYPE_CHECKING

import lmdb

from cluster.storage.files import NO_SPACE, DiskFailed
from cluster.util.address_space import MORE_ADDRESS_SPACE

if TYPE_CHECKING:
    from pathlib import Path

DAMAGE = (
    lmdb.BadDbiError,
    lmdb.BadTxnError,  # What a transaction raises once it has met damage.
    lmdb.CorruptedError,
    lmdb.CursorFullError,
    lmdb.IncompatibleError,
    lmdb.InvalidError,
    lmdb.PageFullError,
    lmdb.PageNotFoundError,
    lmdb.VersionMismatchError,
)
DISK_ERRORS = (DiskFailed, OSError, lmdb.Error)
"""The exceptions of a store write that come from the disk or LMDB, not from the written data."""
_FULL_CODES = (*NO_SPACE, errno.EFBIG)
# LMDB gives these error codes as text only.
_FULL = [os.strerror(code) for code in _FULL_CODES]
_DISK_ERROR = os.strerror(errno.EIO)
_ACCESS_CODES = (errno.ENODEV, errno.EMFILE, errno.ENFILE, errno.EACCES)
_PROBE_BYTES = 1 << 20


def means_full(error: BaseException, folder: Path) -> bool:
    """Whether an error was for lack of space in a folder."""
    text = str(error)
    if isinstance(error, lmdb.DiskError) or any(each in text for each in _FULL):
        return True
    # LMDB reports a partial write, as on a disk that fills up, as an I/O error.
    return _DISK_ERROR in text and not _has_capacity(folder)


def means_broken_disk(error: BaseException) -> bool:
    """Whether an error that does not mean a full disk comes from a disk that fails."""
    return _DISK_ERROR in str(error)


def access_error(error: BaseException, file: Path) -> OSError | None:
    """Converts an error from opening a state file to an OSError if it is an access problem, not
    damage; otherwise None. ENODEV means a file system without memory maps."""
    for code in _ACCESS_CODES:
        if str(error).endswith(os.strerror(code)):
            return OSError(code, os.strerror(code), str(file))
    return None


def no_address_space(file: Path) -> OSError:
    """The error for a file that cannot be mapped, which is no sign of damage."""
    return OSError(errno.ENOMEM, f"no address space is left to map {file}: {MORE_ADDRESS_SPACE}")


def _has_capacity(folder: Path) -> bool:
    """Whether a trial file of 1 MiB fits into `folder`; true if it fails for another reason than
    space."""
    path = folder / "room.tmp"
    try:
        with path.open("wb", buffering=0) as file:
            return file.write(bytes(_PROBE_BYTES)) == _PROBE_BYTES
    except OSError as error:
        return error.errno not in _FULL_CODES
    finally:
        with suppress(OSError):
            path.unlink()
