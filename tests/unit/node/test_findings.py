"""Each finding appears with its condition, and not without it."""

import ast
import json
import re
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from cluster.control import document
from cluster.control.progress import needed_zones
from cluster.findings import TABLE, find, listed, moves
from cluster.findings.cluster_view import (
    BusyPartition,
    ClusterView,
    FindingSubject,
    Node,
    NodeHealth,
    PartitionView,
    RepeatedSnapshots,
    ReplicaView,
    StalledSnapshot,
    vitals_of,
)
from cluster.findings.moves import (
    PartitionMove,
    PlacementProgress,
    QuorumCriticalZone,
    ZoneConflict,
    plan_of,
)
from flo.cli import main
from tests.unit.node.kit import founding_of

THREE = (ReplicaView(1), ReplicaView(2), ReplicaView(3))
NODES = (Node(1, version="0.4.0 (commit a)"), Node(2, version="0.4.0 (commit b)"), Node(3))
WELL = ClusterView(NODES, [PartitionView(0, 1, THREE), PartitionView(1, 2, THREE)])


def _nodes(**changes: object) -> ClusterView:
    """A cluster whose node 3 differs."""
    return WELL._replace(nodes=(*NODES[:2], Node(3)._replace(**changes)))


def _affected(*by_node: list[FindingSubject]) -> ClusterView:
    told = [vitals_of(NodeHealth(affected=tuple(each)).document()) for each in by_node]
    return WELL._replace(nodes=[Node(n, vitals=each) for n, each in enumerate(told, 1)])


def _replica(**changes: object) -> ClusterView:
    """A cluster whose partitions have a replica on node 3 that differs."""
    replicas = (*THREE[:2], ReplicaView(3)._replace(**changes))
    return WELL._replace(partitions=[each._replace(replicas=replicas) for each in WELL.partitions])


def _backups(*cuts: tuple[int, int, int]) -> ClusterView:
    """For each node, what it knows of the last backup: its time, age, and the interval in s."""
    vitals = [
        NodeHealth(last_cut_ms=at, last_cut_age_s=age, backup_every_ms=1000 * every)
        for at, age, every in cuts
    ]
    return WELL._replace(nodes=[Node(n, vitals=each) for n, each in enumerate(vitals, 1)])


def _partition(*arguments: object) -> ClusterView:
    return WELL._replace(partitions=[PartitionView(0, *arguments)])


def _moving(node: Node, *, state_of_3: str = "leaving") -> ClusterView:
    """Partition 0 moves from node 3 to node 4."""
    move = PartitionMove(0, (1, 2, 3), (), (1, 2, 4), (1, 2, 4))
    nodes = (*NODES[:2], Node(3, state=state_of_3), node)
    return WELL._replace(nodes=nodes, plan=PlacementProgress(replication=3, moving=(move,)))


NEW = ReplicaView(3, behind=50_000, learning=True)
REPAIRED = PartitionView(0, 1, THREE[:2], lost=(3,), copies=(NEW,), level=13)
SAME = [Node(node, version="0.12.0") for node in (1, 2, 3)]
MOVED_ASIDE = NodeHealth(damaged_folders="/data/damaged-1", damaged_folder_bytes=2048)
UNLED = Node(1, vitals=NodeHealth(control="unled"))


def test_a_healthy_cluster_has_none() -> None:
    assert find(WELL) == []


