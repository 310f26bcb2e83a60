"""A node that has provably lost entries counts as a lost disk, if its peers can repair it."""

import logging
from pathlib import Path
from typing import TYPE_CHECKING

from cluster.assembly.bootstrap import RESTORING
from cluster.assembly.data import OpenNodeStorage
from cluster.control import local_replicas
from cluster.control.directory_files import (
    FOUNDING_FILE,
    PEERS_FILE,
    is_founded,
    read_founding_file,
    state_folder,
)
from cluster.control.spare_files import restore_from_spares
from cluster.errors import LogEndLostError, LogLostError, StartError
from cluster.repair.node_quarantine import is_interrupted, set_aside
from cluster.repair.recoverability import can_be_repaired
from cluster.storage.lmdb_format import format_problem
from cluster.storage.sealed_files import DataDirectoryError, is_damaged

if TYPE_CHECKING:
    from cluster.config.node import NodeConfig

logger = logging.getLogger("flo.node")


def prepare_directory(data_dir: Path) -> None:
    """Call it before anything reads the directory. Raises StartError."""
    if problem := format_problem(data_dir):
        raise StartError(problem)
    try:
        restore_from_spares(data_dir)
        if is_interrupted(data_dir):
            _set_aside(data_dir, "the previous start found that log entries were lost")
    except DataDirectoryError as error:
        raise StartError(str(error)) from error


def open_data(config: "NodeConfig", loss: str = "") -> OpenNodeStorage:
    """Opens the data, or sets it aside and begins without any. `loss` is a proof that the running
    node has found. Raises as `OpenNodeStorage` does; LogLostError only if no peers can repair
    it."""
    data_dir = config.data_dir
    prepare_directory(data_dir)
    try:
        loss = loss or _identity_damage(data_dir)
        if not loss:
            try:
                return _open_whole(config)
            except LogLostError as lost:
                if not can_be_repaired(data_dir):
                    raise
                loss = str(lost)
        elif not can_be_repaired(data_dir):
            raise LogLostError(loss)
        _set_aside(data_dir, loss)
    except DataDirectoryError as error:
        raise StartError(str(error)) from error
    return _open_whole(config)


def _identity_damage(data_dir: Path) -> str:
    """Without these files, a node does not know under which ids it has voted, or whom to refuse."""
    if not is_founded(data_dir) or (data_dir / RESTORING).exists():
        return ""
    paths, replicas = [data_dir / PEERS_FILE], data_dir / local_replicas.FILE
    if read_founding_file(data_dir / FOUNDING_FILE).get("has_holdings") or replicas.exists():
        paths.append(replicas)
    return next((f"{each} is damaged or missing" for each in paths if is_damaged(each)), "")


def _open_whole(config: "NodeConfig") -> OpenNodeStorage:
    data = OpenNodeStorage(config)
    for number, replica in data.replicas.items():
        applied, last = replica.applied_index, data.wal.group(number).last_index
        if applied > last:
            data.close()
            raise LogEndLostError(
                f"{state_folder(config.data_dir, number)} has applied entry {applied}, and the log"
                f" ends at {last}: the log has lost entries that were synced"
            )
    data.directory.keep_spares()
    return data


def _set_aside(data_dir: Path, loss: str) -> None:
    folder = set_aside(data_dir)
    logger.error(
        "%s. This node is treated as having lost its disk: it cannot vote until the other nodes "
        "have repaired it. Its files are now in %s; check the disk, and delete that folder after "
        "the repair. If too few intact nodes are left, stop all nodes, and pass their data "
        "directories and that folder to `flo restore`",
        *(loss, folder),
    )
