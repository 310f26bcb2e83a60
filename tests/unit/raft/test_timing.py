"""Measured round trips and syncs."""

import pytest

from cluster.raft.messages import MalformedMessageError
from cluster.raft.timing import ROUND_TRIP_MAX_S, SYNC_MAX_S, LatencyTracker


def exchange(own, peer, now, round_trip_s):
    """Node 1 measures node 2, whose clock is far ahead, and which holds the echo for a while."""
    arrival = now + 7_000 + round_trip_s / 2
    peer.receive_report(1, 2, own.encode_report(now), arrival)
    own.receive_report(2, 1, peer.encode_report(arrival + 0.6), now + 0.6 + round_trip_s)


def with_syncs(*syncs_s):
    """Node 1, whose peers from 2 on have told these."""
    timing = LatencyTracker()
    for node, sync_s in enumerate(syncs_s, 2):
        timing.receive_report(node, 1, [0, int(sync_s * 1e6), []], 0.0)
    return timing


def test_a_round_trip_counts_when_all_recent_ones_took_as_long():
    own, peer, seen = LatencyTracker(), LatencyTracker(), []
    for second, round_trip_s in enumerate((0.01, 0.3, 0.3, 0.3, 0.3, 0.02)):
        exchange(own, peer, 10.0 + second, round_trip_s)
        seen.append(round(own.round_trip_s, 3))
    assert seen == [0.01, 0.01, 0.01, 0.01, 0.3, 0.02]
    own.forget(2)
    assert (own.round_trip_s, own.has_report_from(2)) == (0.0, False)


def test_a_long_sync_counts_while_it_lasts_and_then_fades():
    timing = LatencyTracker()
    timing.sync_begins(10.0)
    assert timing.own_sync_s(11.0) == 1.0
    timing.sync_ended(12.0, 2.0)
    assert timing.own_sync_s(13.0) == 2.0
    timing.sync_ended(14.0, 0.0)
    assert timing.own_sync_s(15.0) == 1.0
    assert timing.own_sync_s(60.0) == 0.0


def test_a_commit_waits_for_the_slowest_disk_that_the_majority_needs():
    timing = with_syncs(0.25, 4.0, 0.5, 4.0)
    assert timing.commit_s(0.0, (2, 3)) == 0.5
    assert timing.commit_s(0.0, (2, 3, 4, 5)) == 1.0
    timing.forget(2)
    assert timing.commit_s(0.0, (2, 3)) == 8.0


@pytest.mark.parametrize("number", [-(1 << 63), 0, (1 << 64) - 1])
def test_whatever_a_peer_tells_leaves_timeouts_bounded(number):
    timing = LatencyTracker()
    timing.receive_report(2, 1, [0, number, [[1, number, "later"]], "later"], 1e6)
    assert 0 <= timing.commit_s(1e6) <= ROUND_TRIP_MAX_S + 2 * SYNC_MAX_S


@pytest.mark.parametrize("clock", [-1, 1 << 62, (1 << 64) - 1])
def test_a_clock_whose_echo_might_not_fit_a_message_is_refused(clock):
    with pytest.raises(MalformedMessageError):
        LatencyTracker().receive_report(2, 1, [clock, 0, []], 0.0)


@pytest.mark.parametrize("told", [None, [], [1, 1], [1.5, 1, []], [1, 1, [1]], [1, 1, [[1, "a"]]]])
def test_malformed_timing_is_refused(told):
    timing = LatencyTracker()
    with pytest.raises(MalformedMessageError):
        timing.receive_report(2, 1, told, 0.0)
    assert not timing.has_report_from(2)
