"""Damages the files of nodes."""

import os
import re
from contextlib import contextmanager
from pathlib import Path

import pytest

from cluster.storage.copy_check import StateFileCopyVerifier
from tests.support.live_files import read_each

COLD = b"a cold value"


def flip(folder, text=COLD):
    """Flips the last bit of a text wherever it is in the files below a folder."""
    contents = read_each(filter(Path.is_file, folder.rglob("*")), Path.read_bytes)
    files = [path for path, data in contents.items() if text in data]
    for file in files:
        with file.open("r+b") as opened:
            for found in re.finditer(re.escape(text), opened.read()):
                os.pwrite(opened.fileno(), bytes([text[-1] ^ 1]), found.end() - 1)
    assert files


async def damage(cluster, *nodes, folders=("state",), text=COLD):
    """After a restart, which stores everything, and would find the damage of a small state."""
    await cluster.kill(*nodes)
    await cluster.start(*nodes)
    for node in nodes:
        for name in folders:
            flip(cluster.settings[node]["data_dir"] / name, text)
    await cluster.led()


@contextmanager
def unchecked_copies(*folders):
    """Nodes that start in the block with these directories copy as earlier releases do."""
    check = StateFileCopyVerifier.check

    def lenient(self, path):
        if not any(map(path.is_relative_to, folders)):
            check(self, path)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(StateFileCopyVerifier, "check", lenient)
        yield
