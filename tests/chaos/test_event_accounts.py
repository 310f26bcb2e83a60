"""Events, schedules and workflows under real faults of nodes, engines, clocks and workers."""

from dataclasses import replace
from pathlib import Path

import pytest

from bench.chaos.engine_faults import ENGINE_FAULTS
from bench.chaos.histories.events import BEGIN, END, judge_book, judge_lanes, judge_stored
from bench.chaos.histories.explain import Violation
from bench.chaos.loads.events import Events
from bench.chaos.rounds import Settings
from tests.chaos.kit import good_run_of, say

FIXED_SEED = 1
NAMES = ("terminate a node", "all clocks an hour ahead", "all clocks seconds behind")


class Unhurt(Events):
    """A killed worker holds up its runs for a lease, which a short test has no time for."""

    workers_fail = False


@pytest.mark.early
@pytest.mark.timeout(300)
async def test_some_faults_once(tmp_path: Path) -> None:
    settings = Settings(FIXED_SEED, rounds_max=len(NAMES), fault_s=(0.5, 1.0), names=NAMES)
    await good_run_of(tmp_path, settings, Unhurt, has_clocks=True)


@pytest.mark.long
@pytest.mark.timeout(0)
async def test_for_minutes(
    tmp_path: Path, for_minutes: Settings, capsys: pytest.CaptureFixture[str]
) -> None:
    settings = replace(for_minutes, names=(*for_minutes.names, *ENGINE_FAULTS))
    with capsys.disabled():
        say(f"\nseed {settings.seed}, everything is kept in {tmp_path}")
        await good_run_of(tmp_path, settings, Events, has_clocks=True)


@pytest.mark.parametrize(
    ("entries", "verdict"), [("aba", "twice"), ("abc", "without a cause"), ("b", "missing")]
)
def test_judge_notices_a_wrong_book(entries: str, verdict: str) -> None:
    judge_book("book", {"a", "b"}, "ba")
    with pytest.raises(Violation, match=verdict):
        judge_book("book", {"a", "b"}, entries)


@pytest.mark.parametrize(
    ("stored", "verdict"), [("abb", "twice"), ("ad", "without a cause"), ("bc", "missing")]
)
def test_judge_allows_the_unanswered_at_most_once(stored: str, verdict: str) -> None:
    judge_stored("events", "a", "bc", ["a", "b"])
    with pytest.raises(Violation, match=verdict):
        judge_stored("events", "a", "bc", list(stored))


def test_judge_notices_an_overfull_lane() -> None:
    full = [(BEGIN, "0/a"), (BEGIN, "1/b"), (BEGIN, "0/c")]
    assert judge_lanes([*full, (END, "0/a"), (BEGIN, "0/d")]) == 2
    with pytest.raises(Violation, match="lane 0 has 3 runs"):
        judge_lanes([*full, (END, "1/b"), (BEGIN, "0/d")])
