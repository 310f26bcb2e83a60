"""Moves the data of a node into `damaged-N` in its data directory, and leaves the directory of a
replaced disk: the same node, with a new incarnation and no replicas.

`founding.json` exists at every moment, so the node can never bootstrap a cluster. The plan is
written first and deleted last; a start that finds it repeats all steps. `peers.json` leaves first
and returns last, so earlier releases refuse the directory in between.
"""

import errno
import os
import secrets
import shutil
from collections.abc import Iterable
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Final, cast

from cluster.control import keyring, local_replicas
from cluster.control.directory_files import (
    FOUNDING_FILE,
    INITIALIZED,
    MEMBERS_FILE,
    PEERS_FILE,
    DirectoryOwner,
    founding_of,
    lock_directory,
    read_founding_file,
    unlock_directory,
    write_founding,
)
from cluster.control.key_file import KEYS_FILE
from cluster.control.spare_files import SPARES
from cluster.levels import MEMBERS
from cluster.repair.rollback_files import DIVERGED_PLAN
from cluster.storage.files import sync_path
from cluster.storage.log_marks import MARKS_FILE
from cluster.storage.sealed_files import (
    DataDirectoryError,
    Fsync,
    copy_sealed,
    read_sealed,
    sync_directory,
    write_sealed,
)
from flo._util.system import sync_file

_PLAN_FILE: Final = "set-aside.json"
_PREFIX: Final = "damaged-"
_DELETING: Final = "deleting-"
_FOLDERS: Final = ("wal", "state", "snapshots")
_MOVED: Final = (
    *(PEERS_FILE, local_replicas.FILE, local_replicas.REPAIR_FILE, SPARES[FOUNDING_FILE]),
    *(*_FOLDERS, MARKS_FILE, INITIALIZED, DIVERGED_PLAN),
)
_COPIED: Final = (FOUNDING_FILE, MEMBERS_FILE, KEYS_FILE, keyring.FILE)
"""Both the node and `flo restore` need these."""


def set_aside(directory: Path, fsync: Fsync = sync_file) -> Path:
    """Returns the new folder, or that of an interrupted call. Raises DataDirectoryError."""
    lock = lock_directory(directory)
    try:
        if not is_interrupted(directory):
            names = [each for each in _MOVED if (directory / each).exists()]
            plan = {"folder": _free_name(directory), "names": names}
            write_sealed(directory / _PLAN_FILE, plan, fsync)
        return _follow_plan(directory, fsync)
    except OSError as error:
        raise DataDirectoryError(
            f"cannot move the damaged files of {directory} aside: {error}. Check the disk and its"
            " free space, then start the node again"
        ) from error
    finally:
        unlock_directory(lock)


def is_interrupted(directory: Path) -> bool:
    return os.path.lexists(directory / _PLAN_FILE)


def damaged_folders(directory: Path, prefix: str = _PREFIX) -> list[Path]:
    """With those that have stayed on the volume of the log, the states or the snapshots."""
    found: list[Path] = []
    for parent in ("", *_FOLDERS):
        with suppress(OSError):
            found += (directory / parent).glob(f"{prefix}[0-9]*")
    return sorted(found)


def delete_set_aside(paths: Iterable[Path]) -> None:
    """Renames folders first, so that a crash leaves no part of one that `flo restore` would read.
    Raises OSError and SyncFailed."""
    renamed: list[Path] = []
    for path in paths:
        if path.is_dir() and not path.is_symlink():
            renamed.append(path.rename(path.with_name(_DELETING + path.name)))
        else:
            path.unlink(missing_ok=True)
        sync_path(path.parent)
    for path in renamed:
        shutil.rmtree(path)


def finish_deletions(directory: Path) -> None:
    """Completes an interrupted `delete_set_aside`."""
    for path in damaged_folders(directory, _DELETING + _PREFIX):
        shutil.rmtree(path, ignore_errors=True)


def _free_name(directory: Path) -> str:
    parents = [directory, *[directory / each for each in _FOLDERS]]
    names = (f"{_PREFIX}{number}" for number in count(1))
    return next(name for name in names if not any(os.path.lexists(at / name) for at in parents))


def _follow_plan(directory: Path, fsync: Fsync) -> Path:
    plan = read_sealed(directory / _PLAN_FILE)
    folder = directory / cast("str", plan["folder"])
    folder.mkdir(exist_ok=True)
    sync_directory(directory, fsync)
    for name in _COPIED:
        if (directory / name).exists() and not (folder / name).exists():
            copy_sealed(directory / name, folder / name, fsync)
    for name in cast("list[str]", plan["names"]):
        if not os.path.lexists(folder / name):
            _move(directory / name, folder / name, fsync)
        sync_directory(folder, fsync)
        sync_directory(directory, fsync)
    former = read_founding_file(folder / FOUNDING_FILE)
    node_id, founding = cast("int", former["node_id"]), founding_of(former)
    held = local_replicas.LocalReplicas({}, is_founder=False)
    write_sealed(directory / local_replicas.FILE, held.to_json(), fsync)
    owner = DirectoryOwner(node_id, secrets.token_hex(16), 0, founding, has_holdings=True)
    write_founding(directory, owner, MEMBERS, fsync)
    write_sealed(directory / PEERS_FILE, {}, fsync)
    (directory / _PLAN_FILE).unlink()
    sync_directory(directory, fsync)
    return folder


def _move(source: Path, target: Path, fsync: Fsync) -> None:
    """The files of a folder on another volume stay on it, and `target` links to them."""
    if not (source.is_symlink() and source.is_dir()):
        try:
            source.rename(target)
        except OSError as error:
            if error.errno not in (errno.EBUSY, errno.EXDEV):
                raise
        else:
            return
    inner = source / target.parent.name
    inner.mkdir(exist_ok=True)
    sync_directory(source, fsync)
    for each in list(source.iterdir()):
        if not each.name.startswith((_PREFIX, "lost+found")):
            each.rename(inner / each.name)
    sync_directory(inner, fsync)
    sync_directory(source, fsync)
    target.symlink_to(Path("..", source.name, inner.name))
