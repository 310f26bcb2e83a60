"""Keeps an unfinished restore where no node takes it for its data, and the next attempt finds it.

restore.part/work/      the states, and `plan`: what they are built from, and in which boot
restore.part/result/    the new directories, while they are written
restore.part/ready/     the same once they are complete; their content moves to its place
restore.part/report     what was asked, and what the command tells at its end
node-N/restore.part     makes a node refuse that directory, too
"""

import errno
import fcntl
import json
import os
import re
import shutil
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Any

from cluster.assembly.data import RESTORING
from cluster.control.directory_files import IGNORED_FILES
from cluster.restore.node_files import FOUNDING
from cluster.storage.files import sync_path
from flo._backup.files import BackupError, make_folder
from flo._util.system import read_boot_id, sync_folder
from flo._version import __version__

_DONE = "restore.done"
_NODE = re.compile(r"node-\d+\Z")


class StagingDirectory:
    """Works inside the empty directory `path`, which may be a volume of its own. `folders` are the
    nodes' directories in it; "" is itself. Raises BackupError and OSError.

    A BackupError or a failing disk deletes all work. After anything else, the next attempt
    continues.
    """

    def __init__(self, path: Path, folders: Collection[str]) -> None:
        self._path = path
        self._folders = folders
        self._folder = path / RESTORING
        self._ready = self._folder / "ready"
        self._report = self._folder / "report"
        self.work = self._folder / "work"
        self.result = self._folder / "result"
        self.placed = self._folder / "placed"
        """For states that the next attempt does not use."""

    def __enter__(self) -> "StagingDirectory":
        self._was_there = self._path.exists()
        make_folder(self._path)
        self._lock = os.open(self._path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            self._claim()
        except BaseException:
            os.close(self._lock)
            raise
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        is_broken = isinstance(error, OSError) and error.errno == errno.EIO
        if (is_broken or isinstance(error, BackupError)) and not self._ready.exists():
            with suppress(OSError):
                self._remove_placeholders(but=())
                self._remove_work()
                shutil.rmtree(self._folder)
                if not self._was_there:
                    self._path.rmdir()
        os.close(self._lock)

    def finished(self, asked: object) -> list[Any] | None:
        """The report of an attempt that lacks only `publish`, or None."""
        if not self._ready.exists():
            return None
        was_asked, report = json.loads(self._report.read_bytes())
        if was_asked != json.loads(json.dumps(asked)):
            raise BackupError(
                f"{self._path} has an almost finished restore to another time, or with other"
                " arguments: run that command again, with --at, or empty the directory"
            )
        return list(report)

    def begin(self, source: object) -> bool:
        """Returns whether `work` has states of the same source. They are not synced, so they do not
        outlast the machine's boot."""
        boot_id, path = read_boot_id(), self.work / "plan"
        plan = json.dumps([boot_id, __version__, source]).encode()
        goes_on = boot_id is not None and path.exists() and path.read_bytes() == plan
        if not goes_on:
            self._remove_work()
            make_folder(self.work)
            path.write_bytes(plan)
        for folder in (self.result, self.placed):
            _remove(folder)
            make_folder(folder)
        return goes_on

    def finish(self, asked: object, report: object) -> None:
        """Call it when `result` is complete and synced."""
        self._report.write_text(json.dumps([asked, report]))
        sync_path(self._report)
        sync_folder(self._folder)
        self.result.rename(self._ready)
        sync_folder(self._folder)

    def publish(self) -> None:
        self._remove_work()
        _remove(self.placed)
        for name in self._folders:
            # Earlier releases know no mark, but refuse data without this file.
            for each in sorted((self._ready / name).iterdir(), key=lambda p: p.name == FOUNDING):
                each.rename(self._path / name / each.name)
                sync_folder(self._path / name)
        for name in filter(None, self._folders):
            (self._path / name / RESTORING).unlink(missing_ok=True)
            sync_folder(self._path / name)
        self._folder.rename(self._path / _DONE)
        sync_folder(self._path)
        shutil.rmtree(self._path / _DONE)

    def _claim(self) -> None:
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise BackupError(f"another command is writing to {self._path}") from None
        if self._ready.exists():
            return
        names = set(os.listdir(self._path)) - {RESTORING, *IGNORED_FILES, *self._placeholders()}
        if names:
            is_whole = all((self._path / name / FOUNDING).exists() for name in self._folders)
            raise BackupError(
                f"{self._path} is not empty, it has {min(names)}: a restore never overwrites "
                "files, so choose another directory"
                + ". If an earlier restore wrote this directory, that restore is complete"
                * is_whole
            )
        make_folder(self._folder)
        self._remove_placeholders(but=self._folders)
        for name in filter(None, self._folders):
            make_folder(self._path / name)
            (self._path / name / RESTORING).touch()
            sync_folder(self._path / name)

    def _placeholders(self) -> list[str]:
        if not self._folder.exists():
            return []
        nodes = (each for each in self._path.iterdir() if _NODE.match(each.name) and each.is_dir())
        return [each.name for each in nodes if set(os.listdir(each)) <= {RESTORING}]

    def _remove_placeholders(self, but: Collection[str]) -> None:
        for name in set(self._placeholders()).difference(but):
            shutil.rmtree(self._path / name)

    def _remove_work(self) -> None:
        # First, as states that are half deleted must not be trusted.
        (self.work / "plan").unlink(missing_ok=True)
        _remove(self.work)


def _remove(folder: Path) -> None:
    if folder.exists():
        shutil.rmtree(folder)
