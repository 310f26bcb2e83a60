"""Unmodified Sentinel clients continue after kill -9 of the node that they use."""

import pytest

from bench.harness.isolated_env import installed, installed_from_npm
from bench.resp import failover
from tests.compat import javascript, redis_apps
from tests.support.prerequisites import require_packages, require_program


@pytest.fixture(scope="module")
def packages():
    """The environments of the other tests, which have the versions of the bench."""
    assert set(failover.PYTHON_PACKAGES) <= set(redis_apps.PACKAGES)
    assert set(failover.NPM_PACKAGES) <= set(javascript.PACKAGES)
    require_program("node")
    with require_packages():
        python, npm = installed(*redis_apps.PACKAGES), installed_from_npm(*javascript.PACKAGES)
    return dict.fromkeys(failover.OF_PYTHON, python) | dict.fromkeys(failover.OF_JAVASCRIPT, npm)


@pytest.mark.parametrize("is_secured", [False, True], ids=["plain", "key and TLS"])
@pytest.mark.nightly(after=1)
def test_clients_go_on_and_find_all_acknowledged_writes(packages, tmp_path, is_secured):
    outcomes = failover.run_trial(
        failover.FailoverTrial(packages, is_secured, tmp_path, timeout_s=5)
    )
    wrong = {name: each.wrong for name, each in outcomes.items()}
    assert wrong == dict.fromkeys(failover.CLIENTS, 0)


def test_the_stall_is_the_longest_time_without_a_success_after_the_kill():
    lines = [
        (0, 9, "ok"),
        (9.5, 10.5, "ok"),
        (11, 12, "refused"),
        (12, 13, "ok"),
        (13, 14, "wrong"),
    ]
    records = [failover._TimedCall(*each) for each in lines]
    assert failover._outcome_of(records, killed_at=10) == (2.5, ["refused"], 1)
