"""Ironflow's unmodified SDK under real faults of nodes, engines, workers and an endpoint."""

from dataclasses import replace
from pathlib import Path

import pytest

from bench.chaos.rounds import ChaosSettings
from tests.chaos.ironflow_accounts import Ironflow, LongIronflow
from tests.chaos.kit import good_run_of, say
from tests.ironflow.conftest import no_discovery  # noqa: F401 - a fixture for every test here

FIXED_SEED = 1
NAMES = ("kill an engine", "kill a node")
KILLS = (*NAMES, "kill all engines")


@pytest.mark.early
@pytest.mark.timeout(900)
async def test_one_kill_of_each_kind(tmp_path: Path) -> None:
    # A worker and the endpoint are killed first. Faults below half a second wait for no election.
    settings = ChaosSettings(FIXED_SEED, rounds_max=len(NAMES), fault_s=(0.3, 0.4), names=NAMES)
    await good_run_of(tmp_path, settings, Ironflow)


@pytest.mark.long
@pytest.mark.timeout(0)
async def test_for_minutes(
    tmp_path: Path, for_minutes: ChaosSettings, capsys: pytest.CaptureFixture[str]
) -> None:
    # The SDK does not pass the links of Flo's clients.
    of_links = ("refuse clients of a node", "cut requests to a node", "cut answers of a node")
    names = [name for name in for_minutes.names if name not in of_links]
    settings = replace(for_minutes, names=(*names, *KILLS, *KILLS, "pause an engine"))
    with capsys.disabled():
        say(f"\nseed {settings.seed}, everything is kept in {tmp_path}")
        await good_run_of(tmp_path, settings, LongIronflow)
