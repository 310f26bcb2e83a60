"""Spare copies of `founding.json` and `members.json`, without which a node cannot find its
cluster.

Earlier releases do not update them. That is safe for these two files: the replicas have the level,
and the control partition has the members.
"""

import logging
from contextlib import suppress
from pathlib import Path
from typing import Final

from cluster.control.directory_files import (
    FOUNDING_FILE,
    INITIALIZED,
    MEMBERS_FILE,
    lock_directory,
    unlock_directory,
)
from cluster.storage.sealed_files import DataDirectoryError, copy_sealed, is_damaged
from flo._util.system import sync_file

logger = logging.getLogger("flo.node")

SPARES: Final = {FOUNDING_FILE: "founding.spare.json", MEMBERS_FILE: "members.spare.json"}


def update_spare(directory: Path, name: str) -> None:
    """If that fails, as on a full disk, the file has no spare until the next start."""
    path, spare = directory / name, directory / SPARES[name]
    try:
        if path.exists() and not (spare.exists() and spare.read_bytes() == path.read_bytes()):
            copy_sealed(path, spare, sync_file)
    except (OSError, DataDirectoryError) as error:
        logger.warning("cannot write a spare copy of %s: %s", path, error)
        with suppress(OSError):
            spare.unlink()


def restore_from_spares(directory: Path) -> None:
    """Replaces damaged and missing files. Raises DataDirectoryError."""
    for name, spare_name in SPARES.items():
        path, spare = directory / name, directory / spare_name
        if is_damaged(path) and not is_damaged(spare) and (directory / INITIALIZED).exists():
            lock = lock_directory(directory)
            try:
                if path.exists():
                    copy_sealed(path, directory / f"{name}.damaged", sync_file)
                copy_sealed(spare, path, sync_file)
            finally:
                unlock_directory(lock)
            logger.error("%s was damaged or missing: restored from %s. Check the disk", path, spare)