CASES = [
    (
        ClusterView(SAME, [PartitionView(0, 0, THREE[:1], lost=(2, 3), copies=(NEW,), furthest=1)]),
        "no_leader",
        "partition 0: no leader: nodes 2 and 3 have lost their data, 2 of 3 replicas are needed",
    ),
    (
        ClusterView(SAME, [PartitionView(0, 0, THREE[:1], (2,), lost=(3,))]),
        "no_leader",
        "partition 0: no leader: node 2 is unreachable, node 3 has lost its data, 2 of 3",
    ),
    (
        ClusterView(SAME, [REPAIRED]),
        "no_spare_voter",
        "partition 0: no spare replica while node 3 is",
    ),
    (
        ClusterView(SAME, [REPAIRED]),
        "replica_learning",
        "partition 0: node 3 is being repaired, and",
    ),
    (
        ClusterView(SAME, [REPAIRED], plan=PlacementProgress(is_held=True)),
        "upgrade_awaited",
        "partition 0: the new replica on node 3 cannot vote before the upgrade is complete, and the"
        " upgrade is held",
    ),
    (
        ClusterView([*SAME, Node(4, version="0.11.0")], [REPAIRED]),
        "upgrade_awaited",
        "partition 0: the new replica on node 3 cannot vote before the upgrade is complete",
    ),
    (
        ClusterView(
            [UNLED, Node(2, "x"), Node(3, "x")],
            (),
            plan=PlacementProgress(control_voters=(1, 2, 3)),
        ),
        "no_control_leader",
        "the control partition has no leader, so members and API keys cannot be changed: nodes 2"
        " and 3 cannot vote, 2 of 3 replicas are needed",
    ),
    (
        _moving(Node(4, "no answer")),
        "copy_stalled",
        "partition 0: the replica transfer to node 4 has stalled: the node is unreachable;"
        " the removal of node 3"
        " waits for it",
    ),
    (
        _moving(Node(4, vitals=NodeHealth(uncopied=(0,), copy_problem="why")), state_of_3="active"),
        "copy_stalled",
        "partition 0: the replica transfer to node 4 has stalled: why",
    ),
    (
        ClusterView(
            [Node(1, zone="a")], (), plan=PlacementProgress(crowded=(ZoneConflict(5, (1, 2), "c"),))
        ),
        "zone_shared",
        "partition 5: nodes 1 and 2 are both in zone a, while zone c has no replica",
    ),
    (
        WELL._replace(
            plan=PlacementProgress(needed_zones=(QuorumCriticalZone("a", (0, 1, moves.CONTROL)),))
        ),
        "zone_needed",
        "partitions 0 and 1: the loss of zone a would leave no majority",
    ),
    (
        WELL._replace(
            plan=PlacementProgress(needed_zones=(QuorumCriticalZone("a", (moves.CONTROL,)),))
        ),
        "zone_needed",
        "the control partition: the loss of zone a would leave no majority",
    ),
    (
        _nodes(
            vitals=NodeHealth(restarting=(RepeatedSnapshots(1, 2, 3), RepeatedSnapshots(0, 2, 5)))
        ),
        "copy_restarting",
        "partitions 0 and 1: the replica transfer from node 3 to node 2 keeps starting over",
    ),
    (_nodes(away="no answer"), "node_unreachable", "node 3 is unreachable: no answer"),
    (
        ClusterView([Node(1), Node(2, "no answer", machine="m"), Node(3, "x", machine="m")], ()),
        "node_unreachable",
        "machine m, with nodes 2 and 3, is unreachable: no answer",
    ),
    (
        WELL._replace(
            plan=PlacementProgress(needed_machines=(moves.QuorumCriticalMachine((1, 2), (0, 1)),))
        ),
        "machine_needed",
        "partitions 0 and 1: the loss of the machine of nodes 1 and 2 would leave no majority",
    ),
    (_nodes(apart=(1, 2)), "not_connected", "node 3 has no connection to nodes 1 and 2"),
    (_partition(0, THREE), "no_leader", "partition 0: no leader: an election is in progress"),
    (
        _partition(2, THREE[:1], (2, 3)),
        "no_leader",
        "partition 0: no leader: nodes 2 and 3 are unreachable, 2 of 3 replicas are needed",
    ),
    (
        _partition(3, THREE[:2], (3,)),
        "no_leader",
        "partition 0: no leader: the previous leader, node 3, is unreachable, and an election"
        " is in progress",
    ),
    (
        _partition(1, (ReplicaView(1, broken="WalDamaged: x"),)),
        "no_leader",
        "partition 0: no leader: node 1 cannot vote, 1 of 1 replicas are needed",
    ),
    (_partition(0, ()), "no_leader", "partition 0: no leader: no reachable node has a replica"),
    (
        ClusterView((), (PartitionView(0, 1, THREE, cut=(2,)),)),
        "no_spare_voter",
        "partition 0: no spare replica while node 2 is missing: another failure would lose"
        " the quorum",
    ),
    (
        _partition(1, THREE[:2], (3,)),
        "no_spare_voter",
        "partition 0: no spare replica while node 3 is missing: another failure would lose"
        " the quorum",
    ),
    (
        _replica(broken="WalDamaged: x"),
        "replica_stopped",
        "partitions 0 and 1: the replica on node 3 has stopped: WalDamaged: x",
    ),
    (
        _nodes(vitals=NodeHealth(degraded=(1,))),
        "data_damaged",
        "node 3 has damaged data in partition 1",
    ),
    (
        _replica(disk_full=True),
        "disk_full",
        "partitions 0 and 1: node 3 refuses writes: its disk is full",
    ),
    (_replica(takes_part=False), "not_accepted", "partitions 0 and 1: node 3 cannot participate"),
    (
        _partition(0, (ReplicaView(1, takes_part=False),), (2, 3)),
        "not_accepted",
        "partition 0: node 1 cannot participate until it has connected to nodes 2 and 3",
    ),
    (
        _replica(learning=True),
        "replica_learning",
        "partitions 0 and 1: node 3 is being repaired, and does not vote yet",
    ),
    (
        _replica(behind=10_001),
        "replica_behind",
        "partitions 0 and 1: node 3 is more than 10000 entries behind",
    ),
    (
        _nodes(ahead_ms=3_600_000),
        "clocks_differ",
        "the clock of node 3 is 3600.0 s ahead of the others",
    ),
    (_nodes(ahead_ms=-1_500), "clocks_differ", "the clock of node 3 is 1.5 s behind the others"),
    (
        _replica(time_ahead_ms=3_540_000, time_ahead_by=2),
        "time_ahead",
        "partitions 0 and 1: partition time is 59 minutes ahead, because the clock of node 2"
        " was wrong;",
    ),
    (
        _nodes(version="0.3.0")._replace(releases_differ_s=90_000),
        "releases_differ",
        "nodes have run different releases for 25 hours (nodes 1 and 2: 0.4.0, node 3: 0.3.0)",
    ),
    (
        _nodes(vitals=NodeHealth(behind=(1,), slow_syncs_percent=5)),
        "replica_behind",
        "partition 1: node 3 is not catching up with the leader, which is 0 entries ahead:"
        " its syncs are",
    ),
    (
        _nodes(vitals=NodeHealth(stalled=(StalledSnapshot(1, 2, 1 << 20, 3 << 30),))),
        "copy_stalled",
        "partition 1: the replica transfer from node 3 to node 2 has stalled at 1.0 MiB of 3.0 GiB",
    ),
    (
        _nodes(vitals=NodeHealth(stalled=(StalledSnapshot(1, 2), StalledSnapshot(0, 2)))),
        "copy_stalled",
        "partitions 0 and 1: the replica transfer to node 2 has stalled: node 3 has no"
        " snapshot to send",
    ),
    (
        _nodes(vitals=NodeHealth(busy=(BusyPartition(1, 9000, 40, "shop/cart"),))),
        "partition_overloaded",
        "partition 1: node 3 refuses 40 requests a second, and completes 9000; the busiest names:"
        " shop/cart",
    ),
    (
        _nodes(vitals=NodeHealth(log_too_long=True)),
        "partition_overloaded",
        "node 3 refuses writes to the partitions that it leads: its log is too long",
    ),
    (
        _nodes(vitals=NodeHealth("/data", "", 5 << 30, 2 << 30, 1 << 20, 0, full_in_s=5 * 3600)),
        "disk_filling",
        "the disk of node 3 will be full in 5 hours at the current rate: 5.0 GiB are free"
        " (/data has 2.0 GiB of state, 1.0 MiB of log and 0 bytes of snapshots)",
    ),
    (
        _nodes(vitals=NodeHealth("/data", "sda1", slow_syncs_percent=7)),
        "slow_syncs",
        "7 % of the syncs of node 3 take more than 100 ms, on sda1 with /data",
    ),
    (
        _nodes(vitals=NodeHealth(compaction_lacks_bytes=5 << 20)),
        "no_room_to_compact",
        "node 3 cannot reclaim the space",
    ),
    (
        _nodes(vitals=NodeHealth(differing=(1,))),
        "replicas_differ",
        "partition 1: the last replica comparison",
    ),
    (
        _nodes(
            vitals=NodeHealth(
                affected=(FindingSubject("partition_skewed", "a", "b:c:", "", 9, "prefix", 0),)
            )
        ),
        "partition_skewed",
        "partition 0 is far larger than the others: the key prefix b:c: in namespace a",
    ),
    (_nodes(vitals=MOVED_ASIDE), "damaged_files_kept", "node 3 keeps 2.0 KiB of files"),
    (_nodes(vitals=NodeHealth(repair_lacks_bytes=2048)), "repair_lacks_space", "node 3 needs 2.0"),
    (_nodes(vitals=NodeHealth(set_aside_bytes=2048)), "state_set_aside", "node 3 keeps 2.0 KiB"),
    (
        _nodes(
            vitals=NodeHealth(affected=(FindingSubject("largest_data", "a", "q", "", 9, "queue"),))
        ),
        "largest_data",
        "queue q in namespace a",
    ),
    (
        _nodes(vitals=NodeHealth(space="low", headroom_bytes=5 << 20)),
        "disk_low",
        "node 3 has space for 5.0 MiB",
    ),
    (_nodes(vitals=NodeHealth(space="full")), "disk_full", "the disk of node 3 is at its reserve"),
    (_nodes(vitals=NodeHealth(frozen=(1, 2))), "cluster_frozen", "partitions 1 and 2: frozen"),
    (_nodes(vitals=NodeHealth(full_maps=(1,))), "map_full", "node 3 refuses writes for"),
    (_nodes(vitals=NodeHealth(duplicates=(2,))), "node_duplicated", "node 2 runs twice"),
    (_nodes(vitals=NodeHealth(other_cluster="nodes refuse")), "other_cluster", "nodes refuse"),
    (_nodes(vitals=NodeHealth(lacked_boot_id=True)), "no_boot_id", "node 3 rebuilt its state"),
    (
        _nodes(vitals=NodeHealth(engine_failures=3, engine_ending="was killed by SIGSEGV")),
        "engine_failing",
        "the engine of node 3 has failed 3 times in a row; the last one was killed by SIGSEGV",
    ),
    (
        _nodes(vitals=NodeHealth(open_address="0.0.0.0:9000")),
        "open_to_network",
        "node 3 listens on 0.0.0.0:9000 and needs no API key",
    ),
    (
        _nodes(vitals=NodeHealth(open_address="[::]:9000", open_network="::/0")),
        "open_to_network",
        "node 3 listens on [::]:9000, and trusts ::/0",
    ),
    (
        _nodes(vitals=NodeHealth(lacks_keys=True)),
        "keys_behind",
        "node 3 has missed a change of API",
    ),
    (_nodes(vitals=NodeHealth(learns_keys=True)), "replica_learning", "node 3 is being repaired"),
    (
        _nodes(vitals=NodeHealth(keys_in_clear=True)),
        "keys_in_clear",
        "node 3 requires API keys but has no",
    ),
    (
        _nodes(vitals=NodeHealth(certificate_ends_ms=86_400_000, certificate_left_s=14 * 86_400)),
        "certificate_ending",
        "the certificate of node 3 expires on 1970-01-02 00:00 UTC",
    ),
    (
        _nodes(vitals=NodeHealth(certificate_ends_ms=1 << 62)),
        "certificate_ended",
        "the certificate of node 3 expired on an unknown date",
    ),
    (
        _nodes(vitals=NodeHealth(certificate_problem="a.key is junk")),
        "certificate_unusable",
        "node 3 cannot reload its TLS files, and still uses the previous ones: a.key is junk",
    ),
    (
        _nodes(vitals=NodeHealth(distant=(1, 2), round_trip_ms=152)),
        "distant_node",
        "node 3 has high latency to nodes 1 and 2: a round trip takes up to 150 ms",
    ),
    (
        _affected(*[[FindingSubject("function_failing", "shop", "charge", amount=100)]] * 3),
        "function_failing",
        "function charge in namespace shop has 300 failed or timed-out runs",
    ),
    (
        _affected([FindingSubject("runs_unserved", "shop", "charge", amount=1, detail="why")]),
        "runs_unserved",
        "no worker can take 1 ready run of function charge in namespace shop: why",
    ),
    (
        _affected([FindingSubject("partition_held_up", "redis0", "EXEC", "", 7, "10.0.0.1:5", 1)]),
        "partition_held_up",
        "partition 1: EXEC of Redis client 10.0.0.1:5 in namespace redis0 has blocked the"
        " partition",
    ),
    (
        _affected(
            [FindingSubject("compensation_failed", "shop", "a", "g", 2, "refund with E", run="r1")]
        ),
        "compensation_failed",
        "function a in namespace shop has at least 2 runs with a failed compensation",
    ),
    (
        _affected([FindingSubject("rollback_unfinished", "shop", "a", "g", 2, "", run="r1")]),
        "rollback_unfinished",
        "function a in namespace shop has at least 2 runs with an unfinished rollback",
    ),
    (
        _affected([FindingSubject("rollback_blocked", "shop", "a", "g", 2, "why", run="r1")]),
        "rollback_blocked",
        "function a in namespace shop has at least 2 runs with a blocked rollback: in run r1, why",
    ),
    (
        _affected([FindingSubject("attempts_failing", "shop", "a", "g", 2, "3 times", run="r1")]),
        "attempts_failing",
        "function a in namespace shop keeps retrying at least 2 runs: run r1 has failed 3 times",
    ),
    (
        _affected(
            [FindingSubject("runs_behind_limit", "shop", "a", "g", 2, "the throttle", run="r1")]
        ),
        "runs_behind_limit",
        "function a in namespace shop has a backlog: run r1 has waited over 30 s for the throttle",
    ),
    (
        _affected([FindingSubject("schedule_skipping", "shop", "a", "g", 2, "why", run="r1")]),
        "schedule_skipping",
        "a schedule of function a in namespace shop skips its times, because why",
    ),
    (
        _affected([FindingSubject("namespace_full", "shop", "a", "g", 2, "1.0 MiB", run="r1")]),
        "namespace_full",
        "namespace shop has reached its limit of 1.0 MiB",
    ),
    (
        _affected([FindingSubject("queue_full", "shop", "a", "g", 2, "2 messages", run="r1")]),
        "queue_full",
        "queue a in namespace shop has reached its limit of 2 messages",
    ),
    (
        _affected([FindingSubject("runs_stalled", "shop", "a", "g", 2, "why", run="r1")]),
        "runs_stalled",
        "function a in namespace shop has at least 2 runs without progress",
    ),
    (
        _affected([FindingSubject("queue_stalled", "shop", "a", "g", 2, "why", run="r1")]),
        "queue_stalled",
        "queue a in namespace shop has 2 messages to handle",
    ),
    (
        _affected([FindingSubject("group_stalled", "shop", "a", "g", 2, "why", run="r1")]),
        "group_stalled",
        "group g of stream a in namespace shop has records to handle",
    ),
    (
        _affected([FindingSubject("queue_dead_letters", "shop", "mail", amount=2)]),
        "queue_dead_letters",
        "queue mail in namespace shop has 2 dead letters",
    ),
    (
        _affected([FindingSubject("group_dead_letters", "shop", "orders", "audit", 1)]),
        "group_dead_letters",
        "group audit of stream orders in namespace shop has 1 dead letter",
    ),
    (
        _affected([FindingSubject("projection_stopped", "shop", "spent", amount=1, detail="why")]),
        "projection_stopped",
        "projection spent in namespace shop has stopped: why",
    ),
    (
        _affected([FindingSubject("filter_unserved", "shop", "large", amount=1, detail="2")]),
        "filter_unserved",
        "function large in namespace shop has a filter, but the leader of partition 2 lacks",
    ),
    (_nodes(vitals=NodeHealth(blocked=2)), "runs_blocked", "no worker could replay 2 blocked runs"),
    (
        _nodes(vitals=NodeHealth(unserved=2)),
        "function_unserved",
        "no worker has served 2 functions",
    ),
    (
        _nodes(vitals=NodeHealth(contested=1, contested_names="clean in namespace a")),
        "function_name_shared",
        "workers of different apps take the runs of a function; affected: clean in",
    ),
    (_nodes(vitals=NodeHealth(rollback_files="/d/diverged-1")), "rolled_back", "the cluster has"),
    (
        _nodes(vitals=NodeHealth(rollback_files="/d/rolled-back.txt, /d/diverged-1")),
        "writes_set_aside",
        "/d/diverged-1 on node 3 may hold acknowledged writes",
    ),
    (_nodes(vitals=NodeHealth(bootstraps_alone=True)), "join_missing", "node 3 has no `join`"),
    (
        _nodes(vitals=NodeHealth(legacy_key=True)),
        "key_file_comment",
        "the --encryption-key-file of",
    ),
    (
        _nodes(vitals=NodeHealth(legacy_secret=True)),
        "key_file_comment",
        "the --secret-file of node 3",
    ),
    (
        _backups((5, 3611, 10), (5, 3611, 10), (0, 0, 0)),
        "backup_late",
        "the last backup is 60 minutes old, and one is expected every 10 s",
    ),
    (
        _backups((1, 900_000, 0), (5, 90_001, 86_400)),
        "backup_late",
        "the last backup is 25 hours old, and one is expected every 24 hours",
    ),
]


