"""Nodes lose what they had not synced, one of them and all at once, under load."""

from pathlib import Path

import pytest

from bench.chaos.faults import POWER_FAULTS
from bench.chaos.load import LoadContext
from bench.chaos.loads.keys import KeyLoad
from bench.chaos.result import CheckStatus
from bench.chaos.rounds import ChaosSettings
from tests.chaos.kit import UnderNewLeaders, good_run_of, run_of

FIXED_SEED = 1


class OnLyingDisks(KeyLoad):
    def __init__(self, scene: LoadContext) -> None:
        super().__init__(scene)
        for disk in scene.cluster.disks.values():
            disk.lie()


@pytest.mark.early
async def test_nothing_acknowledged_is_lost_with_the_power(tmp_path: Path, shim: Path) -> None:
    names = tuple(POWER_FAULTS)
    settings = ChaosSettings(FIXED_SEED, rounds_max=4, fault_s=(0.5, 1.5), names=names, shim=shim)
    await good_run_of(tmp_path, settings, UnderNewLeaders)


@pytest.mark.nightly
async def test_disks_that_do_not_sync_are_found_out(tmp_path: Path, shim: Path) -> None:
    """Else the test above might be green because a cut takes nothing that matters."""
    settings = ChaosSettings(FIXED_SEED, rounds_max=1, names=("cut the power of all",), shim=shim)
    result = await run_of(tmp_path, settings, OnLyingDisks)
    failed = [each for each in result.checks if each.status is CheckStatus.FAILED]
    assert (KeyLoad.name, "The responses to clients are consistent.") in [
        (x.subject, x.claim) for x in failed
    ]
