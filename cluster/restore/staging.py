"""Keeps an unfinished restore where no node takes it for its data."""

import fcntl
import os
import shutil
from pathlib import Path

from flo._backup.files import BackupError, make_folder, sync_folder

_UNFINISHED = "restore.part"
_LAST = "founding.json"


class Staging:
    """A folder inside the empty directory `path`, which may be a volume of its own. Raises
    BackupError and OSError."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._folder = path / _UNFINISHED
        self.work = self._folder / "work"
        self.result = self._folder / "result"
        """What `publish` moves into `path`."""

    def __enter__(self) -> "Staging":
        make_folder(self._path)
        self._lock = os.open(self._path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            self._begin()
        except BaseException:
            os.close(self._lock)
            raise
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self._lock)

    def publish(self) -> None:
        """A node refuses a directory that has data, but not yet the file that is moved last."""
        for each in sorted(self.result.iterdir(), key=lambda each: each.name == _LAST):
            sync_folder(self._path)
            each.rename(self._path / each.name)
        shutil.rmtree(self._folder)
        sync_folder(self._path)

    def _begin(self) -> None:
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise BackupError(f"another command is writing to {self._path}") from None
        names = {each.name for each in self._path.iterdir()} - {_UNFINISHED, "lost+found"}
        if names:
            raise BackupError(
                f"{self._path} is not empty, it has {min(names)}: a restore replaces nothing, so"
                " choose another directory"
            )
        if self._folder.exists():
            shutil.rmtree(self._folder)
        make_folder(self._folder)
        make_folder(self.work)
        make_folder(self.result)