@pytest.mark.parametrize(("known", "code", "sentence"), CASES, ids=[case[2] for case in CASES])
def test_a_condition_is_found(known: ClusterView, code: str, sentence: str) -> None:
    (found,) = [each for each in find(known) if each.code == code]
    assert found.sentence.startswith(sentence)
    assert found.advice
    row = next(row for row in TABLE if row.code == code)
    assert found.severity == row.severity


def test_every_row_has_a_case() -> None:
    assert {row.code for row in TABLE} == {code for _, code, _ in CASES}


def test_the_ten_worst_cases_have_a_finding_each_and_the_others_share_one() -> None:
    cases = [FindingSubject("function_failing", "shop", f"job-{n}", amount=n) for n in range(1, 16)]
    worst = [f"job-{n}" for n in range(15, 5, -1)]
    found = [each.document() for each in find(_affected(cases[::2], cases[1::2]))]
    assert [each.get("function") for each in found] == [*worst, None]
    assert found[-1]["sentence"] == "more functions have failed runs"


def test_each_diverged_folder_is_critical_and_the_record_of_a_rollback_is_not() -> None:
    record = "/diverged-1/a, b/rolled-back.txt"
    found = find(_nodes(vitals=NodeHealth(rollback_files=record)))
    assert [(each.code, each.severity) for each in found] == [("rolled_back", "advisory")]
    files = f"{record}, /a, b/diverged-1, /a, b/diverged-2"
    *critical, _ = find(_nodes(vitals=NodeHealth(rollback_files=files)))
    assert [each.severity for each in critical] == ["critical"] * 2
    for number, each in enumerate(critical, 1):
        assert f"`flo restore '/a, b/diverged-{number}' " in each.advice
    assert next(row for row in TABLE if row.code == "writes_set_aside").pages


