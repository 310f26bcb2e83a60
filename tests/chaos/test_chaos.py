"""Real nodes under real faults, and a verdict over everything that their clients saw."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

from bench.chaos.faults import FAULTS
from bench.chaos.loads.keys import KeyLoad
from bench.chaos.member_faults import MEMBER_FAULTS
from bench.chaos.rounds import ChaosSettings
from tests.chaos.kit import UnderNewLeaders, good_run_of, say

FIXED_SEED = 1
_CALLS_PER_FAULT_MIN = 20
_CALLS_WITHOUT_SNAPSHOT_MAX = 10_000


async def run_keys(directory: Path, settings: ChaosSettings) -> None:
    """A good run that has had enough calls, new leaders and, if it is long, snapshots."""
    result = await good_run_of(directory, settings, UnderNewLeaders)
    calls = sum(second.succeeded.get(KeyLoad.name, 0) for second in result.timeline)
    assert calls >= _CALLS_PER_FAULT_MIN * len(result.rounds)
    said = " ".join(each.evidence for each in result.checks)
    if calls > _CALLS_WITHOUT_SNAPSHOT_MAX:
        assert re.search(r"[1-9][\d,]* snapshots taken, [1-9][\d,]* installed", said), said


@pytest.mark.early
async def test_each_fault_once(tmp_path: Path) -> None:
    await run_keys(tmp_path, ChaosSettings(FIXED_SEED, rounds_max=len(FAULTS)))


@pytest.mark.nightly
@pytest.mark.early
async def test_each_change_of_members_once(tmp_path: Path) -> None:
    names = tuple(MEMBER_FAULTS)
    settings = ChaosSettings(FIXED_SEED, rounds_max=len(names), fault_s=(0.5, 0.6), names=names)
    await run_keys(tmp_path, settings)


@pytest.mark.long
@pytest.mark.timeout(0)
async def test_members_change_for_long(
    tmp_path: Path, for_minutes: ChaosSettings, capsys: pytest.CaptureFixture[str]
) -> None:
    names = (*MEMBER_FAULTS, *FAULTS)
    settings = replace(for_minutes, names=names, fault_s=(0.1, 3.0), together=0.5, shim=None)
    with capsys.disabled():
        say(f"\nseed {settings.seed}, everything is kept in {tmp_path}")
        await run_keys(tmp_path, settings)


@pytest.mark.long
@pytest.mark.timeout(0)
async def test_for_minutes(
    tmp_path: Path, for_minutes: ChaosSettings, capsys: pytest.CaptureFixture[str]
) -> None:
    with capsys.disabled():
        say(f"\nseed {for_minutes.seed}, everything is kept in {tmp_path}")
        await run_keys(tmp_path, for_minutes)
