"""The arithmetic behind metrics, rates and the forecast of a full disk."""

from time import monotonic
from types import SimpleNamespace

import pytest

from cluster.gate import refusals
from cluster.gate.counts import BOUNDS_S, NOT_TIMED, RequestStats
from cluster.monitor.disk import full_in_s
from cluster.monitor.labels import text_of
from cluster.monitor.rates import RequestRateHistory, traffic_of
from cluster.monitor.replicas import SnapshotLoopMonitor
from cluster.peers.packing import array_header, unpack_messages
from cluster.upkeep.reports import REPORT, PeerStatusReports
from flo.wire.messages.core import Done
from flo.wire.status import Ran, Reason, Refusal
from tests.support.builds import interpreted_only
from tests.unit.node.kit import ManualClock

GIB = 1 << 30


def test_few_of_many_answers_are_timed_and_stand_for_all() -> None:
    tally, timed = RequestStats().tally("flo", "kv.get"), set()
    for _ in range(20_000):
        tally.count(Done(), monotonic() - 0.3)
        timed.add(tally.next_timed)
    assert tally.prompt == 20_000
    assert 20_000 - 17 < sum(tally.durations.buckets[BOUNDS_S.index(0.5) :]) <= 20_000
    assert len(timed) < 10_000


@pytest.mark.parametrize(
    ("answer", "outcome", "reason"),
    [
        (refusals.NO_SUCH_KEY, "waited", None),
        (refusals.refusal_of((Reason.CAS_MISMATCH, 3)), "waited", None),
        (refusals.malformed("wrong"), "refused", None),
        (refusals.not_served("kv.get"), "refused", None),
        (refusals.TOO_MANY_BLOCKED, "refused", "overload"),
        (refusals.no_leader(0, 3, (2, 3)), "refused", "no_leader"),
        (Refusal(Reason.WRITES_STOPPED, Ran.NO, ""), "refused", "disk"),
        (Refusal(Reason.UNKNOWN_OP, Ran.NO, "any wording"), "refused", "level"),
        (refusals.no_answer_in_time(0), "unknown", None),
    ],
)
def test_outcomes(answer: Refusal, outcome: str, reason: str | None) -> None:
    counts = RequestStats()
    tally = counts.tally("flo", "kv.get")
    tally.count(answer, NOT_TIMED)
    assert getattr(tally, outcome) == tally.waited + tally.refused + tally.unknown == 1
    assert [name for name, count in counts.reasons.items() if count] == ([reason] if reason else [])


def test_traffic_counts_every_outcome_and_unknown_ones_as_failures():
    counts = RequestStats()
    tally = counts.tally("flo", "kv.put")
    tally.prompt, tally.waited, tally.refused, tally.unknown = 1, 2, 4, 8
    assert traffic_of(counts, 1)[:3] == (1000, 15, 12)


def _traffic(running_s: int, requests: int, failures: int = 0) -> tuple[int, ...]:
    counts = RequestStats()
    tally = counts.tally("flo", "kv.get")
    tally.prompt, tally.refused = requests - failures, failures
    tally.durations.add(0.002, requests)
    counts.tally("flo", "ping", is_work=False).prompt = 1000 * running_s
    return traffic_of(counts, running_s)


def test_rates_add_up_nodes_whenever_their_reports_arrive() -> None:
    rates = RequestRateHistory()
    for at_ms, traffic in enumerate(
        [
            {1: _traffic(0, 0), 2: _traffic(100, 5000), 3: ()},
            {1: _traffic(5, 50, 5), 2: _traffic(104, 5400), 3: ()},
            {1: _traffic(10, 50, 5), 2: _traffic(104, 5400)},  # No new report.
            {1: _traffic(15, 50, 5), 2: _traffic(2, 20)},  # It has restarted.
            {1: _traffic(20, 50, 5), 2: (*_traffic(4, 60), 7)},  # A later release.
            {1: _traffic(25, 50, 5)},
        ]
    ):
        rates.note(traffic)
        rates.sample(at_ms)
    assert [each["requests_per_s"] for each in rates.samples] == [0, 110, 100, 0, 20, 0]
    assert rates.samples[0]["p50_ms"] is None
    assert rates.samples[1] == {
        "at_ms": 1,
        "requests_per_s": 110,
        "failures_per_s": 1,
        "p50_ms": 1.75,
        "p99_ms": 2.485,
    }
    for at_ms in range(1000):
        rates.sample(at_ms)
    assert len(rates.samples) == 720


def test_a_report_needs_no_vitals_and_no_traffic() -> None:
    reports = PeerStatusReports(ManualClock())
    for later in ([], [None, ["x"]], [{}, [], "more"]):
        reports.receive(2, [REPORT, "0.6.0", "compiled", None, [], *later])
        assert reports.of(2) == (
            "0.6.0",
            "compiled",
            None,
            [],
            *reports.of(2)._field_defaults.values(),
        )
    packed = reports.encode("0.7.0", "compiled", None, [], traffic=(1, 2))
    reports.receive(2, unpack_messages(array_header(1) + packed)[0])
    assert reports.of(2).traffic == (1, 2)


def _minutes(free: list[int]) -> list[tuple[float, int]]:
    return [(60.0 * minute, each) for minute, each in enumerate(free)]


def test_a_disk_that_fills_steadily_is_foreseen_whatever_snapshots_take_meanwhile() -> None:
    steady = [(160 - minute) * GIB for minute in range(60)]
    assert full_in_s(_minutes(steady)) == 101 * 60
    with_snapshots = [free - 20 * GIB * (at % 7 == 1) for at, free in enumerate(steady)]
    assert full_in_s(_minutes(with_snapshots)) == 101 * 60


@pytest.mark.parametrize(
    "free",
    [
        list(range(100, 90, -1)),
        [100] * 60,
        [100] * 40 + [10] * 20,
        [100] * 10 + [10] * 50,
        [*range(100, 41, -1), 100],
    ],
    ids=["too short", "still", "a large file", "an earlier one", "freed"],
)
def test_what_is_no_trend(free: list[int]) -> None:
    assert full_in_s(_minutes(free)) == 0


def test_names_become_short_readable_text() -> None:
    assert text_of("größe".encode()) == "größe"
    assert text_of(b"\xff\n\\") == r"\xff\x0a\\"
    assert len(text_of(bytes(4096))) < 256


@interpreted_only("it stands in for a partition")
@pytest.mark.parametrize(
    ("is_copying", "every_s", "series"), [(True, 100, [3]), (False, 20, [3]), (False, 40, [])]
)
def test_copies_are_one_series_unless_the_follower_has_needed_none_for_a_while(
    is_copying: bool, every_s: int, series: list[int]
) -> None:
    transfer = SimpleNamespace(starts={}, sent={2: (1, 9)} if is_copying else {})
    watch = SnapshotLoopMonitor({0: SimpleNamespace(transfer=transfer)})
    for now in range(2 * every_s + 1):
        transfer.starts[2] = 1 + now // every_s
        found = watch.look(now)
    assert [each.starts for each in found] == series
    transfer.sent.clear()
    assert not watch.look(now + 31)