def test_advice_quotes_names_for_the_shell() -> None:
    (found,) = find(_affected([FindingSubject("group_dead_letters", "a b", "GROUP", "$(x)", 1)]))
    assert found.advice.startswith("`flo stream group dlq list GROUP '$(x)' -n 'a b'`")


def test_advice_names_only_commands_and_options_that_exist() -> None:
    # From the source, so that no branch is left out.
    texts = [
        node.value
        for path in Path("cluster/findings").glob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Constant) and isinstance(node.value, str)
    ]
    named = {each for text in texts for each in re.findall(r"`flo ([^`]*)`", text)}
    assert {"cluster remove NODE", "queue ls"} <= named
    assert not [text for text in texts if re.search(r"(?<!`)\bflo ", text)]
    for command in named:
        assert CliRunner().invoke(main, [*command.split(), "--help"]).exit_code == 0, command


@pytest.mark.parametrize(
    ("known", "has_directories"),
    [
        (_partition(2, THREE[:1], (2, 3)), True),
        (
            _partition(
                0, (ReplicaView(1), ReplicaView(2, learning=True), ReplicaView(3, learning=True))
            ),
            True,
        ),
        (_partition(0, (), (3,)), False),
        (_partition(1, (ReplicaView(1, broken="WalDamaged: x"),)), False),
        (_partition(0, ()), False),
    ],
)
def test_a_lost_majority_has_a_way_out(known: ClusterView, has_directories: bool) -> None:
    (advice,) = [each.advice for each in find(known) if each.code == "no_leader"]
    assert "`flo restore DIR --data-dir NEW`, where DIR is a backup" in advice
    assert ("the data directories that are left" in advice) == has_directories


