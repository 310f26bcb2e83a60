"""A state on a volume that promises more space than there is: it loses writes, but no data.

Run it below `unshare --mount`, see `test_thin_disk.py`: python -m ... DIRECTORY
"""

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import pytest

from bench.harness.local_cluster import LocalCluster
from cluster.control.topology import CONTROL
from cluster.state.store import Table
from cluster.storage.files import SyncFailed
from cluster.storage.lmdb_store import LmdbStore
from flo import FloClient
from tests.integration.kit import eventually

_KEYS = 40
_VALUE_BYTES = 60_000


class ThinVolume:
    """An ext4 of 100 MiB on a loop device, whose file is on a tmpfs of 12 MiB."""

    def __init__(self, directory: Path) -> None:
        self._pool = directory / "pool"
        self._image = self._pool / "image"
        self._pool.mkdir()
        _run("mount", "-t", "tmpfs", "-o", "size=12m", "tmpfs", str(self._pool))
        with self._image.open("wb") as file:
            file.truncate(100 << 20)
        # A journal that cannot be written would make the file system read-only.
        _run("mkfs.ext4", "-q", "-O", "^has_journal", "-E", "nodiscard", str(self._image))

    def mount(self, folder: Path) -> None:
        _run("mount", "-o", "loop", str(self._image), str(folder))

    def fill(self) -> None:
        """Others take what is left of the pool."""
        with (self._pool / "others").open("wb", buffering=0) as file:
            try:
                while True:
                    file.write(bytes(4096))
            except OSError:
                return

    def free(self) -> None:
        (self._pool / "others").unlink()


def _run(*command: str) -> None:
    subprocess.run(command, check=True)


async def scenario(directory: Path) -> None:
    volume = ThinVolume(directory)
    with LocalCluster(1, 1, parent_dir=directory, keep=True) as cluster:
        state = cluster.directory / "node-1" / "state"

        async def has_all_states() -> bool:
            return (state / str(CONTROL) / "data.mdb").exists()

        await eventually("the control partition has its state", has_all_states)
        cluster.stop(1)
        before = state.rename(state.with_name("state.before"))
        state.mkdir()
        volume.mount(state)
        _run("cp", "-a", f"{before}/.", str(state))
        _run("rm", "-r", str(before))
        _run("sync", "-f", str(state))
        cluster.start(1)
        values = {}
        async with FloClient(cluster.endpoints, timeout_ms=20_000) as client:

            async def write() -> None:
                for number in range(_KEYS):
                    value = os.urandom(_VALUE_BYTES)
                    await client.kv.put(f"key-{number}", value)
                    values[f"key-{number}"] = value
                    if not number:  # Any earlier, the node might stop before its first write.
                        volume.fill()

            async def has_exited() -> bool:
                return cluster.processes[1].poll() == 3

            writing = asyncio.create_task(write())
            await eventually("a checkpoint notices the lost writes", has_exited)
            writing.cancel()
        assert values
        cluster.kill(1)
        volume.free()
        _run("umount", str(state))  # Forgets what was only in memory, and that it was lost.
        volume.mount(state)
        cluster.start(1)
        async with FloClient(cluster.endpoints, timeout_ms=20_000) as client:
            for key, value in values.items():
                found = await client.kv.get(key)
                assert found is not None, key
                assert found.value == value, key
        assert "data.mdb could not be synced" in (cluster.directory / "node-1.log").read_text()


def copy_after_a_loss(directory: Path) -> None:
    """A copy notices the loss though others have heard of it."""
    (directory / "state").mkdir(parents=True)
    volume = ThinVolume(directory)
    volume.mount(directory / "state")
    store = LmdbStore(directory / "state" / "0000", boot_id="boot")
    with (directory / "copy").open("wb") as copy:
        store.copy_to(copy.fileno())
        volume.fill()
        with store.write() as txn:
            txn.put(Table.KV, b"key", os.urandom(_KEYS * _VALUE_BYTES))
        with pytest.raises(subprocess.CalledProcessError):
            _run("sync", str(store.path / "data.mdb"))
        volume.free()
        with pytest.raises(SyncFailed):
            store.copy_to(copy.fileno())
    store.discard()


if __name__ == "__main__":
    copy_after_a_loss(Path(sys.argv[1]) / "copied")
    asyncio.run(scenario(Path(sys.argv[1])))
    sys.stdout.write("done\n")
