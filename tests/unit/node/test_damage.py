"""The commands that an operator is told to type when data is damaged."""

import os
from pathlib import Path

import pytest

from cluster.config.node import NodeConfig
from cluster.control import changes
from cluster.control.bootstrap_config import BootstrapParameters, found_cluster
from cluster.control.directory_files import MEMBERS_FILE, read_members
from cluster.control.document import CONTROL, NodeRecord, Placement, founding_document
from cluster.partition.status import ReplicaStatus, StopCause, damage_cause, error_cause
from cluster.repair.advice import RepairAdvice
from cluster.repair.recoverability import others_of
from cluster.state.errors import UnknownCommand
from cluster.storage.sealed_files import write_sealed
from cluster.storage.wal_errors import WalDamaged
from cluster.util.addresses import parse_members
from tests.unit.node.compaction_kit import Keeper

MEMBERS = "1=a:1,2=b:1,3=c:1"
COMMAND = "flo node --id 1"


def advice(data_dir: Path, members: str = MEMBERS, command: str = COMMAND) -> RepairAdvice:
    config = NodeConfig(data_dir, node_id=1, listen="127.0.0.1:9", members=members)
    return RepairAdvice(config, command, others_of)


def commands(text: str) -> list[str]:
    return [line.strip() for line in text.splitlines() if line.startswith("  ")]


def test_node_is_rebuilt_from_the_others() -> None:
    assert commands(advice(Path("/data/flo")).how_to_repair()) == [
        "mv /data/flo /data/flo.damaged",
        "flo node --id 1",
    ]


def test_damaged_state_alone_is_rebuilt_by_the_node_itself_first() -> None:
    assert commands(advice(Path("/data")).how_to_repair(7)) == [
        "mv /data/state/0007 /data/state/0007.damaged",
        "flo node --id 1",
        "mv /data /data.damaged",
        "flo node --id 1",
    ]


def _grown(data_dir: Path, count: int) -> None:
    """Stores the members of a cluster that node 1 has founded alone."""
    document = founding_document(found_cluster(BootstrapParameters(parse_members("1=n1:1"), 1, 2)))
    document = changes.set_address(document, 1, "n1:1")
    for node in range(2, count + 1):
        document = changes.join(document, NodeRecord(address=f"n{node}:1", incarnation=str(node)))
    write_sealed(data_dir / MEMBERS_FILE, document.to_json(), os.fsync)


def test_a_node_that_founded_the_cluster_alone_joins_it_under_its_id(tmp_path: Path) -> None:
    _grown(tmp_path, 3)
    text = advice(tmp_path, "1=n1:1", "flo node").how_to_repair()
    assert commands(text)[-1] == "flo node --join n2:1,n3:1 --id 1"


def _with_machine(data_dir: Path, siblings: int, plan: dict[int, Placement]) -> None:
    """Six nodes, of which the first `siblings` are one machine."""
    _grown(data_dir, 6)
    document = read_members(data_dir)
    assert document is not None
    nodes = {
        at: each._replace(machine="n1:1" if at <= siblings else "")
        for at, each in document.nodes.items()
    }
    plan = {**plan, CONTROL: Placement((1, 5, 6, 2, 3, 4), 3)}
    document = document._replace(nodes=nodes, plan=plan)
    write_sealed(data_dir / MEMBERS_FILE, document.to_json(), os.fsync)


def test_an_emptied_machine_does_not_ask_its_own_members_to_join(tmp_path: Path) -> None:
    _with_machine(tmp_path, 4, {0: Placement((1, 5, 6), 3), 1: Placement((2, 5, 6), 3)})
    text = advice(tmp_path, "1=n1:1", "flo node").how_to_repair()
    assert commands(text)[-1] == "flo node --join n5:1,n6:1 --id 1"


def test_a_machine_is_not_emptied_if_a_further_member_has_the_only_copy(tmp_path: Path) -> None:
    _with_machine(tmp_path, 2, {0: Placement((2,), 1), 1: Placement((5,), 1)})
    text = advice(tmp_path, "1=n1:1").how_to_repair()
    assert commands(text) == []
    assert "No other node has this node's data" in text


def test_a_node_that_has_joined_keeps_its_id(tmp_path: Path) -> None:
    _grown(tmp_path, 3)
    config = NodeConfig(tmp_path, node_id=3, listen="127.0.0.1:9", join="n1:1")
    text = RepairAdvice(config, "flo node --join n1:1", others_of).how_to_repair()
    assert commands(text)[-1] == "flo node --join n1:1 --id 3"


def test_a_node_that_the_others_need_for_a_majority_is_not_emptied(tmp_path: Path) -> None:
    founded = advice(tmp_path, "1=a:1,2=b:1").how_to_repair()
    _grown(tmp_path, 2)
    for text in (founded, advice(tmp_path, "1=n1:1").how_to_repair()):
        assert commands(text) == []
        assert "no majority without this node" in text


def test_single_node_is_told_to_restore_a_backup() -> None:
    text = advice(Path("/data"), members="1=a:1").how_to_repair()
    assert commands(text) == []
    assert text.endswith("from a backup: `flo restore DIR --data-dir NEW`")


def test_the_way_out_is_named_for_the_case_that_the_others_are_lost() -> None:
    last = advice(Path("/data")).how_to_repair().splitlines()[-1]
    assert last.startswith("If the others are lost permanently")
    assert last.endswith("`flo restore DIR --data-dir NEW`")


def test_earlier_damaged_directory_is_not_reused(tmp_path: Path) -> None:
    (tmp_path / "flo").mkdir()
    (tmp_path / "flo.damaged").mkdir()
    first, _ = commands(advice(tmp_path / "flo").how_to_repair())
    assert first == f"mv {tmp_path}/flo {tmp_path}/flo.damaged-2"


def test_a_mount_point_keeps_its_name(monkeypatch: pytest.MonkeyPatch) -> None:
    def is_mount(_: Path) -> bool:
        return True

    monkeypatch.setattr(os.path, "ismount", is_mount)
    first, _ = commands(advice(Path("/my data")).how_to_repair())
    assert first == "mkdir '/my data.damaged' && mv '/my data'/* '/my data.damaged'"


@pytest.mark.parametrize(
    ("status", "cause", "place", "count"),
    [
        (ReplicaStatus.DAMAGED, damage_cause("table KV"), "/data/state/0003/data.mdb", 4),
        (ReplicaStatus.FAILED, error_cause(WalDamaged("a file", 0, "a bit")), "/data/wal", 2),
        (ReplicaStatus.INSTALLING, StopCause(), None, 0),
        (ReplicaStatus.FAILED, error_cause(UnknownCommand("of a newer version")), None, 0),
    ],
)
def test_a_replica_that_damage_has_stopped_is_told_of_once(status, cause, place, count, caplog):
    partitions = Keeper(4).node.partitions
    partitions[3].transition(status, cause)
    broken = cause.text
    told = advice(Path("/data"))
    for _ in range(3):
        told.log_stopped(partitions, lambda _: True)
    assert len(caplog.records) == (place is not None)
    assert len(commands(caplog.text)) == count
    if place is not None:
        assert f"partition 3 of this node has stopped: damage in {place}: {broken}" in caplog.text