def test_an_election_is_no_reason_to_restore() -> None:
    for known in (_partition(0, THREE), _partition(3, THREE[:2], (3,))):
        assert [e.advice for e in find(known) if e.code == "no_leader"] == ["wait a few seconds"]


def test_an_emptied_first_node_that_waits_to_rejoin_is_no_reason_to_restore() -> None:
    partitions = [PartitionView(0, 0, (), lost=(1,)), PartitionView(1, 0, (), (2, 3), lost=(1,))]
    known = ClusterView([Node(1, vitals=NodeHealth(learns_keys=True))], partitions)
    (found,) = [each for each in find(known) if each.code == "no_leader"]
    assert "has not rejoined" in found.sentence
    assert "restore" not in found.advice


def test_vitals_survive_their_way_to_other_nodes() -> None:
    vitals = NodeHealth(
        "/data",
        missing=(2,),
        behind=(0,),
        busy=(BusyPartition(1),),
        stalled=(StalledSnapshot(1, 2),),
    )
    vitals = vitals._replace(restarting=(RepeatedSnapshots(1, 2, 3),))
    assert vitals_of(json.loads(json.dumps(vitals.document()))) == vitals


def test_the_plan_survives_its_way_to_the_command_line() -> None:
    plan = _moving(Node(4)).plan._replace(
        crowded=(ZoneConflict(5, (1, 2), "c"),), control_voters=(1,)
    )
    plan = plan._replace(needed_zones=(QuorumCriticalZone("a", (5,)),))
    assert plan_of(json.loads(json.dumps(plan.document()))) == plan
    assert plan_of(None) == PlacementProgress()
    assert (moves.CONTROL, moves.LEAVING) == (document.CONTROL, document.LEAVING)


