"""Queues, streams and groups under real faults: everything that their clients were told adds up."""

import json
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from bench.chaos.cluster import ChaosCluster, Downtime
from bench.chaos.histories.deliveries import DeliveryCheckCounts
from bench.chaos.histories.timing import ONE_CLOCK
from bench.chaos.loads.queue_accounts import KINDS, DeliveryHistory, QueueTarget
from bench.chaos.loads.queues import HISTORY_FILE, QueueLoad, check_enough
from bench.chaos.result import CheckResult
from bench.chaos.rounds import ChaosSettings, FaultRounds, InconclusiveRun
from tests.chaos.evidence import check_evidence
from tests.chaos.kit import good_run_of, say

FIXED_SEED = 216
NAMES = (
    "kill a node",
    "kill all",
    "terminate a node",
    "pause a node",
    "isolate a node",
    "mute a node",
    "cut one way of a pair",
    "cut answers of a node",
)
_ALL_REPLACED_FROM = 40
"""With so many faults each partition has lost its leader."""


class Demanding(QueueLoad):
    """It asks for evidence of each target, in proportion to the faults."""

    def judge(self, *, has_ended: bool) -> list[CheckResult]:
        checks = super().judge(has_ended=has_ended)
        if has_ended:
            rounds, accounts = self.scene.rounds, self.traffic.accounts
            faults = rounds.faults.total()
            assert rounds.replaced, "no fault made a leader lose its place"
            if faults >= _ALL_REPLACED_FROM:
                assert len(rounds.replaced) == self.scene.cluster.partitions, rounds.replaced
            for account in accounts:
                check_evidence(account, self.evidence[account.target.name], faults)
            assert any(each.counts["unknown"] for each in accounts), "every call was answered"
        return checks


def stored_calls(directory: Path) -> list[dict[str, Any]]:
    (path,) = directory.rglob(HISTORY_FILE)
    return list(map(json.loads, path.read_text().splitlines()))[1:]


@pytest.mark.early
@pytest.mark.nightly
async def test_most_faults_once(tmp_path: Path) -> None:
    settings = ChaosSettings(FIXED_SEED, rounds_max=len(NAMES), fault_s=(0.3, 2.5), names=NAMES)
    await good_run_of(tmp_path, settings, Demanding)
    rows = stored_calls(tmp_path)
    assert {row["call"] for row in rows} == {"added", "taken", "returned"}
    assert any(row.get("lease_s", 0) > 10 for row in rows)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ChaosCluster]:
    """Its nodes are not started."""
    with ExitStack() as stack:
        cluster = ChaosCluster(tmp_path)
        stack.push(cluster)
        yield cluster


def test_a_request_reaches_a_stopped_node_when_it_goes_on(cluster: ChaosCluster) -> None:
    cluster.stops[1].append(Downtime(10.0, 20.0))
    assert [cluster.earliest(1, start) for start in (9.0, 12.0, 20.0)] == [9.0, 20.0, 20.0]
    assert cluster.earliest(2, 12.0) == 12.0


def test_it_has_not_reached_one_that_is_still_stopped(cluster: ChaosCluster) -> None:
    now = time.monotonic()
    cluster.stops[1].append(Downtime(now - 9.0))
    assert now <= cluster.earliest(1, now - 1.0) <= time.monotonic()


GOOD = DeliveryCheckCounts(delivered=100, again=20, certain=90, sure=100)
COUNTS = {"single": 9, "batch": 9, "taken": 9, "acknowledged": 9, "given back": 9}


def check_nine_faults(
    evidence: DeliveryCheckCounts = GOOD, counts: Mapping[str, int] = COUNTS
) -> None:
    check_evidence(
        DeliveryHistory(QueueTarget("queue"), counts=Counter(counts)), evidence, faults=9
    )


def test_enough_is_enough() -> None:
    check_nine_faults()
    check_enough(Counter(COUNTS), GOOD, ONE_CLOCK)


@pytest.mark.parametrize("kind", COUNTS)
def test_a_kind_of_call_that_is_too_rare_proves_nothing(kind: str) -> None:
    with pytest.raises(AssertionError):
        check_nine_faults(counts=COUNTS | {kind: 0})


@pytest.mark.parametrize("field", ["again", "certain", "sure"])
def test_too_little_evidence_proves_nothing(field: str) -> None:
    with pytest.raises(AssertionError):
        check_nine_faults(GOOD._replace(**{field: 8}))


@pytest.mark.parametrize("kind", KINDS)
def test_a_run_without_some_kind_of_call_is_inconclusive(kind: str) -> None:
    with pytest.raises(InconclusiveRun, match=kind):
        check_enough(Counter(COUNTS | {kind: 0}), GOOD, ONE_CLOCK)


@pytest.mark.parametrize("field", ["certain", "sure"])
def test_a_run_without_a_sure_lease_is_inconclusive(field: str) -> None:
    with pytest.raises(InconclusiveRun, match="no lease was provably valid"):
        check_enough(Counter(COUNTS), GOOD._replace(**{field: 0}), ONE_CLOCK)


@pytest.mark.parametrize("rounds", [FaultRounds(), FaultRounds(Counter(kill=9))])
def test_faults_without_effect_prove_nothing(rounds: FaultRounds) -> None:
    with pytest.raises(InconclusiveRun):
        rounds.check_enough()


@pytest.mark.long
@pytest.mark.timeout(0)
async def test_for_minutes(
    tmp_path: Path, for_minutes: ChaosSettings, capsys: pytest.CaptureFixture[str]
) -> None:
    with capsys.disabled():
        say(f"\nseed {for_minutes.seed}, everything is kept in {tmp_path}")
        await good_run_of(tmp_path, for_minutes, Demanding)
