"""The files that say which node a data directory is (`data_directory.py`), and the directory of a
node that joins."""

import errno
import os
import secrets
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, cast

from cluster.config.machine import MEMBERS_FOLDER, SOCKETS_FOLDER
from cluster.control import local_replicas
from cluster.control.bootstrap_config import BootstrapConfig
from cluster.control.document import MembershipDocument, document_of
from cluster.control.joining import JoinResponse
from cluster.control.key_file import KEYS_FILE, store_keys
from cluster.levels import FIRST, MEMBERS, NEWEST, release_of, too_new
from cluster.storage.sealed_files import (
    LEVEL_FORMAT,
    DataDirectoryError,
    Fsync,
    read_sealed,
    sync_directory,
    write_sealed,
)
from flo._util.directory_lock import LOCK_FILE, DirectoryLock, process_locks
from flo._util.system import sync_file

FOUNDING_FILE: Final = "founding.json"
PEERS_FILE: Final = "peers.json"
MEMBERS_FILE: Final = "members.json"
IDENTITY_FILE: Final = "identity.json"
INITIALIZED: Final = "initialized"
NEW_MEMBER_FILE: Final = "new-member"
"""Exists from a join with a new id until the node has met all earlier members."""
_JOINING_FILE: Final = "joining.json"
# Files that an interrupted first start, or the file system, leaves in a directory without data.
_FIRST_FILES: Final = (
    PEERS_FILE,
    local_replicas.FILE,
    local_replicas.REPAIR_FILE,
    MEMBERS_FILE,
    _JOINING_FILE,
)
IGNORED_FILES: Final = ("lost+found", ".DS_Store", ".gitkeep", ".keep", ".gitignore")
"""A directory that has only these counts as empty."""
_HARMLESS: Final = {
    *IGNORED_FILES,
    MEMBERS_FOLDER,
    SOCKETS_FOLDER,
    "embedded",  # The sockets, settings and log of a node that `FloClient.open` has started.
    LOCK_FILE,
    *_FIRST_FILES,
    *[f"{name}.tmp" for name in (*_FIRST_FILES, FOUNDING_FILE, KEYS_FILE)],
}


class DirectoryOwner(NamedTuple):
    """Whose directory it is: see `DataDirectory`."""

    node_id: int
    incarnation: str
    generation: int
    founding: BootstrapConfig
    has_holdings: bool = False
    """Whether `replicas.json` exists; without it, the directory would pass for a bootstrap one."""
    bootstrap_level: int = 0


class DirectoryState(NamedTuple):
    node_id: int
    founding: BootstrapConfig
    is_founder: bool
    document: MembershipDocument | None


class JoiningNodeDirectory:
    """The locked directory of a node that asks to join. Raises DataDirectoryError.

    Its incarnation is synced before the node asks, so that asking again gets the same id.
    """

    def __init__(self, path: Path, fsync: Fsync = sync_file) -> None:
        self._path = path
        self._fsync = fsync
        create_directory(path, fsync)
        self._lock = lock_directory(path)
        try:
            check_empty(path)
            joining = path / _JOINING_FILE
            stored = read_sealed(joining) if joining.exists() else {}
            self.incarnation = cast("str", stored.get("incarnation") or secrets.token_hex(16))
            write_sealed(joining, {"incarnation": self.incarnation}, fsync)
        except BaseException:
            self.close()
            raise

    def complete(self, join_response: JoinResponse, identity: str = "") -> None:
        """Makes it a data directory without replicas, as soon as `founding.json` is written."""
        path, fsync = self._path, self._fsync
        write_sealed(path / PEERS_FILE, {}, fsync)
        write_sealed(
            path / local_replicas.FILE,
            local_replicas.LocalReplicas({}, is_founder=False).to_json(),
            fsync,
        )
        write_sealed(path / MEMBERS_FILE, join_response.document.to_json(), fsync)
        store_keys(path, join_response.keys)
        owner = DirectoryOwner(
            join_response.node_id, self.incarnation, 0, join_response.founding, has_holdings=True
        )
        write_founding(path, owner, MEMBERS, fsync)
        if identity:
            content = identity_content(identity, join_response.founding, is_founder=False)
            write_sealed(path / IDENTITY_FILE, content, fsync)
        with suppress(OSError):  # Nobody reads it any more.
            (path / _JOINING_FILE).unlink()

    def close(self) -> None:
        unlock_directory(self._lock)


def state_folder(data_dir: Path, partition: int) -> Path:
    """The folder with the state of a partition."""
    return data_dir / "state" / f"{partition:04d}"


def is_founded(directory: Path) -> bool:
    return os.path.lexists(directory / FOUNDING_FILE)


def read_founding(directory: Path) -> BootstrapConfig | None:
    """The bootstrap configuration in a data directory; None without one. Raises
    DataDirectoryError."""
    path = directory / FOUNDING_FILE
    return founding_of(read_founding_file(path)) if path.exists() else None


def read_members(directory: Path) -> MembershipDocument | None:
    """The stored document of members. Raises DataDirectoryError."""
    path = directory / MEMBERS_FILE
    return document_of(read_sealed(path)) if path.exists() else None


