"""`flo cluster`."""

import json

import pytest

from flo.cli.cluster.overview import (
    NodeStatuses,
    PartitionSummary,
    ReplicaSummary,
    listed,
    partitions,
    problems,
)
from tests.unit.cli.conftest import Run
from tests.unit.client.fake_node import FakeCluster


def _row(partition: int, leader: int, role: str, *, commit: int, applied: int) -> dict[str, object]:
    return {
        "partition": partition,
        "replicas": [1, 2],
        "leader": leader,
        "term": 4,
        "role": role,
        "commit_index": commit,
        "applied_index": applied,
        "last_index": commit,
        "commands": 5,
        "reads": 6,
        "level": 4,
        "learning": True,
        "waiting": 3,
    }


def _status(cluster: FakeCluster) -> dict[str, object]:
    node = {"zone": "", "peer_address": "127.0.0.1:9500"}
    return {
        "cluster_id": "c1",
        "cluster_identity": "i1",
        "node_id": 1,
        "upgrade": "level 4, of Flo 0.2.0: in 60 s",
        "version": "0.2.0 (commit 1234567)",
        "build": "compiled",
        "partition_count": 1,
        "replication": 2,
        "nodes": [
            {**node, "id": 1, "client_address": cluster.endpoints, "self": True, "connected": True},
            {**node, "id": 2, "client_address": None, "self": False, "connected": False},
        ],
        "partitions": [_row(0, 1, "leader", commit=9, applied=9)],
    }


def test_status_as_text(run: Run, cluster: FakeCluster) -> None:
    cluster.nodes[0].status = _status(cluster)
    printed = run("cluster", "status")
    assert printed.exit_code == 0
    lines = [line.split() for line in printed.stdout.splitlines()]
    program = ["0.2.0", "(commit", "1234567)", "compiled"]
    assert ["1", "-", cluster.endpoints, "127.0.0.1:9500", "up", "1", "1", "0", *program] in lines
    assert ["2", "-", "-", "127.0.0.1:9500", "unreachable", *"-----"] in lines
    assert ["0", "1", "leader", "(learning)", "4", "9", "9", "0", "3", "4"] in lines
    assert ["0", "2", "unreachable", *"------"] in lines
    assert "the upgrade is not complete: level 4, of Flo 0.2.0: in 60 s\n" in printed.stdout
    assert "problems:\n  node 2 is unreachable: its client address is not known" in printed.stdout


def test_status_as_json(run: Run, cluster: FakeCluster) -> None:
    cluster.nodes[0].status = _status(cluster)
    document = json.loads(run("cluster", "status", "--format", "json").stdout)
    why = (
        "its client address is not known: it has none, or has not connected since the other nodes"
        " started"
    )
    learning = "partition 0: node 1 is being repaired, and does not vote yet"
    assert {
        name: document[name] for name in document if name not in ("partitions", "findings")
    } == {
        "cluster_id": "c1",
        "cluster_identity": "i1",
        "node_count": 2,
        "partition_count": 1,
        "replication": 2,
        "tolerated_failures": 0,
        "nodes": [
            {
                "id": 1,
                "zone": "",
                "client_address": cluster.endpoints,
                "peer_address": "127.0.0.1:9500",
                "reachable": True,
                "connected": True,
                "error": None,
                "version": "0.2.0 (commit 1234567)",
                "build": "compiled",
                "state": "active",
                "machine": "",
            },
            {
                "id": 2,
                "zone": "",
                "client_address": None,
                "peer_address": "127.0.0.1:9500",
                "reachable": False,
                "connected": False,
                "error": why,
                "version": None,
                "build": None,
                "state": "active",
                "machine": "",
            },
        ],
        "upgrade": "level 4, of Flo 0.2.0: in 60 s",
        "plan": None,
        "last_backup": None,
        "frozen": [],
        "problems": [f"node 2 is unreachable: {why}", learning],
    }
    assert document["findings"][1] == {
        "code": "replica_learning",
        "severity": "warning",
        "sentence": learning,
        "advice": "keep the other nodes running until the repaired node has caught up",
        "nodes": [1],
        "partitions": [0],
    }
    assert document["partitions"] == [
        {
            "partition": 0,
            "leader": 1,
            "term": 4,
            "missing": [2],
            "replicas": [
                {
                    "node": 1,
                    "role": "leader",
                    "term": 4,
                    "commit_index": 9,
                    "applied_index": 9,
                    "last_index": 9,
                    "takes_part": True,
                    "disk_full": False,
                    "broken": None,
                    "commands": 5,
                    "reads": 6,
                    "level": 4,
                    "learning": True,
                    "waiting": 3,
                    "time_ahead_ms": 0,
                    "time_ahead_by": 0,
                    "votes": True,
                    "copied_bytes": 0,
                    "copy_bytes": 0,
                    "lag": 0,
                }
            ],
        }
    ]


