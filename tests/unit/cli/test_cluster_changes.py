"""The commands that change members, against nodes that answer by a script."""

import json

import pytest

from cluster.gate.refusals import not_served
from flo.cli.cluster import wait as cluster_wait
from flo.cli.common import output
from flo.wire.messages import member as wire
from tests.unit.cli.served import ServedCluster

STEP = wire.PartitionPlacementChange(0, (1, 2, 3), (), (4, 1, 2), ())
NODES = tuple(wire.MemberRow(node, "active", "", node != 4, 14) for node in (1, 2, 3, 4))
REACHED = wire.MembersState(True, NODES, (), (4,), 1, 14, 0, 14, False, "")
MOVING = REACHED._replace(moving=(STEP,))


@pytest.fixture
def cluster():
    with ServedCluster(2) as served:
        for node in served.cluster.nodes:
            node.status = {"node_id": 1, "nodes": []}
        yield served.cluster


@pytest.fixture(autouse=True)
def _quick(monkeypatch):
    monkeypatch.setattr(cluster_wait, "_POLL_S", 0.001)


def answering(*states):
    """A script that tells the states in turn, and the last one from then on."""
    left = list(states)

    def script(request):
        if isinstance(request.body, wire.MembersRead):
            return left.pop(0) if len(left) > 1 else left[0]
        is_change = isinstance(request.body, wire.MembersChange)
        return wire.MembersChanged(True, (STEP,), ("a note",)) if is_change else None

    return script


def old_release(request):
    return not_served("this") if isinstance(request.body, wire.MemberBody) else None


def play(cluster, script):
    for node in cluster.nodes:
        node.script = script


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("remove 0", "1<=x<=65535"),
        ("remove 3 --wait --dry-run", "cannot be combined"),
        ("set", "Missing argument"),
        ("set replicas=3", "use replication=N or node.ID.zone=ZONE"),
        ("set replication=0", "must be 1 to 9"),
        ("set replication=", "must be 1 to 9"),
        ("set replication=3 replication=5", "specified twice"),
        ("set node.0.zone=a", "the node id must be 1 to"),
        ("set node.1.zone=a@b", "is not a valid zone name"),
        ("set node.1.zone=\udcff", "is not a valid zone name"),
        (f"set node.1.zone={'z' * 65}", "at most 64"),
        ("set " + " ".join(f"node.{n}.zone=z" for n in range(1, 102)), "split it"),
        ("upgrade --force", "--force requires --now"),
        ("upgrade --hold --resume", "cannot be combined"),
        ("upgrade --dry-run", "--dry-run requires"),
    ],
    ids=lambda text: ascii(text[:30]),
)
def test_wrong_arguments_reach_no_node(run, cluster, line, said):
    refused = run("cluster", *line.split())
    assert (refused.exit_code, said in refused.stderr) == (2, True), refused.stderr
    assert not any(node.of_type(wire.MembersChange) for node in cluster.nodes)


def test_a_dry_run_shows_the_steps(run, cluster):
    play(cluster, answering(REACHED))
    assert run("cluster", "remove", "3", "--dry-run").stdout.splitlines() == [
        "PARTITION  NOW    PLANNED  STEPS",
        "        0  1 2 3  4 1 2    move from node 3 to 4, node 4 leads",
        "",
        "dry run: 1 replica to copy, 1 replica to delete, 1 leader to move",
        "note: a note",
    ]


def test_progress_is_lines_json_or_a_bar(run, cluster, monkeypatch):
    text = "1 partition to move, node 4 is unreachable"
    play(cluster, answering(MOVING, MOVING, REACHED))
    assert run("cluster", "wait").stderr == f"flo: {text}\n"
    play(cluster, answering(MOVING, REACHED))
    waited = run("cluster", "wait", "--format", "json")
    assert json.loads(waited.stderr) == {"progress": {"done": 0, "total": 1, "waits_for": text}}
    assert json.loads(waited.stdout) == {"reached": True, "nodes": [1, 2, 3, 4]}
    monkeypatch.setattr(output, "is_terminal", lambda _name: True)
    play(cluster, answering(MOVING._replace(moving=(STEP, STEP)), MOVING, REACHED))
    assert f"\r[##########----------] {text}" in run("cluster", "wait").stderr


def test_a_node_that_may_lack_the_newest_plan_ends_no_wait(run, cluster):
    play(cluster, answering(REACHED._replace(is_current=False)))
    waited = run("cluster", "wait", "--timeout", "1s")
    assert waited.exit_code == 3
    assert "not done after 1s: the control partition has no leader" in waited.stderr


def test_a_reached_plan_ends_no_wait_while_a_replica_is_not_ready(run, cluster):
    play(cluster, answering(REACHED))
    for node in cluster.nodes:
        node.status["vitals"] = {"unready": [5], "plan_revision": 0}
    waited = run("cluster", "wait", "--timeout", "1s")
    assert waited.exit_code == 3
    assert "not done after 1s: node 1 has no ready replica of partition 5" in waited.stderr


def test_nodes_of_an_earlier_release_are_passed_over_or_named(run, cluster):
    rows = [{"client_address": each} for each in cluster.endpoints.split(",")]
    for node in cluster.nodes:
        node.status = {"nodes": rows}
    for new in cluster.nodes:
        play(cluster, old_release)
        new.script = answering(REACHED)
        assert run("cluster", "upgrade", "--hold").exit_code == 0
    play(cluster, old_release)
    refused = run("cluster", "upgrade", "--hold")
    assert (refused.exit_code, "release 0.12.0 or later" in refused.stderr) == (3, True)
