"""Disks that fill up and get room again: writes are refused meanwhile, nothing is lost."""

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from bench.harness.local_cluster import LocalCluster
from flo import ConnectionFailedError, FloClient
from tests.integration import tight_repair_scenarios
from tests.integration.disk_full_scenarios import CASES
from tests.integration.kit import eventually
from tests.integration.small_disks import may_mount
from tests.support.prerequisites import require
from tests.support.systems import linux_only

_TIMEOUT_S = 600


@pytest.mark.nightly(after=1)
@pytest.mark.timeout(_TIMEOUT_S + 30)
@pytest.mark.parametrize("case", CASES)
def test_a_full_disk_refuses_writes_and_service_returns_by_itself(
    tmp_path: Path, case: str
) -> None:
    _run_scenario("disk_full_scenarios", case, tmp_path)


@pytest.mark.nightly
@pytest.mark.timeout(_TIMEOUT_S + 30)
@pytest.mark.parametrize("case", tight_repair_scenarios.CASES)
def test_a_repair_needs_no_spare_disk(tmp_path: Path, case: str) -> None:
    _run_scenario("tight_repair_scenarios", case, tmp_path)


def _run_scenario(module: str, case: str, tmp_path: Path) -> None:
    require(may_mount(tmp_path), "the right to mount a tmpfs in a namespace of its own (root)")
    command = [sys.executable, "-m", f"tests.integration.{module}", case, str(tmp_path)]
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
    assert scenario.returncode == 0, errors
    assert output == "done\n"


class SilencedNode(LocalCluster):
    """What its node prints goes to a device that is always full."""

    def start(self, node: int) -> None:
        with Path("/dev/full").open("wb") as full:
            self.processes[node] = subprocess.Popen(
                self._command(node), stdout=full, stderr=full, env=self._environment(node)
            )


@linux_only
async def test_a_node_whose_output_is_full_serves_and_ends_as_always(tmp_path: Path) -> None:
    with SilencedNode(1, 1, parent_dir=tmp_path, keep=True) as cluster:

        async def serves() -> bool:
            try:
                async with FloClient(cluster.endpoints) as client:
                    await client.kv.put("key", b"value")
            except ConnectionFailedError:
                return False
            return True

        await eventually("the node serves", serves)
        await _make_it_warn(cluster)
        assert await serves()
        cluster.stop(1)
        assert cluster.processes[1].returncode == 0


@linux_only
def test_a_refused_start_whose_message_cannot_be_printed_has_its_exit_code(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "data" / "foreign").touch()
    command = [sys.executable, "-m", "flo.cli", "node", "--data-dir", str(tmp_path / "data")]
    with Path("/dev/full").open("wb") as full:
        done = subprocess.run(
            [*command, "--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0"],
            stdout=full,
            stderr=full,
            check=False,
        )
    assert done.returncode == 3


async def _make_it_warn(cluster: LocalCluster) -> None:
    """A stranger at the peer port is something that a node logs."""
    for _ in range(20):
        reader, writer = await asyncio.open_connection("127.0.0.1", cluster.peer_ports[1])
        writer.write(b"GET / HTTP/1.1\r\n\r\n" * 100)
        await reader.read()
        writer.close()
        await writer.wait_closed()