def identity_content(
    identity: str, founding: BootstrapConfig, *, is_founder: bool
) -> dict[str, object]:
    """Releases before 0.20.0 ignore the file once `is_founder` changes, and omit `is_kept`."""
    basis = {"cluster_id": founding.cluster_id, "is_founder": is_founder}
    return {**basis, "identity": identity, "is_kept": True}


def read_identity(directory: Path, founding: BootstrapConfig, *, is_founder: bool) -> str:
    """Empty if the file is missing, unreadable or outdated: the control partition restores it."""
    with suppress(DataDirectoryError):
        content = read_sealed(directory / IDENTITY_FILE)
        is_current = content.get("is_kept") or content["is_founder"] == is_founder
        if is_current and content["cluster_id"] == founding.cluster_id:
            return str(content["identity"])
    return ""


def read_standing(directory: Path) -> DirectoryState | None:
    """What a directory says of its node, without locking it; None if it is new. Raises
    DataDirectoryError."""
    if not is_founded(directory):
        return None
    content = read_founding_file(directory / FOUNDING_FILE)
    node_id, founding = cast("int", content["node_id"]), founding_of(content)
    is_founder = read_local_replicas(directory, content).is_founder
    return DirectoryState(node_id, founding, is_founder, read_members(directory))


def is_removed(directory: Path) -> bool:
    """Whether a directory says that its node was removed; false if it cannot be read."""
    try:
        content = read_founding_file(directory / FOUNDING_FILE)
        if read_local_replicas(directory, content).is_removed:
            return True
        document = read_members(directory)
    except DataDirectoryError:
        return False
    return document is not None and document.is_removed(cast("int", content["node_id"]))


def read_local_replicas(
    directory: Path, content: Mapping[str, object]
) -> local_replicas.LocalReplicas:
    """`content` is that of `founding.json`. Raises DataDirectoryError."""
    if content.get("has_holdings") or (directory / local_replicas.FILE).exists():
        return local_replicas.load(directory)
    held = local_replicas.of_founder(founding_of(content), cast("int", content["node_id"]))
    if not content["generation"]:
        return held
    return local_replicas.after_repair(directory, held, cast("int", content.get("level", FIRST)))


def check_empty(path: Path) -> None:
    """Raises DataDirectoryError if a directory has more than an interrupted first start leaves."""
    names = {entry.name for entry in path.iterdir()}
    if _JOINING_FILE in names:
        names.discard(KEYS_FILE)
    foreign = sorted(names - _HARMLESS)
    if foreign:
        raise DataDirectoryError(
            f"{path} has no {FOUNDING_FILE} but contains {', '.join(foreign[:3])}: it is not a "
            "data directory, or is damaged. Use an empty directory, or restore the file"
        )


def forget_join(path: Path) -> None:
    """Deletes what an interrupted join has left."""
    for name in (local_replicas.FILE, MEMBERS_FILE, KEYS_FILE, _JOINING_FILE):
        (path / name).unlink(missing_ok=True)


def write_founding(directory: Path, owner: DirectoryOwner, level: int, fsync: Fsync) -> None:
    """Raises DataDirectoryError."""
    content: dict[str, object] = {**owner._asdict(), "founding": owner.founding.to_json()}
    if not owner.has_holdings:
        del content["has_holdings"]
    if not owner.bootstrap_level:
        del content["bootstrap_level"]
    if level == FIRST:
        # The first release can open this format, until the level is raised.
        write_sealed(directory / FOUNDING_FILE, content, fsync)
    else:
        content |= {"level": level, "release": release_of(level)}
        write_sealed(directory / FOUNDING_FILE, content, fsync, LEVEL_FORMAT)


def read_founding_file(path: Path) -> dict[str, object]:
    """Raises DataDirectoryError, also when the directory needs a later release."""
    content = read_sealed(path)
    level = cast("int", content.get("level", FIRST))
    if level > NEWEST:
        release = cast("str", content["release"])
        raise DataDirectoryError(too_new(f"the data directory {path.parent}", level, release))
    return content


def founding_of(content: Mapping[str, object]) -> BootstrapConfig:
    return BootstrapConfig.from_json(cast("dict[str, object]", content["founding"]))


def create_directory(path: Path, fsync: Fsync) -> None:
    missing = [folder for folder in (path, *path.parents) if not folder.exists()]
    try:
        for folder in reversed(missing):
            folder.mkdir(exist_ok=True)
            # Without this a crash could remove the new directory with everything synced in it.
            sync_directory(folder.parent, fsync)
        if not path.is_dir():
            raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR))
    except OSError as error:
        raise DataDirectoryError(
            f"cannot create the data directory {path}: {error.strerror}. Choose a directory that "
            "this user may write"
        ) from error


def lock_directory(path: Path) -> DirectoryLock:
    """Blocks while it is not known whether an owner on another machine is alive."""
    try:
        return process_locks.get(path) or DirectoryLock(path / LOCK_FILE).hold()
    except BlockingIOError as in_use:
        raise DataDirectoryError(in_use.strerror) from in_use
    except OSError as error:
        raise DataDirectoryError(
            f"cannot write to the data directory {path}: {error.strerror}. Choose a directory "
            "that this user may write"
        ) from error


def unlock_directory(lock: DirectoryLock) -> None:
    if lock not in process_locks.values():
        lock.close()
