"""Disks fill up under load, on one node and on all."""

import pytest

from bench.chaos.disk_faults import DISK_FAULTS
from bench.chaos.loads.keys import KeyLoad
from bench.chaos.rounds import ChaosSettings
from tests.chaos.kit import good_run_of


@pytest.mark.early
async def test_nodes_outlast_full_disks_and_lose_nothing(tmp_path, shim):
    # So short that nobody waits for a handover, which a node tries only every 30 s.
    settings = ChaosSettings(
        1, len(DISK_FAULTS), fault_s=(0.4, 0.4), names=(*DISK_FAULTS,), shim=shim
    )
    await good_run_of(tmp_path, settings, KeyLoad)
    logs = "".join(path.read_text() for path in tmp_path.rglob("node-*.log"))
    assert "no space to write the log" in logs
    for journal in tmp_path.rglob("node-*.power/journal"):
        assert journal.stat().st_blocks * 512 < journal.stat().st_size