def test_status_shows_who_leaves_and_what_moves(run: Run, cluster: FakeCluster) -> None:
    document = _status(cluster)
    document["nodes"][1]["state"] = "leaving"
    move = {"partition": 0, "voters": [2], "learners": [], "planned": [1], "planned_voters": [1]}
    plan = {"version": 1, "replication": 1, "level": 14, "held": True, "moving": [move]}
    cluster.nodes[0].status = {**document, "plan": plan}
    printed = run("cluster", "status").stdout
    assert "unreachable (leaving)" in printed
    assert "move from node 2 to 1, node 1 leads" in printed
    assert "the level is held" in printed
    assert json.loads(run("cluster", "status", "--format", "json").stdout)["plan"] == plan


def test_a_document_of_another_kind_is_refused(run: Run, cluster: FakeCluster) -> None:
    cluster.nodes[0].status = {"nodes": "none"}
    refused = run("cluster", "status")
    assert refused.exit_code == 3
    assert "nodes" in refused.stderr


def test_lag_and_leader_come_from_all_views() -> None:
    leader = {"partitions": [_row(0, 1, "leader", commit=9, applied=8)]}
    behind = {"partitions": [{**_row(0, 0, "follower", commit=5, applied=4), "term": 3}]}
    (partition,) = partitions(NodeStatuses(behind, {2: behind, 1: leader}, {}))
    assert (partition.leader, partition.term, partition.missing) == (1, 4, ())
    assert {each.node: partition.lag(each) for each in partition.replicas} == {1: 1, 2: 5}


def test_a_node_that_others_are_connected_to_is_no_problem(run: Run, cluster: FakeCluster) -> None:
    """As through a port that is forwarded: it cannot be reached from here, and runs."""
    document = _status(cluster)
    row = _row(0, 1, "follower", commit=9, applied=7)
    told = {"node_id": 2, "version": "0.4.0", "build": "compiled", "upgrade": None}
    first, second = document["nodes"]
    cluster.nodes[0].status = {
        **document,
        "nodes": [first, {**second, "client_address": "127.0.0.1:1", "connected": True}],
        "partitions": [{**_row(0, 1, "leader", commit=9, applied=9), "learning": False}],
        "reports": [{**told, "columns": list(row), "rows": [list(row.values())]}],
    }
    printed = run("cluster", "status")
    lines = [line.split() for line in printed.stdout.splitlines()]
    assert ["0", "2", "follower", "(learning)", "4", "9", "7", "2", "3", "4"] in lines
    addresses = ["127.0.0.1:1", "127.0.0.1:9500"]
    assert ["2", "-", *addresses, "connected", "0", "1", "2", "0.4.0", "compiled"] in lines
    assert "not reachable from here:\n  node 2: 127.0.0.1:1 could not be reached" in printed.stdout
    assert "unreachable" not in printed.stdout


def test_status_tells_the_newest_backup_that_any_node_knows(run: Run, cluster: FakeCluster) -> None:
    cluster.nodes[0].status = _status(cluster)
    assert "backup" not in run("cluster", "status").stdout
    newer = {"last_cut_ms": 2_000_000, "backup_every_ms": 10_000}
    cluster.nodes[0].status |= {
        "vitals": {"last_cut_ms": 1_000_000},
        "reports": [{"node_id": 2, "columns": [], "rows": [], "vitals": newer}],
    }
    assert " ago); a backup is expected every 10s\n" in run("cluster", "status").stdout
    document = json.loads(run("cluster", "status", "--format", "json").stdout)
    assert document["last_backup"] == {"at_ms": 2_000_000, "every_ms": 10_000}


