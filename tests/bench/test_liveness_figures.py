"""What `flo bench liveness` concludes from its writes."""

import pytest

from bench.liveness.cell import check_delays
from bench.liveness.delays import InjectedDelays
from bench.liveness.load import FinishedWrite, all_written_at
from bench.liveness.table import markdown, verdicts

FAR = InjectedDelays(round_trip_ms=150, sync_ms=600)


def row(system, **figures):
    usual = {"settled_s": 9.0, "elections": 0, "writes": 120, "failed": 0, "write_p50_ms": 1200.0}
    usual |= {"killed": True, "failover_s": 4.3, "cpu_busy": 0.4}
    return {"system": system, **FAR._asdict(), "bound_s": FAR.bound_s, **usual, **figures}


def test_failover_ends_with_the_first_acknowledgement_of_the_last_group():
    writes = [
        FinishedWrite(0, 0, 1, True),
        FinishedWrite(1, 0, 2, False),
        FinishedWrite(0, 1, 3, True),
    ]
    assert all_written_at(writes, 2) is None
    assert (
        all_written_at([*writes, FinishedWrite(1, 2, 4, True), FinishedWrite(1, 1, 5, True)], 2)
        == 4
    )


def test_a_write_that_is_faster_than_its_delays_is_an_error():
    check_delays("flo", FAR, [FinishedWrite(0, 0, 0.75, True), FinishedWrite(0, 0, 0.01, False)])
    with pytest.raises(RuntimeError, match=r"only 700\.0 ms, so an injected delay had no effect"):
        check_delays("flo", FAR, [FinishedWrite(0, 0, 0.7, True)])


@pytest.mark.parametrize(
    ("figures", "shown"),
    [
        ({"elections": 2, "failed": 7}, "1,200 | 7 of 120 | **2** | 4.30"),
        ({"failover_s": 4.31}, "1,200 | 0 | 0 | **4.31**"),
        ({"failover_s": None}, "1,200 | 0 | 0 | **over 30**"),
        ({"failover_s": None, "killed": False}, "1,200 | 0 | 0 | **no leader**"),
        ({"settled_s": None, "elections": None}, "- | - | **not settled in 114 s** | -"),
    ],
)
def test_misses_are_marked_and_counted(figures, shown):
    rows = [row("flo"), row("etcd", **figures)]
    head, rule, line = markdown(rows).splitlines()
    assert line == f"| 150 | 600 | 4.30 | 1,200 | 0 | 0 | 4.30 | {shown} |"
    assert head.count("|") == rule.count("|") == line.count("|")
    ours, theirs = verdicts(rows)
    assert ours.endswith("1 of 1 cells.")
    assert theirs.endswith("0 of 1 cells.")


def test_a_busy_machine_is_named():
    *_, warning = verdicts([row("flo", cpu_busy=0.97), row("etcd", cpu_busy=None)])
    assert "over 85% busy in 1 of 2 measurements" in warning
