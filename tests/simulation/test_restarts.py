"""A delivery that is leased to a live worker reaches its handler within the failover bound."""

import pytest

from bench.chaos.histories.explain import Violation
from cluster.protocols.client_responses import ClientResponseQueue
from tests.simulation.restart_run import RestartRun
from tests.support.builds import interpreted_only

STOP, KILL = RestartRun.stop, RestartRun.kill


def test_planned_restarts_strand_nothing_even_without_sessions():
    RestartRun(1, recovers_takes=False).execute([STOP] * 8)


def test_sessions_also_cover_crashes():
    RestartRun(1).execute([KILL, KILL, STOP] * 3)


def test_a_fresh_seed(fresh_or_named_seed):
    RestartRun(fresh_or_named_seed, recovers_takes=False).execute([STOP] * 50)
    RestartRun(fresh_or_named_seed).execute([KILL, STOP] * 25)


def assert_strands(fault):
    with pytest.raises(ExceptionGroup) as caught:
        RestartRun(1, recovers_takes=False).execute([fault] * 100)
    assert caught.group_contains(Violation, match="stranded")


@interpreted_only("it replaces a method")
@pytest.mark.nightly
def test_the_check_notices_a_node_that_closes_before_its_client(monkeypatch):
    monkeypatch.setattr(ClientResponseQueue, "note_delivery", lambda _: None)
    assert_strands(STOP)


def test_the_check_notices_a_crash_without_sessions():
    assert_strands(KILL)
