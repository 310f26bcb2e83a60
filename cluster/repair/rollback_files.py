"""What a return to older copies leaves in a data directory.

rolled-back.txt   a line for each partition that has continued from this node's log
diverged-N/       a data directory with the replicas whose committed entries the cluster lacks
diverged.json     the plan to fill such a folder; a start that finds it repeats all steps
"""

from __future__ import annotations

import logging
import os
import shutil
from contextlib import closing, suppress
from datetime import UTC, datetime
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Final, cast

from cluster.control import keyring, local_replicas
from cluster.control.directory_files import FOUNDING_FILE, MEMBERS_FILE
from cluster.control.key_file import KEYS_FILE
from cluster.storage.files import DiskStorage, sync_path
from cluster.storage.sealed_files import DataDirectoryError, copy_sealed, read_sealed, write_sealed
from cluster.storage.wal import Wal
from flo._util.system import sync_file

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path

    from cluster.control.data_directory import DataDirectory
    from cluster.storage.wal_config import WalConfig

logger = logging.getLogger("flo.node")

_RECORD: Final = "rolled-back.txt"
DIVERGED_PLAN: Final = "diverged.json"
_PREFIX: Final = "diverged-"
_COPIED: Final = (FOUNDING_FILE, MEMBERS_FILE, KEYS_FILE, keyring.FILE, local_replicas.FILE)


def record_rollback(data_dir: Path, at_ms: int, text: str) -> None:
    """If the disk is full, only the node's log has the text."""
    with suppress(OSError), (data_dir / _RECORD).open("a") as file:
        file.write(f"{datetime.fromtimestamp(at_ms // 1000, UTC).isoformat()} {text}\n")
        file.flush()
        sync_file(file.fileno())
        sync_path(data_dir)


def rollback_files(data_dir: Path) -> list[Path]:
    with suppress(OSError):
        return [*data_dir.glob(_RECORD), *sorted(data_dir.glob(f"{_PREFIX}[0-9]*"))]
    return []


def plan_divergence(data_dir: Path, numbers: Iterable[int]) -> None:
    """Makes the next start set these replicas aside. Raises DataDirectoryError."""
    names = (f"{_PREFIX}{number}" for number in count(1))
    name = next(each for each in names if not os.path.lexists(data_dir / each))
    write_sealed(
        data_dir / DIVERGED_PLAN, {"folder": name, "partitions": sorted(numbers)}, sync_file
    )


def set_diverged_aside(directory: DataDirectory, wal: Wal, config: WalConfig) -> None:
    """Replaces the planned replicas by empty ones with renewed ids. Call it before any state is
    opened. Raises OSError, SyncFailed and DataDirectoryError."""
    path = directory.path
    if not (path / DIVERGED_PLAN).exists():
        return
    plan = read_sealed(path / DIVERGED_PLAN)
    folder, numbers = path / cast("str", plan["folder"]), cast("list[int]", plan["partitions"])
    parts = [f"{kind}/{number:04d}" for kind in ("state", "snapshots") for number in numbers]
    parts = [each for each in parts if (path / each).exists()]
    if not folder.exists():
        _fill(folder, parts, partial(_copy_logs, wal, numbers, config))
    sync_path(path)
    directory.renew_replicas(numbers)
    for name in parts:
        shutil.rmtree(path / name)
        sync_path((path / name).parent)
    for number in numbers:
        wal.group(number).drop()
    wal.sync_now()
    (path / DIVERGED_PLAN).unlink()
    sync_path(path)
    logger.error(
        "the replicas of partitions %s may have writes that the cluster has lost: they are now in"
        " %s, which `flo restore --salvage` reads",
        *(", ".join(map(str, numbers)), folder),
    )


def _fill(folder: Path, parts: list[str], copy_logs: Callable[[Path], None]) -> None:
    path, unfinished = folder.parent, folder.with_name(f"{_PREFIX}part")
    shutil.rmtree(unfinished, ignore_errors=True)
    try:
        unfinished.mkdir()
        for name in _COPIED:
            if (path / name).exists():
                copy_sealed(path / name, unfinished / name, sync_file)
        for name in parts:
            shutil.copytree(path / name, unfinished / name, copy_function=_link_or_copy)
        copy_logs(unfinished / "wal")
    except OSError as error:
        raise DataDirectoryError(
            f"cannot keep diverged replicas in {folder}: {error}. Free as much space as"
            f" {path / 'wal'} uses, then start the node again"
        ) from error
    for each in [*unfinished.rglob("*"), unfinished]:
        sync_path(each)
    unfinished.rename(folder)


def _link_or_copy(source: str, target: str) -> None:
    try:
        os.link(source, target)
    except OSError:
        shutil.copyfile(source, target)


def _copy_logs(wal: Wal, numbers: list[int], config: WalConfig, folder: Path) -> None:
    with (
        closing(DiskStorage(str(folder))) as storage,
        closing(Wal.open(storage, config, where=str(folder))) as copy,
    ):
        for number in numbers:
            source, target = wal.group(number), copy.group(number)
            target.reset(source.base_index, source.base_term)
            target.set_hard_state(source.hard_state)
            while target.last_index < source.last_index:
                first, stop = target.last_index + 1, source.last_index + 1
                for entry in source.entries(first, stop, config.batch_bytes_max // 2):
                    target.append(entry.index, entry.term, entry.data)
                copy.sync_now()
        copy.sync_now()
