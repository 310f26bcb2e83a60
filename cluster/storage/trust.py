"""Decides whether the content of a store is intact when it is opened again.

A store with a checkpoint is rolled back to that checkpoint, however its process ended. A state has
none until its cluster is upgraded to feature level 17, and for a moment after it was created or
copied; snapshot and log can then rebuild it.

Content without a checkpoint is intact if it was written under the current boot id (the file
`boot`): only an operating-system crash loses unsynced data. Content that was synced and closed
(`clean`) is intact whatever the boot id. A disk can break these rules, for example a
thin-provisioned volume without space, where writes fail after the store has made them. So the
content is not trusted either if

- a sync reports that writes were lost, or damage was found in it (`distrust`);
- the process died while it opened the content (`opening`): LMDB reads it through a memory map, and
  where the disk has nothing to give, the kernel ends the process.
"""

from __future__ import annotations

import logging
from contextlib import contextmanager, suppress
from shutil import copyfile, move
from typing import TYPE_CHECKING

from cluster.storage import checkpoint_file
from cluster.storage.files import SyncFailed, sync_path
from cluster.storage.freeing import delete_file

if TYPE_CHECKING:
    from collections.abc import Callable, Generator
    from pathlib import Path

_log = logging.getLogger(__name__)

_BOOT, _CLEAN, _OPENING = "boot", "clean", "opening"
_OPENING_AGAIN, _SUSPECT = "opening-again", "suspect"
_UNCHECKED = "unchecked"
_DATA, _LOCK = "data.mdb", "lock.mdb"


def distrust(folder: Path) -> None:
    """Deletes a state's markers and checkpoint, so that it is discarded when it is next opened."""
    for name in (_CLEAN, _BOOT, checkpoint_file.NAME):
        (folder / name).unlink(missing_ok=True)


def forget_boot(folder: Path) -> None:
    """Deletes a state's boot id marker, which is ignored once the state has a checkpoint."""
    with suppress(OSError):
        (folder / _BOOT).unlink()


def is_suspect(folder: Path) -> bool:
    """Whether damage or a disk failure was recorded for a state that has a checkpoint."""
    return (folder / _SUSPECT).exists()


def needs_full_check(folder: Path) -> bool:
    return (folder / _UNCHECKED).exists()


def set_full_check(folder: Path, *, is_needed: bool) -> None:
    """Sets or clears the marker that makes every start check all pages of a state."""
    with suppress(OSError):
        if is_needed:
            (folder / _UNCHECKED).touch()
        else:
            (folder / _UNCHECKED).unlink()


def move_in(folder: Path, snapshot: Path) -> None:
    """Installs a synced snapshot as the state file by renaming it, with a checkpoint. A crash
    leaves the file in either place. Raises OSError and SyncFailed."""
    record = checkpoint_file.record_of_copy(snapshot)
    _create(folder)
    delete_file(folder / _DATA)
    _remove_content(folder)
    checkpoint_file.write_record(folder, record, is_first=True)
    snapshot.rename(folder / _DATA)
    sync_path(folder)
    sync_path(snapshot.parent)


def killed_by(folder: Path) -> bool:
    """Whether the previous process died while it was opening the state in `folder`."""
    return (folder / _OPENING).exists()


def take_second_kill(folder: Path) -> bool:
    """Whether two processes in a row died while opening the state. Clears the marker of the second
    death."""
    is_second = (folder / _OPENING_AGAIN).exists()
    (folder / _OPENING_AGAIN).unlink(missing_ok=True)
    return is_second


@contextmanager
def opening(folder: Path) -> Generator[None]:
    """Keeps a marker file while a state is opened and checked, so that the next start can tell that
    opening it crashed the process.

    The marker is not synced: it need only outlive the process, since a crash of the operating
    system is detected by the boot id.
    """
    mark = folder / (_OPENING_AGAIN if killed_by(folder) else _OPENING)
    with suppress(OSError):  # A new state has no folder yet, and a full disk no space.
        mark.touch()
    try:
        yield
    finally:
        for name in (_OPENING, _OPENING_AGAIN):
            with suppress(OSError):
                (folder / name).unlink()


@contextmanager
def outside_lmdb(folder: Path) -> Generator[None]:
    """Temporarily removes the marker files that detect a crash while a state is being opened. Used
    around a long check that does not call LMDB, so that a kill meanwhile is not blamed on
    damage."""
    marks = [folder / name for name in (_OPENING, _OPENING_AGAIN) if (folder / name).exists()]
    for mark in marks:
        mark.unlink()
    yield
    for mark in marks:
        with suppress(OSError):
            mark.touch()


