"""Takes a directory back to an earlier content, as the snapshot of a volume does."""

import os
import shutil
from pathlib import Path


class DirectoryImage:
    """The directory and its files keep their inodes. A node notices a plain copy, and delays its
    vote, which would hide what a trial is to show."""

    def __init__(self, directory: Path, place: Path) -> None:
        self._directory, self._inodes = directory, place / "inodes"
        self.content = place / "content"
        shutil.copytree(directory, self.content)
        shutil.copytree(directory, self._inodes, copy_function=os.link)

    def restore(self) -> None:
        empty(self._directory)
        shutil.copytree(self.content, self._inodes, dirs_exist_ok=True)
        shutil.copytree(self._inodes, self._directory, copy_function=os.link, dirs_exist_ok=True)


def empty(directory: Path, *kept: Path) -> None:
    for each in set(directory.iterdir()).difference(kept):
        if each.is_dir():
            shutil.rmtree(each)
        else:
            each.unlink()
