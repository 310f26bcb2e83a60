"""Backlogs fill all disks under load, and their consumers empty them."""

import pytest

from bench.chaos.backlog_faults import BACKLOG_FAULTS
from bench.chaos.loads.keys import KeyLoad
from bench.chaos.rounds import ChaosSettings
from tests.chaos.kit import good_run_of


@pytest.mark.nightly
@pytest.mark.timeout(400)
async def test_each_kind_of_backlog_is_emptied(tmp_path, shim):
    names = (*BACKLOG_FAULTS,)
    settings = ChaosSettings(1, len(names), fault_s=(0.1, 0.1), names=names, shim=shim)
    await good_run_of(tmp_path, settings, KeyLoad)