def test_check_tells_by_the_exit_code_whether_there_are_leaders(run, cluster) -> None:
    cluster.nodes[0].status = _status(cluster)
    assert run("cluster", "status", "--check").exit_code == 0
    leaderless = {**_row(0, 0, "follower", commit=9, applied=9), "replicas": [1, 2]}
    cluster.nodes[0].status = {**_status(cluster), "partitions": [leaderless]}
    assert run("cluster", "status").exit_code == 0
    assert run("cluster", "status", "--check").exit_code == 1


def test_a_partition_without_a_replica_where_it_is_asked_counts_too(run, cluster) -> None:
    elsewhere = [{"partition": 1, "replicas": [2], "leader": 2}]
    cluster.nodes[0].status = {**_status(cluster), "elsewhere": elsewhere}
    checked = run("cluster", "status", "--check", "--format", "json")
    assert checked.exit_code == 1
    found = [each for each in json.loads(checked.stdout)["findings"] if each["code"] == "no_leader"]
    assert [each["partitions"] for each in found] == [[1]]


def _replica(node: int, *, disk_full: bool = False, broken: str | None = None) -> ReplicaSummary:
    return ReplicaSummary(node, "follower", 3, 9, 9, 9, True, disk_full, broken, 0, 0)


def _problems(partition: PartitionSummary) -> list[str]:
    return problems(NodeStatuses({}, {}, {}), [partition])


def test_a_healthy_partition_is_no_problem() -> None:
    assert _problems(PartitionSummary(3, 1, 3, (_replica(1), _replica(2), _replica(3)), ())) == []
    assert _problems(PartitionSummary(3, 1, 3, (_replica(1), _replica(2)), (3,), (3,))) == []


@pytest.mark.parametrize(
    ("leader", "there", "missing", "why"),
    [
        (0, (1,), (2, 3), "nodes 2 and 3 are unreachable, 2 of 3 replicas are needed"),
        (1, (2,), (1,), "node 1 is unreachable, 2 of 2 replicas are needed"),
        (
            3,
            (1, 2),
            (3,),
            "the previous leader, node 3, is unreachable, and an election is in progress",
        ),
        (0, (1, 2), (3,), "an election is in progress"),
    ],
)
def test_why_a_partition_has_no_leader(
    leader: int, there: tuple[int, ...], missing: tuple[int, ...], why: str
) -> None:
    replicas = tuple(_replica(node) for node in there)
    found = _problems(PartitionSummary(3, leader, 3, replicas, missing))
    assert found == [f"partition 3: no leader: {why}"]


def test_what_ails_a_replica_is_said() -> None:
    shut_out = _replica(3)._replace(takes_part=False)
    replicas = (_replica(1, broken="WalDamaged: record 7"), _replica(2, disk_full=True), shut_out)
    stopped, full, out, *_ = _problems(PartitionSummary(0, 2, 3, replicas, ()))
    assert stopped == "partition 0: the replica on node 1 has stopped: WalDamaged: record 7"
    assert full == "partition 0: node 2 refuses writes: its disk is full"
    assert out.startswith("partition 0: node 3 cannot participate")


def test_partitions_with_one_trouble_share_a_line() -> None:
    ill = [PartitionSummary(number, 0, 3, (_replica(1),), (2, 3)) for number in range(20)]
    (line,) = problems(NodeStatuses({}, {}, {}), ill)
    assert line.startswith("partitions 0-19: no leader")


def test_lists_read_as_sentences() -> None:
    assert listed("node", [4]) == "node 4"
    assert listed("node", (1, 2)) == "nodes 1 and 2"
    assert listed("node", [1, 2, 3]) == "nodes 1, 2 and 3"
