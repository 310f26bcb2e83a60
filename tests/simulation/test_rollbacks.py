"""Old copies of disks serve without some nodes, and no committed write is overwritten unnoticed."""

from collections import Counter

import pytest

from cluster.partition.replica import Replica
from cluster.raft.inbound import InboundFilter
from tests.simulation.rollback_run import RollbackRun
from tests.support.builds import interpreted_only

BATCH = 8


@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("first", range(0, 120, BATCH))
def test_no_committed_write_is_overwritten_without_a_report(first):
    faults = Counter()
    for seed in range(first, first + BATCH):
        run = RollbackRun(seed)
        try:
            run.execute()
        except AssertionError as error:
            raise AssertionError(f"seed {seed}") from error
        faults += run.faults
    assert faults["set aside"]
    assert faults["renewed"]


@pytest.mark.nightly
@pytest.mark.timeout(600)
@interpreted_only("it replaces methods of the server")
@pytest.mark.parametrize(
    ("owner", "name", "replacement"),
    [
        (InboundFilter, "_check_history", lambda *_: None),
        (Replica, "term_starts", b""),
    ],
    ids=["histories are not compared", "states keep no ids"],
)
def test_a_missing_protection_is_noticed(monkeypatch, owner, name, replacement):
    monkeypatch.setattr(owner, name, replacement)
    with pytest.raises(AssertionError, match=r"has lost the committed|differ|no report"):
        [RollbackRun(seed).execute() for seed in range(200)]
