"""A data directory that takes the place of a lost one, and whom the others believe."""

import os
from contextlib import closing, suppress
from itertools import count
from pathlib import Path

import pytest

from cluster.control.admission import admit, own_identity
from cluster.control.bootstrap_config import found_cluster
from cluster.control.data_directory import DataDirectory, IncarnationMismatch
from cluster.control.directory_files import (
    DirectoryOwner,
    JoiningNodeDirectory,
    is_founded,
    write_founding,
)
from cluster.control.document import founding_document
from cluster.control.joining import JoinResponse
from cluster.control.key_file import load_keys
from cluster.gate.grants import ApiKeyTable
from cluster.levels import ACCESS, MEMBERS
from cluster.peers.identity import RefusalCode
from cluster.storage.sealed_files import DataDirectoryError, write_sealed
from tests.unit.bootstrap_kit import THREE


def opened(path: Path, node_id: int = 1, *, repair_ms: int = 0) -> DataDirectory:
    """With `repair_ms`, as `--repair` of a release before 0.12.0 has left it."""
    if repair_ms:
        owner = DirectoryOwner(node_id, f"{repair_ms:032x}", repair_ms, found_cluster(THREE))
        path.mkdir(exist_ok=True)
        write_sealed(path / "peers.json", {}, os.fsync)
        write_sealed(path / "repair.json", {"partitions": []}, os.fsync)
        write_founding(path, owner, ACCESS, os.fsync)
    return DataDirectory(path, node_id, THREE)


def test_a_repair_that_an_earlier_release_has_begun_gets_new_replica_ids(tmp_path: Path) -> None:
    opened(tmp_path, repair_ms=1_700).close()
    write_sealed(tmp_path / "repair.json", {"partitions": [1, 3]}, os.fsync)
    with closing(opened(tmp_path)) as directory:
        numbers = dict(directory.replica_numbers)
        assert [at for at, number in numbers.items() if number] == [1, 3]
        assert (directory.is_founder, directory.level) == (False, MEMBERS)
    with closing(opened(tmp_path)) as again:
        assert again.replica_numbers == numbers


def test_a_repair_that_has_ended_leaves_the_founding_replicas(tmp_path: Path) -> None:
    with closing(opened(tmp_path, repair_ms=1_700)) as directory:
        assert not any(directory.replica_numbers.values())
        assert (directory.is_founder, directory.level) == (True, ACCESS)


@pytest.mark.parametrize("damage", ["gone", "flipped"])
def test_a_node_that_cannot_tell_what_it_may_do_does_not_start(tmp_path: Path, damage: str) -> None:
    opened(tmp_path, repair_ms=1_700).close()
    path = tmp_path / "repair.json"
    if damage == "gone":
        path.unlink()
    else:
        path.write_bytes(path.read_bytes().replace(b"[]", b"[1]", 1))
    with pytest.raises(DataDirectoryError, match=r"repair\.json"):
        opened(tmp_path)


@pytest.mark.parametrize("damage", ["gone", "flipped"])
def test_a_directory_that_has_joined_never_passes_for_a_founder(
    tmp_path: Path, damage: str
) -> None:
    with closing(JoiningNodeDirectory(tmp_path)) as new:
        new.complete(join_response(2))
    path = tmp_path / "replicas.json"
    if damage == "gone":
        path.unlink()
    else:
        path.write_bytes(path.read_bytes().replace(b"false", b"true", 1))
    with pytest.raises(DataDirectoryError, match=r"replicas\.json"):
        opened(tmp_path, 2)


def join_response(node_id: int) -> JoinResponse:
    founding = found_cluster(THREE)
    return JoinResponse(node_id, founding, founding_document(founding), ApiKeyTable(is_closed=True))


def test_a_join_that_is_cut_off_at_any_sync_keeps_its_incarnation(tmp_path: Path) -> None:
    class Crash(BaseException):
        pass

    def fsync(_descriptor: int) -> None:
        if next(counter) == syncs:
            raise Crash

    for syncs in range(20):
        path, counter, asked = tmp_path / str(syncs), count(), ""
        with suppress(Crash), closing(JoiningNodeDirectory(path, fsync)) as new:
            asked = new.incarnation
            new.complete(join_response(4))
        if not is_founded(path):
            with closing(JoiningNodeDirectory(path)) as again:
                again.complete(join_response(4))
        with closing(DataDirectory(path, 4, None)) as directory:
            assert asked in ("", directory.incarnation)
            assert (directory.is_founder, directory.open_partitions) == (False, [])
            assert load_keys(path).is_closed
    assert next(counter) < syncs, "the last round must run to the end"


# Whom the others believe


def refused(judge: DataDirectory, peer: DataDirectory) -> int:
    """Why `judge` turns `peer` away; 0 when it does not."""
    answer = admit(judge, own_identity(peer, "h:1"))
    return answer.code if answer is not None else 0


def test_a_repaired_node_takes_the_place_of_the_lost_one(tmp_path: Path) -> None:
    judge = opened(tmp_path / "1", 1)
    old = opened(tmp_path / "old", 2)
    assert refused(judge, old) == 0
    judge.record_met(2)
    repaired = opened(tmp_path / "new", 2, repair_ms=1_700)
    assert refused(judge, repaired) == 0
    assert refused(judge, old) == RefusalCode.INCARNATION, "the old directory has come back"
    assert refused(judge, repaired) == 0
    for directory in (judge, old, repaired):
        directory.close()


def test_a_vote_once_earned_is_not_lost_when_a_peer_is_repaired(tmp_path: Path) -> None:
    """The repaired one may never come up: two healthy nodes of three must continue after
    restarts."""
    judge = opened(tmp_path / "1", 1)
    for node in (2, 3):
        judge.remember_peer(node, f"{node:032x}")
        judge.record_met(node)
    judge.remember_peer(2, "ab" * 16, 1_700)
    judge.close()
    judge = opened(tmp_path / "1", 1)
    assert judge.may_vote((1, 2, 3))
    judge.close()


def test_the_last_of_several_repairs_counts(tmp_path: Path) -> None:
    judge = opened(tmp_path / "1", 1)
    first = opened(tmp_path / "a", 2, repair_ms=1_700)
    second = opened(tmp_path / "b", 2, repair_ms=1_800)
    assert refused(judge, first) == 0
    assert refused(judge, second) == 0
    assert refused(judge, first) == RefusalCode.INCARNATION
    judge.close()
    judge = opened(tmp_path / "1", 1)
    assert refused(judge, first) == RefusalCode.INCARNATION, "it is remembered"
    with pytest.raises(IncarnationMismatch, match="copies its replicas"):
        judge.remember_peer(2, first.incarnation, first.generation)
    for directory in (judge, first, second):
        directory.close()


def test_a_judge_that_never_met_the_lost_one_does_not_take_it_later(tmp_path: Path) -> None:
    judge = opened(tmp_path / "1", 1)
    old = opened(tmp_path / "old", 2)
    repaired = opened(tmp_path / "new", 2, repair_ms=1_700)
    assert refused(judge, repaired) == 0
    assert refused(judge, old) == RefusalCode.INCARNATION
    for directory in (judge, old, repaired):
        directory.close()