class IntegrityMarkers:
    """The marker files that record whether a state directory can be trusted at the next start."""

    def __init__(self, path: Path, boot_id: str | None) -> None:
        self._path = path
        self._boot_id = boot_id
        self._boot = path / _BOOT
        self._clean = path / _CLEAN
        self._data = path / _DATA
        self._is_clean = False
        self.is_untrusted = False
        self.lacked_boot_id = False
        """Whether the state file was discarded after an unclean stop only because the boot id is
        unreadable, so that a reboot, which loses unsynced writes, could not be ruled out."""

    def prepare(
        self,
        source: Path | None,
        begin_anew: Callable[[], Path | None],
        *,
        moves_source: bool = False,
    ) -> None:
        """Prepares the state file before LMDB opens it: rolls it back to its checkpoint. Without a
        checkpoint, replaces a file that may not be intact, and records the boot id.

        The callback `begin_anew` returns the replacement file, or None to start empty; if it
        raises, the content stays. `source`, if given, is a file that replaces the content in any
        case. If a crash interrupts that, the content counts as not intact.
        """
        is_new = not self._path.exists()
        _create(self._path)
        if is_new and source is None:
            # Not synced: only a reboot loses it, and the content is not trusted then anyway.
            self._boot.write_text(self._boot_id or "")
            return
        (self._path / _SUSPECT).unlink(missing_ok=True)
        self._is_clean = self._clean.exists()
        if source is None and checkpoint_file.has_checkpoint(self._path):
            if self._data.exists():
                self._roll_back()
                return
            source, self._is_clean = begin_anew(), False
            _remove_content(self._path)
        boot = self._read_boot()
        same_boot = self._boot_id is not None and boot == self._boot_id
        if source is None and not self._is_clean and self._data.exists():
            if same_boot:
                why = self._lost_writes()
            elif boot is None:
                why = "the state is not trusted after damage or a disk failure, or an early reboot"
            elif self._boot_id is None:
                why = "not stopped cleanly, and the boot id cannot be read to rule out a reboot"
                self.lacked_boot_id = True
            else:
                why = "not stopped cleanly before a reboot"
            if why is not None:
                source, same_boot = begin_anew(), False
                _log.warning("%s: %s; the state was emptied, to be rebuilt", self._path, why)
                _remove_content(self._path)
        if source is not None:
            self._replace_by(source, moves=moves_source)
        # Only now: if a crash comes earlier, the old content must not seem to be from this boot.
        if source is not None or not same_boot:
            _write_synced(self._boot, self._boot_id or "")

    def revoke(self) -> None:
        """Removes the clean-shutdown marker before the first write. The state is then trusted only
        under the same boot id."""
        if self._is_clean:
            self._clean.unlink()
            sync_path(self._path)
            self._is_clean = False

    def declare_clean(self) -> None:
        """Marks the content as clean, after LMDB was synced and closed."""
        if not self._is_clean and not self.is_untrusted:
            _write_synced(self._clean, self._boot_id or "")

    def mark_untrusted(self) -> None:
        """Records that the state may be damaged, so that the next start replaces it. A state with a
        checkpoint may be the only copy, and is replaced only if it can be rebuilt."""
        self.is_untrusted = True
        self._is_clean = False
        self._clean.unlink(missing_ok=True)
        self._boot.unlink(missing_ok=True)
        if checkpoint_file.has_checkpoint(self._path):
            with suppress(OSError):
                (self._path / _SUSPECT).touch()

    def _roll_back(self) -> None:
        record = checkpoint_file.read_record(self._path)
        # A killed process may have left it in the page cache alone, and only this one gets a pin.
        checkpoint_file.write_record(self._path, record, is_first=True)
        checkpoint_file.roll_back(self._data, record)

    def _lost_writes(self) -> str | None:
        """Syncs the state file to learn whether writes of an earlier process were lost, which the
        kernel reports only once. Returns the reason, or None."""
        try:
            sync_path(self._data)
        except (OSError, SyncFailed) as error:
            distrust(self._path)
            return f"the disk has lost writes: {error}"
        return None

    def _replace_by(self, source: Path, *, moves: bool) -> None:
        self.revoke()
        self._boot.unlink(missing_ok=True)
        if moves:  # Nothing waits for its space.
            delete_file(self._data)
        _remove_content(self._path)
        if moves:
            move(source, self._data)
        else:
            copyfile(source, self._data)
        if source.name == _DATA and checkpoint_file.has_checkpoint(source.parent):
            checkpoint_file.roll_back(self._data, checkpoint_file.read_record(source.parent))

    def _read_boot(self) -> str | None:
        try:
            return self._boot.read_text(errors="replace")
        except FileNotFoundError:
            return None


def _create(folder: Path) -> None:
    if not folder.exists():
        folder.mkdir(parents=True)
        sync_path(folder.parent)


def _remove_content(folder: Path) -> None:
    distrust(folder)
    for name in (_DATA, _LOCK, _UNCHECKED):
        (folder / name).unlink(missing_ok=True)
    sync_path(folder)


def _write_synced(path: Path, text: str) -> None:
    temporary = path.with_suffix(".tmp")
    with temporary.open("w") as file:
        file.write(text)
    sync_path(temporary)
    temporary.replace(path)
    sync_path(path.parent)
