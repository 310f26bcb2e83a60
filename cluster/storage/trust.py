"""Decides whether the content of a store that never syncs is intact when it is opened again.

Content written under the current boot id is intact: only an operating-system crash loses unsynced
data. Content that was synced and closed is intact whatever the boot id. A disk can break both
rules, for example a thin-provisioned volume without space, where writes fail after the store has
made them. So the content is not trusted either if

- a sync reports that writes were lost, or damage was found in it (`distrust`);
- the process died while it opened the content (`opening`): LMDB reads it through a memory map, and
  where the disk has nothing to give, the kernel ends the process.
"""

from __future__ import annotations

import logging
import os
import resource
from contextlib import contextmanager, suppress
from shutil import copyfile, move
from typing import TYPE_CHECKING

from cluster.storage.files import SyncFailed, sync_path
from cluster.storage.freeing import delete_file
from flo._util.system import IS_LINUX

if TYPE_CHECKING:
    from collections.abc import Callable, Generator
    from pathlib import Path

_log = logging.getLogger(__name__)

_BOOT, _CLEAN, _OPENING = "boot", "clean", "opening"
_UNUSED_AT = 4095
"""A byte of LMDB's first page, which has only a short header."""
_FILES_AMPLE = 8192
"""With a lower limit of open files, a node with many partitions has none to spare."""


def distrust(folder: Path) -> None:
    """Makes the next opening discard the content, under any boot id."""
    (folder / _CLEAN).unlink(missing_ok=True)
    (folder / _BOOT).unlink(missing_ok=True)


def killed_by(folder: Path) -> bool:
    """Whether the last process that opened the content died in the block of `opening`."""
    return (folder / _OPENING).exists()


@contextmanager
def opening(folder: Path) -> Generator[None]:
    """Surrounds the opening and checking of a content, for `killed_by`.

    The mark is not synced: it outlives the process, and a crash of the operating system has its own
    rules.
    """
    mark = folder / _OPENING
    with suppress(OSError):  # A new state has no folder yet, and a full disk no room.
        mark.touch()
    try:
        yield
    finally:
        with suppress(OSError):
            mark.unlink()


class Trust:
    """The files that tell whether the content of the directory is intact."""

    def __init__(self, path: Path, boot_id: str | None) -> None:
        self._path = path
        self._boot_id = boot_id
        self._boot = path / _BOOT
        self._clean = path / _CLEAN
        self._content = (path / "data.mdb", path / "lock.mdb")
        self._is_clean = False
        self._is_disowned = False
        self.lacked_boot_id = False
        """Whether content was discarded only because the boot id cannot be read."""

    def prepare(
        self,
        source: Path | None,
        begin_anew: Callable[[], Path | None],
        *,
        moves_source: bool = False,
    ) -> None:
        """Before LMDB opens: replaces content that may not be intact, and records the boot id.

        `begin_anew` returns what replaces it, None for nothing; if it raises, the content stays. If
        a crash interrupts the replacement by `source`, the content counts as not intact.
        """
        if not self._path.exists():
            self._path.mkdir(parents=True)
            sync_path(self._path.parent)
        self._is_clean = self._clean.exists()
        boot = self._read_boot()
        same_boot = self._boot_id is not None and boot == self._boot_id
        if source is None and not self._is_clean and self._content[0].exists():
            if same_boot:
                why = self._lost_writes()
            elif boot is None:
                why = "not trusted after damage or a failure of the disk"
            elif self._boot_id is None:
                why = "not stopped cleanly, and the boot id cannot be read to rule out a reboot"
                self.lacked_boot_id = True
            else:
                why = "not stopped cleanly before a reboot"
            if why is not None:
                source, same_boot = begin_anew(), False
                _log.warning("%s: %s; emptied, to be rebuilt", self._path, why)
                self._remove_content()
        if source is not None:
            self._replace_by(source, moves=moves_source)
        # Only now: if a crash comes earlier, the old content must not seem to be from this boot.
        if source is not None or not same_boot:
            _write_synced(self._boot, self._boot_id or "")

    def revoke(self) -> None:
        """Before the first write: from now on, the content is intact only under the same boot
        id."""
        if self._is_clean:
            self._clean.unlink()
            sync_path(self._path)
            self._is_clean = False

    def declare_clean(self) -> None:
        """Marks the content as clean, after LMDB was synced and closed."""
        if not self._is_clean and not self._is_disowned:
            _write_synced(self._clean, self._boot_id or "")

    def disown(self) -> None:
        """Makes the next start discard the content: the disk may have lost a part of it."""
        self._is_disowned = True
        self._is_clean = False
        distrust(self._path)

    def _lost_writes(self) -> str | None:
        """Whether the disk has failed to store what a former process wrote, which only a sync
        tells, and only once."""
        try:
            sync_path(self._content[0])
        except (OSError, SyncFailed) as error:
            distrust(self._path)
            return f"the disk has lost writes: {error}"
        return None

    def _replace_by(self, source: Path, *, moves: bool) -> None:
        self.revoke()
        self._boot.unlink(missing_ok=True)
        if moves:  # Nothing waits for its space.
            delete_file(self._content[0])
        self._remove_content()
        if moves:
            move(source, self._content[0])
        else:
            copyfile(source, self._content[0])

    def _read_boot(self) -> str | None:
        try:
            return self._boot.read_text()
        except FileNotFoundError:
            return None

    def _remove_content(self) -> None:
        for file in self._content:
            file.unlink(missing_ok=True)
        sync_path(self._path)


class LossWatch:
    """Tells that the disk has lost no writes of a content, without writing those that wait.

    Linux reports a failed write of any part of a file to the next sync of any part, once for each
    descriptor that was open at that time. So it is enough to sync one byte. Create the watch when
    the content is opened.
    """

    def __init__(self, content: Path) -> None:
        self._descriptor = -1
        files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        if IS_LINUX and files >= _FILES_AMPLE:
            self._descriptor = os.open(content, os.O_RDWR | os.O_DSYNC)

    def rules_out_loss(self) -> bool:
        """If false, only a sync of the whole file, by another descriptor, can tell. Blocks."""
        if self._descriptor < 0:
            return False
        try:
            byte = os.pread(self._descriptor, 1, _UNUSED_AT)
            return os.pwrite(self._descriptor, byte, _UNUSED_AT) == 1
        except OSError:
            # The kernel reports it only once, so a later success would prove nothing.
            self.close()
            return False

    def close(self) -> None:
        descriptor, self._descriptor = self._descriptor, -1
        if descriptor >= 0:
            with suppress(OSError):
                os.close(descriptor)


def _write_synced(path: Path, text: str) -> None:
    temporary = path.with_suffix(".tmp")
    with temporary.open("w") as file:
        file.write(text)
    sync_path(temporary)
    temporary.replace(path)
    sync_path(path.parent)
