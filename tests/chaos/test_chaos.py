"""Real nodes under real faults, and a verdict over everything that their clients saw."""

import sys
from pathlib import Path

import pytest

from tests.chaos.faults import FAULTS
from tests.chaos.rounds import Settings
from tests.chaos.run import run_chaos

FIXED_SEED = 1


def say(line: str) -> None:
    sys.stdout.write(line + "\n")


@pytest.mark.early
async def test_each_fault_once(tmp_path: Path) -> None:
    report = await run_chaos(tmp_path, Settings(FIXED_SEED, rounds_max=len(FAULTS)), say)
    say(str(report))


@pytest.mark.long
@pytest.mark.timeout(0)
async def test_for_minutes(
    tmp_path: Path, for_minutes: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    with capsys.disabled():
        say(f"\nseed {for_minutes.seed}, everything is kept in {tmp_path}")
        say(str(await run_chaos(tmp_path, for_minutes, say)))
