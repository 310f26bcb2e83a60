"""A node with a damaged log gives up its data only while the other nodes have a majority."""

from types import SimpleNamespace

import pytest

from cluster.repair.recoverability import others_have_majority
from cluster.upkeep.reports import COLUMNS, REPORT, PeerStatusReports
from tests.unit.node.kit import ManualClock

VOTERS = [1, 2, 3]
RUNNING = dict.fromkeys(COLUMNS, 0) | {"replicas": VOTERS, "learning": False, "broken": None}


@pytest.mark.parametrize(
    ("third_replica", "linked", "has_majority"),
    [
        pytest.param({}, {2, 3}, True, id="running"),
        pytest.param({"learning": True}, {2, 3}, False, id="learning"),
        pytest.param({"broken": "the disk has failed"}, {2, 3}, False, id="stopped"),
        pytest.param({"partition": 1}, {2, 3}, False, id="missing"),
        pytest.param({}, {2}, False, id="disconnected"),
    ],
)
def test_only_running_replicas_count_for_the_majority(third_replica, linked, has_majority):
    reports = PeerStatusReports(ManualClock())
    for node, row in ((2, RUNNING), (3, RUNNING | third_replica)):
        reports.receive(node, [REPORT, "0.18.0", "interpreted", None, [list(row.values())]])
    document = SimpleNamespace(plan={0: SimpleNamespace(voter_count=len(VOTERS))})
    topology = SimpleNamespace(node_id=1, groups={0: VOTERS}, document=document)
    handler = SimpleNamespace(reports=reports, linked=linked)
    assert others_have_majority(topology, handler) is has_majority