@pytest.mark.parametrize(
    ("zones", "needed"),
    [("abc", ""), ("aab", "a"), ("aaa", ""), ("aa-", ""), ("ab-", ""), ("ab", "ab"), ("aabbc", "")],
)
def test_a_zone_is_needed_if_the_other_voters_are_no_majority(zones: str, needed: str) -> None:
    ids = tuple(range(1, len(zones) + 1))
    named = {node: zone.strip("-") for node, zone in zip(ids, zones, strict=True)}
    founding = replace(founding_of((ids,), ids), zones=named)
    found = needed_zones(document.founding_document(founding))
    assert [each.zone for each in found if 0 in each.partitions] == list(needed)


def test_a_node_is_added_only_if_a_removal_needs_one() -> None:
    for count, first in ((3, "add a node and "), (4, "")):
        nodes = [Node(each + 1) for each in range(count)]
        known = ClusterView(
            nodes, [PartitionView(0, 1, THREE[:2], (3,))], plan=PlacementProgress(replication=3)
        )
        (found,) = find(known)
        assert found.advice.startswith(f"start node 3, or {first}run `flo cluster remove 3`")


def test_vitals_of_another_release_are_read_as_far_as_they_are_known() -> None:
    assert vitals_of(None) == vitals_of([1]) == NodeHealth()
    told = {"rests": True, "later": 1, "free_bytes": "5", "missing": [2, "x"], "busy": [{"x": 1}]}
    assert vitals_of(told) == NodeHealth(rests=True, missing=(2,), busy=(BusyPartition(),))


