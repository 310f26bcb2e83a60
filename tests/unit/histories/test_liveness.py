"""The liveness check, on made histories."""

import math

import pytest

from bench.chaos.catch_ups import CatchUpMeter
from bench.chaos.histories.liveness import ProbeWrite, bound_s, checks, covered_s, measured
from bench.chaos.result import CheckStatus, PhaseResult, RoundResult

STALL = (12.0, 17.0)


def phase(round_trip_s=0.3, sync_s=0.0, *, has_majority=True):
    return PhaseResult(
        10, 20, round_trip_s, sync_s, [], 3, has_majority, bound_s(round_trip_s, sync_s)
    )


def writes(stall=(0, 0), *, are_refused=False, stalled=(2, 1)):
    """Those of `stalled` that begin in the stall are acknowledged at its end, or never."""
    for node, partition in ((1, 0), (1, 1), (2, 0), (2, 1)):
        for at in (10 + step / 4 for step in range(40)):
            if (node, partition) == stalled and stall[0] <= at < stall[1]:
                yield ProbeWrite(node, partition, at, math.inf if are_refused else stall[1] + 0.1)
            else:
                yield ProbeWrite(node, partition, at, at + 0.1)


def check_of(*phases):
    (check,) = checks("cluster", [RoundResult(["a"], ["b"], [1], 10, phases=list(phases))])
    return check


def test_the_bound_grows_with_round_trip_and_sync():
    assert [bound_s(0, 0), bound_s(0.15, 0), bound_s(0.3, 1.2)] == [1, 1.9, 7.6]
    assert bound_s(0.3, 1.2, may_hand_over=True) == 10


def test_steady_commits_pass():
    check = check_of(measured(phase(), writes(), []))
    assert check.status is CheckStatus.GOOD
    assert "1 of 1 phases checked; worst wait 0.1 s, with a bound of 2.8 s" in check.evidence


@pytest.mark.parametrize("are_refused", [False, True])
def test_a_stall_of_one_partition_at_one_node_fails(are_refused):
    check = check_of(measured(phase(), writes(STALL, are_refused=are_refused), []))
    assert check.status is CheckStatus.FAILED
    assert check.detail.startswith(
        "With a round trip of 300 ms, node 3 killed: from 12.0 s on, node 2 acknowledged no write"
        " of partition 1 for 5.1 s (bound 2.8 s, allowance 0.0 s)."
    )


@pytest.mark.parametrize(
    ("catch_ups", "lost", "status"),
    [
        ({1: (13, 17)}, [], CheckStatus.GOOD),
        ({0: (13, 17)}, [], CheckStatus.FAILED),
        ({1: (16, 20)}, [], CheckStatus.FAILED),
        ({1: (15, 17)}, [(13, 15)], CheckStatus.GOOD),
        ({1: (15, 17)}, [(15, 17)], CheckStatus.FAILED),
    ],
)
def test_a_catch_up_excuses_its_own_time_and_partition_once(catch_ups, lost, status):
    assert check_of(measured(phase(), writes(STALL), lost, catch_ups)).status is status


def test_a_catch_up_lasts_from_the_election_until_the_missed_entries_are_applied():
    def status(role, index):
        row = {"partition": 0, "role": role, "commit_index": index, "applied_index": index}
        return {"partitions": [row]}

    meter = CatchUpMeter()
    assert meter.add([status("candidate", 90), status("follower", 10)], 1)
    assert meter.add([status("leader", 90), status("follower", 10)], 2)
    assert meter.add([status("leader", 90), {"partitions": []}], 3)
    assert meter.spans == {}
    assert not meter.add([status("leader", 99), status("follower", 90)], 4)
    assert not meter.add([status("leader", 99), status("follower", 99)], 5)
    assert meter.spans == {0: (2, 4)}


def test_a_stall_that_outlasts_its_phase_fails():
    check = check_of(measured(phase(), writes((16, 99)), []))
    assert check.status is CheckStatus.FAILED
    assert "for at least 4.0 s" in check.detail


def test_writes_that_the_end_of_a_phase_cuts_short_pass():
    assert check_of(measured(phase(), writes((18, 99)), [])).status is CheckStatus.GOOD


def test_the_answer_to_an_earlier_write_ends_no_wait():
    made = [ProbeWrite(1, 0, 9, 12), ProbeWrite(1, 0, 10, 14)]
    assert measured(phase(), made, []).worst.seconds == 4


def test_the_same_stall_is_within_the_bound_of_slow_disks():
    assert check_of(measured(phase(sync_s=0.6), writes(STALL), [])).status is CheckStatus.GOOD


def test_a_stall_without_a_majority_passes():
    without = measured(phase(has_majority=False), writes((10, 99)), [])
    check = check_of(measured(phase(), writes(), []), without)
    assert (check.status, without.worst.seconds) == (CheckStatus.GOOD, 10)
    assert check.evidence.startswith("1 of 2 phases checked")


@pytest.mark.parametrize(
    ("lost", "status"),
    [
        ([(12, 13), (14, 15.5)], CheckStatus.GOOD),
        ([(12, 13), (14, 15)], CheckStatus.FAILED),
        ([(10, 12), (17.5, 20)], CheckStatus.FAILED),
    ],
)
def test_only_time_lost_within_a_wait_is_allowed(lost, status):
    assert check_of(measured(phase(), writes(STALL), lost)).status is status


def test_a_machine_that_hardly_ran_the_nodes_proves_nothing():
    check = check_of(measured(phase(), writes((10, 99)), [(10, 18)]))
    assert check.status is CheckStatus.INCONCLUSIVE


def test_a_run_without_lasting_conditions_has_no_such_check():
    assert checks("cluster", [RoundResult(["a"], ["b"], [1], 10)]) == []


def test_spans_count_with_their_part_within_the_time():
    assert covered_s([(0, 1), (2, 4), (5, 6), (7, 9), (10, 11)], 3, 8) == 3
