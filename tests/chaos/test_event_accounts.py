"""Events, schedules and workflows under real faults of nodes, engines, clocks and workers."""

from dataclasses import replace
from pathlib import Path

import pytest

from bench.chaos.client_access import ClientConnectSettings
from bench.chaos.cluster import ChaosCluster
from bench.chaos.engine_faults import ENGINE_FAULTS
from bench.chaos.histories.events import (
    BEGIN,
    END,
    judge_book,
    judge_ends,
    judge_lanes,
    judge_stored,
)
from bench.chaos.histories.explain import Violation
from bench.chaos.loads.event_slots import ScheduleSlots
from bench.chaos.loads.events import EventLoad
from bench.chaos.loads.run_app import app
from bench.chaos.loads.runs import DurableRunLoad
from bench.chaos.loads.stored_runs import check_unused
from bench.chaos.result import ChaosResult, CheckResult, CheckStatus
from bench.chaos.rounds import ChaosSettings, InconclusiveRun
from bench.chaos.run import ChaosRun
from flo.functions._store.schedules import run_of_slot
from flo.wire.messages.run_ids import format_id
from tests.chaos.kit import good_run_of, say

FIXED_SEED = 1
NAMES = ("terminate a node", "all clocks an hour ahead", "all clocks seconds behind")


class Unhurt(EventLoad):
    """A killed worker holds up its runs for a lease, which a short test has no time for."""

    workers_fail = False


@pytest.mark.early
@pytest.mark.timeout(300)
@pytest.mark.nightly
async def test_some_faults_once(tmp_path: Path) -> None:
    settings = ChaosSettings(FIXED_SEED, rounds_max=len(NAMES), fault_s=(0.5, 1.0), names=NAMES)
    await good_run_of(tmp_path, settings, Unhurt, has_clocks=True)


class Somebodys(ChaosCluster):
    """The loads get a namespace of their own, and neither clocks nor files."""

    is_local = False

    @property
    def reach(self) -> ClientConnectSettings:
        return replace(super().reach, namespace="own")

    @property
    def data_directories(self) -> list[Path]:
        return []

    async def check(self) -> list[CheckResult]:
        async with self.reach.client(60_000) as client, super().reach.client(60_000) as other:
            assert [each.paused for each in await client.schedules.list()] == [True] * 3
            assert not await other.runs.functions()
            with pytest.raises(InconclusiveRun, match="use a new namespace"):
                await check_unused(client, app.functions)
        return await super().check()


@pytest.mark.early
@pytest.mark.nightly
async def test_beside_durable_functions_on_somebodys_cluster(tmp_path: Path) -> None:
    settings = ChaosSettings(FIXED_SEED, rounds_max=1, fault_s=(0.5, 0.5), names=NAMES[:1])
    blank = ChaosResult(FIXED_SEED, command="", release="", machine="", cluster="", began="")
    run = ChaosRun(Somebodys(tmp_path, has_clocks=False), [DurableRunLoad, Unhurt], settings, blank)
    run.scene.pace = 0.5
    result = await run.go(say)
    assert result.verdict is CheckStatus.GOOD, [each for each in result.checks if each.detail]
    assert {"runs", "events"} <= {each.subject for each in result.checks}


@pytest.mark.long
@pytest.mark.timeout(0)
async def test_for_minutes(
    tmp_path: Path, for_minutes: ChaosSettings, capsys: pytest.CaptureFixture[str]
) -> None:
    settings = replace(for_minutes, names=(*for_minutes.names, *ENGINE_FAULTS))
    with capsys.disabled():
        say(f"\nseed {settings.seed}, everything is kept in {tmp_path}")
        await good_run_of(tmp_path, settings, EventLoad, has_clocks=True)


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
    with pytest.raises(Violation, match="concurrency key 0 has 3 runs"):
        judge_lanes([*full, (END, "1/b"), (BEGIN, "0/d")])


@pytest.mark.parametrize("run", [("pack", "cancelled"), ("hold", "waiting"), ("hold", "failed")])
def test_judge_notices_a_run_that_has_not_completed(run: tuple[str, str]) -> None:
    good = [("pack", "completed"), ("hold", "cancelled")]
    judge_ends("file", good, may_be_cancelled="hold")
    with pytest.raises(Violation, match=run[1]):
        judge_ends("file", [*good, run], may_be_cancelled="hold")


def test_only_runs_of_slots_that_a_clock_has_reached_have_a_cause() -> None:
    slots = ScheduleSlots("own", 4, 3000)
    runs = {
        format_id(run_of_slot(slots, b"tick", ms)): ms for ms in (3000, 6000, 7000, 9000, 12000)
    }
    assert list(slots.of("tick", runs, 3001, 9000).values()) == [6000, 9000]
    assert not slots.of("other", runs, 0, 12000)
