"""Checks whether a local cluster can run here, before any node starts."""

import os
from collections.abc import Generator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple

from cluster.control.bootstrap_config import DEFAULT_PARTITION_COUNT
from cluster.control.data_directory import read_founding
from cluster.control.spare_files import restore_from_spares
from cluster.peers.secret import SecretError, create_secret_file
from cluster.storage.sealed_files import DataDirectoryError
from flo._util.directory_lock import DirectoryLock
from flo.cli.up.errors import UpError
from flo.cli.up.ports import DEFAULT_NODES, taken_port

_LOCK_FILE = "up.lock"


class ClusterSize(NamedTuple):
    """Settings that are fixed by the first start."""

    nodes: int
    partitions: int


@contextmanager
def own(data_dir: Path) -> Generator[None]:
    """Creates the directory, and locks it against other `flo up` processes. Raises UpError."""
    try:
        data_dir.mkdir(parents=True, exist_ok=True)
        lock = DirectoryLock(data_dir / _LOCK_FILE).hold()
    except BlockingIOError as error:
        raise UpError(
            f"another `flo up` runs on {data_dir}: stop it first, or pass another --data-dir and "
            "--base-port"
        ) from error
    except OSError as error:
        raise UpError(
            f"cannot write to the data directory {data_dir}: {error.strerror}. Pass another "
            "--data-dir"
        ) from error
    with closing(lock):
        lock.warn_unless_local()
        yield


def size_of(data_dir: Path, nodes: int | None, partitions: int | None) -> ClusterSize:
    """The size of the existing cluster, or that of a new one. Raises UpError."""
    for directory in sorted(data_dir.glob("node-*/")):
        try:
            restore_from_spares(directory)
            founding = read_founding(directory)
        except DataDirectoryError as error:
            raise UpError(str(error)) from error
        if founding is not None:
            found = ClusterSize(len(founding.zones), founding.partition_count)
            _same("--nodes", found.nodes, nodes, data_dir)
            _same("--partitions", found.partitions, partitions, data_dir)
            return found
    return ClusterSize(nodes or DEFAULT_NODES, partitions or DEFAULT_PARTITION_COUNT)


def _same(option: str, found: int, given: int | None, data_dir: Path) -> None:
    if given not in (None, found):
        raise UpError(
            f"{data_dir} holds a cluster with {option} {found}, but you passed {option} {given}: "
            "omit the option, or pass another --data-dir for a new cluster"
        )


def secret_file(data_dir: Path) -> Path:
    """The file with the secret shared by the nodes, created by the first start. Raises UpError."""
    path = data_dir / "secret"
    if not path.exists():
        try:
            create_secret_file(path)
        except SecretError as error:
            raise UpError(str(error)) from error
    return path


def check_plain() -> None:
    """The nodes inherit the environment, but found a cluster without TLS. Raises UpError."""
    if os.environ.get("FLO_TLS_CERTIFICATE"):
        raise UpError(
            "`flo up` runs its nodes without TLS: unset FLO_TLS_CERTIFICATE and FLO_TLS_KEY, or"
            " start them with `flo node`"
        )
    if os.environ.get("FLO_JOIN"):
        raise UpError(
            "`flo up` creates its own cluster and cannot join one: unset FLO_JOIN, or use `flo "
            "node`"
        )


def check_ports(base_port: int, nodes: int) -> None:
    """Raises UpError for the first port in use."""
    if problem := taken_port(base_port, nodes):
        raise UpError(problem)
