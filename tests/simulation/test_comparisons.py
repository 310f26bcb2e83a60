"""Leaders compare their replicas all the time, beside the usual faults, and find no difference."""

from collections import Counter

import pytest

from cluster.comparison import coordinator, participant, service
from cluster.comparison.tally import DigestTally
from flo.wire.messages.comparison import DAMAGED, DIFFERS
from tests.simulation.plan import plan_of
from tests.simulation.shrink import run_of

KINDS = ["has_redis", "has_runs", "has_backups", "has_members"]


@pytest.fixture
def ranges(monkeypatch):
    """Counts the compared ranges by their outcome."""
    counted, count = Counter(), DigestTally.count

    def counting(tally, digests):
        digest = count(tally, digests)
        counted["equal"] += len(tally.agreeing) > 1
        counted["wrong"] += len(tally.having(DIFFERS, DAMAGED))
        return digest

    monkeypatch.setattr(DigestTally, "count", counting)
    monkeypatch.setattr(coordinator, "RANGE_BYTES", 20_000)
    monkeypatch.setattr(coordinator, "_IDLE_FACTOR", 0)
    for name in ("FIRST_S", "_LOOK_EVERY_S"):
        monkeypatch.setattr(service, name, 0)
    for name in ("EVERY_S", "AGAIN_S"):
        monkeypatch.setattr(participant, name, 0)
    return counted


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.parametrize("kind", KINDS)
def test_healthy_replicas_never_differ(ranges, kind, seed):
    run_of(plan_of(seed, 3, **{kind: True})).execute()
    assert not ranges["wrong"]
    assert ranges["equal"]


def test_a_fresh_seed(ranges, fresh_or_named_seed):
    run_of(plan_of(fresh_or_named_seed, 5)).execute()
    assert not ranges["wrong"]
