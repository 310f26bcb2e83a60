"""Damages the files of stopped nodes."""

from contextlib import contextmanager

import pytest

from cluster.storage.copy_check import CopyChecker

COLD = b"a cold value"


def flip(folder, text=COLD):
    """Flips the last bit of a text wherever it is in the files below a folder."""
    files = [each for each in folder.rglob("*") if each.is_file() and text in each.read_bytes()]
    for file in files:
        file.write_bytes(file.read_bytes().replace(text, text[:-1] + bytes([text[-1] ^ 1])))
    assert files


async def damage(cluster, *nodes, folders=("state",), text=COLD):
    await cluster.kill(*nodes)
    for node in nodes:
        for name in folders:
            flip(cluster.settings[node]["data_dir"] / name, text)
    await cluster.start(*nodes)
    await cluster.led()


@contextmanager
def unchecked_copies(*folders):
    """Nodes that start in the block with these directories copy as earlier releases do."""
    check = CopyChecker.check

    def lenient(self, path):
        if not any(map(path.is_relative_to, folders)):
            check(self, path)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(CopyChecker, "check", lenient)
        yield