@pytest.mark.parametrize(
    "known",
    [
        _nodes(ahead_ms=900),
        _nodes(version="0.3.0")._replace(releases_differ_s=80_000),
        _replica(behind=9_999),
        _nodes(vitals=NodeHealth(full_in_s=90_000)),
        _nodes(vitals=NodeHealth(certificate_ends_ms=1, certificate_left_s=15 * 86_400)),
        _backups((5, 3610, 10)),
        _backups((5, 900_000, 0)),
        # Node 1 has missed a backup, has missed `flo backup forget`, or has a wrong clock.
        _backups((5, 9000, 10), (6, 5, 10)),
        _backups((5, 9000, 10), (5, 9001, 0)),
        _backups((5, 9000, 10), (5, 5, 10)),
        # A move, a copy without a vote, a drain, and a dead node that is being removed.
        _moving(Node(4))._replace(partitions=[PartitionView(0, 1, THREE, copies=(NEW,))]),
        ClusterView(NODES, [PartitionView(0, 1, THREE[:1], copies=THREE[1:2])]),
        _nodes(state="draining"),
        _nodes(state="leaving", away="no answer"),
        ClusterView([UNLED, Node(2, vitals=NodeHealth(control="led"))], ()),
        # A node that has just joined.
        _nodes(vitals=NodeHealth(learns_keys=True))._replace(
            plan=PlacementProgress(control_voters=(1,))
        ),
        # Two replicas never have one to spare, and a node below level 6 sends no reports.
        _partition(1, THREE[:2]),
        _partition(3, THREE[:2], (), (3,)),
        _partition(0, (), (), (1, 2, 3)),
    ],
)
def test_what_is_usual_is_not_found(known: ClusterView) -> None:
    assert find(known) == []


