"""The directory that a backup is written to: its lock, new sets, and the removal of old ones."""

import os
import shutil
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from flo._backup.files import UNFINISHED, BackupError, BackupFileWriter, DamagedError, make_folder
from flo._backup.manifests import NEXT_MANIFEST, SET_NAME, read_manifest, stamp_of, time_of
from flo._backup.sets import chain_to, logs_without_cut, manifests_of, names_in, sets_in
from flo._util.display import now_ms
from flo._util.system import lock_folder, sync_folder

_NEXT_LOG = f"log{UNFINISHED}"


def check_founding(
    former: Collection[str], present: Collection[str], backup: Path
) -> tuple[str, ...]:
    """Returns the directories of both, as a node that came later knows only some founders. Raises
    BackupError if another data directory has founded the cluster as one of its nodes.

    Nodes that all start empty found a cluster with the former id. Its backups would be taken for
    the newest, and in time replace those that have the data.
    """
    places = {each.rpartition("/")[0] for each in former}
    if any(each.rpartition("/")[0] in places and each not in former for each in present):
        raise BackupError(
            f"{backup} is a backup of another cluster with the same settings, or this cluster was "
            "recreated on empty disks: restore that backup, or choose another directory"
        )
    return tuple(dict.fromkeys([*former, *present]))


@contextmanager
def new_log(folder: Path) -> Iterator[BackupFileWriter]:
    """The log of a set's next restore point, whose manifest the block writes too. Raises
    OSError."""
    _drop_unfinished_cut(folder)
    (folder / NEXT_MANIFEST).touch(0o600)
    try:
        with BackupFileWriter(folder / _NEXT_LOG) as file:
            yield file
    finally:
        with suppress(OSError):
            _drop_unfinished_cut(folder)


def _drop_unfinished_cut(folder: Path) -> None:
    if (folder / NEXT_MANIFEST).exists():
        for name in (*logs_without_cut(names_in(folder)), _NEXT_LOG, NEXT_MANIFEST):
            (folder / name).unlink(missing_ok=True)


def _has_its_files(manifests: list[Path]) -> bool:
    try:
        chain_to(manifests[0])
    except DamagedError:
        return False
    return True


class TargetDirectory:
    """Locked against other writers until the end of its block. Raises BackupError and OSError."""

    def __init__(self, path: Path) -> None:
        self.path = path
        make_folder(path)
        try:
            self._lock = lock_folder(path)
        except BlockingIOError:
            raise BackupError(
                f"another `flo backup` is writing to {self.path}: stop it, or choose another"
                " directory"
            ) from None
        try:
            self._check_content()
        except BaseException:
            os.close(self._lock)
            raise

    def __enter__(self) -> "TargetDirectory":
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self._lock)

    def check_cluster(self, cluster_id: str, directories: Collection[str]) -> tuple[str, ...]:
        """Like `check_founding`, for the newest backup here; that of another cluster is refused."""
        for path in (path for each in reversed(self._finished()) for path in reversed(each)):
            try:
                cut = read_manifest(path)
            except DamagedError:
                continue
            if cut.cluster_id != cluster_id:
                raise BackupError(
                    f"{cut.path} is a backup of cluster {cut.cluster_id}, but the connected "
                    f"cluster is {cluster_id}: choose another directory"
                )
            return check_founding(cut.directories, directories, cut.path)
        return tuple(directories)

    def newest(self) -> Path | None:
        """The manifest of the restore point that was made last."""
        sets = self._finished()
        return sets[-1][-1] if sets else None

    def begin_set(self) -> Path:
        """A folder without a manifest: that of an interrupted run, or a new one."""
        folders = sets_in(self.path)
        unfinished = [each for each in folders if not manifests_of(each)]
        is_last = bool(unfinished) and unfinished[-1] == folders[-1]
        for each in unfinished[: -1 if is_last else None]:
            shutil.rmtree(each)
        if is_last:
            return unfinished[-1]
        after_ms = time_of(folders[-1]) + 1 if folders else 0
        folder = self.path / stamp_of(max(now_ms(), after_ms))
        make_folder(folder)
        return folder

    def remove_before(
        self, at_ms: int, is_restorable: Callable[[list[Path]], bool] = _has_its_files
    ) -> int:
        """Deletes the sets that no restore to this time or later needs; returns their number.
        `is_restorable` first gets the manifests of the set that replaces them."""
        sets = self._finished()
        begun = [each for each in sets if time_of(each[0]) <= at_ms]
        old = [each for each in begun[:-1] if each[-1].name < begun[-1][0].name]
        if old and not is_restorable(begun[-1]):
            return 0
        for manifests in old:
            # Readers see a whole set or none, whatever interrupts this.
            folder = manifests[0].parent
            folder.rename(folder.with_name(folder.name + UNFINISHED))
            sync_folder(self.path)
        for folder in list(self.path.glob(f"*{UNFINISHED}")):
            if SET_NAME.match(folder.stem):
                shutil.rmtree(folder)
        return len(old)

    def _finished(self) -> list[list[Path]]:
        return [each for folder in sets_in(self.path) if (each := manifests_of(folder))]

    def _check_content(self) -> None:
        if manifests_of(self.path):
            raise BackupError(
                f"{self.path} is a snapshot set inside a backup: specify its parent directory"
            )
        names = [each for each in names_in(self.path) if each[0] != "." and each != "lost+found"]
        if names and not any(map(SET_NAME.match, names)):
            raise BackupError(
                f"{self.path} is not a backup directory (it contains {names[0]}): choose an empty "
                "directory"
            )
