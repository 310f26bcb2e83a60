"""A disk that loses writes while the node continues, as thin-provisioned volumes do."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from bench.harness.local_cluster import LocalCluster
from flo import FloClient, FloError
from tests.integration.kit import eventually
from tests.integration.small_disks import may_mount
from tests.support.prerequisites import require

_TIMEOUT_S = 120


def may_loop(directory: Path) -> bool:
    """Whether this user may mount an image, in a namespace of its own."""
    if shutil.which("mkfs.ext4") is None or not may_mount(directory):
        return False
    image, folder = directory / "image", directory / "folder"
    folder.mkdir()
    with image.open("wb") as file:
        file.truncate(1 << 20)
    made = subprocess.run(["mkfs.ext4", "-q", str(image)], capture_output=True, check=False)
    command = ["unshare", "--mount", "mount", "-o", "loop", str(image), str(folder)]
    return not made.returncode and not subprocess.run(command, capture_output=True).returncode


@pytest.mark.timeout(_TIMEOUT_S + 30)
def test_state_that_its_disk_has_lost_is_rebuilt_without_an_operator(tmp_path: Path) -> None:
    require(may_loop(tmp_path), "loop devices, and the right to mount them (root)")
    command = [sys.executable, "-m", "tests.integration.thin_disk_scenario", str(tmp_path)]
    with subprocess.Popen(
        ["unshare", "--mount", *command],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as scenario:
        try:
            output, errors = scenario.communicate(timeout=_TIMEOUT_S)
        finally:
            if scenario.poll() is None:  # Its nodes are in its group.
                os.killpg(scenario.pid, signal.SIGKILL)
    assert (scenario.returncode, output) == (0, "done\n"), errors


async def test_state_whose_file_was_cut_short_ends_the_node_once(tmp_path: Path) -> None:
    """Reading what is no longer there is a SIGBUS."""
    with LocalCluster(1, 1, parent_dir=tmp_path, keep=True) as cluster:
        state = cluster.directory / "node-1" / "state" / "0000" / "data.mdb"
        async with FloClient(cluster.endpoints) as client:
            # Less than a sliced flush, whose rows stay in memory after the file has grown.
            for number in range(10):
                await client.kv.put(f"key-{number}", bytes(10_000))

            async def stored() -> bool:
                return state.stat().st_size > 100_000

            await eventually("the state is stored", stored)
            # The node may read the file by itself, and end before a new client could connect.
            os.truncate(state, 8192)
            with pytest.raises(FloError):
                await client.kv.get("key-1", timeout_ms=500)
        assert cluster.processes[1].wait(60) == -signal.SIGBUS
        cluster.kill(1)  # Closes what belonged to it.
        log = cluster.directory / "node-1.log"
        assert b"Bus error" in (cluster.directory / "node-1" / "crash").read_bytes()
        cluster.start(1)
        assert "Bus error" in log.read_text(), "it says why"
        assert "it was truncated" in log.read_text()
        async with FloClient(cluster.endpoints) as client:
            for number in range(10):
                found = await client.kv.get(f"key-{number}")
                assert found is not None