def test_numbers_are_short() -> None:
    assert listed("node", [4]) == "node 4"
    assert listed("node", (1, 2)) == "nodes 1 and 2"
    assert listed("node", (1, 2), "or") == "node 1 or 2"
    assert listed("partition", [0, 1, 2, 3, 7]) == "partitions 0-3 and 7"
    assert listed("partition", range(64)) == "partitions 0-63"
    assert listed("partition", range(0, 64, 2)).endswith("20, 22 and others")


def test_each_cut_is_told_once() -> None:
    """Of three nodes, all of which run, the second is cut off from the others."""
    apart = {1: (2,), 2: (1, 3), 3: (2,)}
    found = find(ClusterView([Node(each, apart=others) for each, others in apart.items()], ()))
    assert [each.sentence for each in found] == ["node 2 has no connection to nodes 1 and 3"]


@pytest.mark.parametrize(("lacking", "advice"), [((3,), "keep the other"), ((2, 3), "enlarge the")])
def test_nodes_without_space_wait_only_for_a_possible_majority(lacking, advice):
    short = NodeHealth(repair_lacks_bytes=9, repair_awaits_majority=True)
    nodes = [Node(n, vitals=short) if n in lacking else Node(n) for n in (1, 2, 3)]
    known = ClusterView(nodes, [PartitionView(0, 1, THREE[:1], lost=(2, 3))])
    found = [each for each in find(known) if each.code == "repair_lacks_space"]
    assert [each.advice.startswith(advice) for each in found] == [True] * len(lacking)
