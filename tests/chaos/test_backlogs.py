"""Backlogs fill all disks under load, and their consumers empty them."""

from random import Random

import pytest

from bench.chaos import volumes
from bench.chaos.backlog_faults import BACKLOG_FAULTS
from bench.chaos.loads.keys import KeyLoad
from bench.chaos.rounds import ChaosSettings
from tests.chaos.kit import good_run_of


def test_a_repaired_node_has_as_much_space_as_its_peers(tmp_path):
    for name in ("peer/state", "repaired/state", "repaired/damaged-1", "repaired/0.damaged-1"):
        (tmp_path / name).mkdir(parents=True)
        (tmp_path / name / "data.mdb").write_bytes(Random(1).randbytes(1 << 16))
    peer, repaired = tmp_path / "peer", tmp_path / "repaired"
    for folder in (peer, repaired):
        volumes.resize(folder, 1 << 20)
    assert volumes.free_bytes(repaired) == volumes.free_bytes(peer) < 1 << 20


@pytest.mark.nightly
@pytest.mark.timeout(400)
async def test_each_kind_of_backlog_is_emptied(tmp_path, shim):
    names = (*BACKLOG_FAULTS,)
    settings = ChaosSettings(1, len(names), fault_s=(0.1, 0.1), names=names, shim=shim)
    await good_run_of(tmp_path, settings, KeyLoad)
