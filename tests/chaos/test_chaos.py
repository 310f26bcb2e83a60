"""Real nodes under real faults, and a verdict over everything that their clients saw."""

import sys
from dataclasses import replace
from pathlib import Path

import pytest

from bench.chaos.faults import FAULTS
from bench.chaos.member_faults import MEMBER_FAULTS, WITHOUT_PEER_LINKS
from bench.chaos.rounds import Settings
from tests.chaos.run import run_chaos

FIXED_SEED = 1


def say(line: str) -> None:
    sys.stdout.write(line + "\n")


@pytest.mark.early
async def test_each_fault_once(tmp_path: Path) -> None:
    report = await run_chaos(tmp_path, Settings(FIXED_SEED, rounds_max=len(FAULTS)), say)
    say(str(report))


@pytest.mark.early
async def test_each_change_of_members_once(tmp_path: Path) -> None:
    names = tuple(MEMBER_FAULTS)
    settings = Settings(FIXED_SEED, rounds_max=len(names), fault_s=(0.5, 0.6), names=names)
    say(str(await run_chaos(tmp_path, settings, say)))


@pytest.mark.long
@pytest.mark.timeout(0)
async def test_members_change_for_long(
    tmp_path: Path, for_minutes: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    names = (*MEMBER_FAULTS, *WITHOUT_PEER_LINKS)
    settings = replace(for_minutes, names=names, fault_s=(0.1, 3.0), together=0.5, shim=None)
    with capsys.disabled():
        say(f"\nseed {settings.seed}, everything is kept in {tmp_path}")
        say(str(await run_chaos(tmp_path, settings, say)))


@pytest.mark.long
@pytest.mark.timeout(0)
async def test_for_minutes(
    tmp_path: Path, for_minutes: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    with capsys.disabled():
        say(f"\nseed {for_minutes.seed}, everything is kept in {tmp_path}")
        say(str(await run_chaos(tmp_path, for_minutes, say)))
