"""Findings hide other tenants' names, however the findings and peers' reports are worded."""

import json

import pytest

from cluster.findings.cluster_view import (
    BusyPartition,
    ClusterView,
    FindingSubject,
    Node,
    NodeHealth,
    PartitionView,
    ReplicaView,
)
from cluster.findings.table import TABLE, find
from cluster.services.authorization import without_names

NAME = "payroll"


@pytest.mark.parametrize("is_reworded", [False, True])
def test_no_finding_shows_a_name(is_reworded):
    vitals = NodeHealth(
        busy=(BusyPartition(0, 1, 1, NAME),),
        unserved=1,
        contested=1,
        blocked=1,
        affected=tuple(FindingSubject(row.code, NAME, NAME, NAME, 1) for row in TABLE),
        **{field: NAME for field in NodeHealth._fields if field.endswith("_names")},
    )
    partitions = [PartitionView(0, 1, (ReplicaView(1, broken=f"CorruptState: key {NAME}"),))]
    found = find(ClusterView([Node(1, vitals=vitals)], partitions))
    named = [each for each in found if NAME in each.sentence and not each.names]
    assert len(named) == 5
    if is_reworded:
        found = [each._replace(sentence=NAME) if each in named else each for each in found]
    status = {"partitions": [], "findings": [each.status_document() for each in found]}
    shown = without_names(json.dumps(status).encode())
    assert NAME.encode() not in shown
    sentences = {each["code"]: each["sentence"] for each in json.loads(shown)["findings"]}
    assert {each.code for each in named} <= sentences.keys()
    assert sentences["replica_stopped"].startswith("partition 0: the replica on node 1 has stopped")
