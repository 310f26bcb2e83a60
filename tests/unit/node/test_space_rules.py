"""When a repair may delete old files, and the facts from which that is decided."""

import os
import shutil
from contextlib import closing
from dataclasses import replace

import pytest

from cluster.repair.node_quarantine import damaged_folders, delete_set_aside, finish_deletions
from cluster.repair.space_rules import (
    OldFiles,
    SpaceAction,
    VoterReport,
    new_entry_index,
    verified_majority,
    when_space_lacks,
)
from cluster.storage.files import DiskStorage
from cluster.storage.log_marks import MARKS_FILE, marked_sequence, open_marks
from cluster.storage.records import HardState
from cluster.storage.wal import Wal
from cluster.storage.wal_commits import last_commits
from cluster.storage.wal_config import WalConfig
from cluster.storage.wal_format import segment_name

VOTER = VoterReport(True, 5, voter_count=3, last_index=10, applied_index=9, has_entry=True)
FILES = OldFiles(
    lacking_bytes=5, freeable_bytes=5, confirmed=(True, True), may_have_other_writes=False
)


@pytest.mark.parametrize(
    ("changes", "action"),
    [
        ({}, SpaceAction.DELETE),
        ({"lacking_bytes": 0}, SpaceAction.KEEP),
        ({"lacking_bytes": 6}, SpaceAction.KEEP),
        ({"confirmed": (True, False)}, SpaceAction.VERIFY),
        ({"confirmed": (False,), "may_have_other_writes": True}, SpaceAction.VERIFY),
        ({"may_have_other_writes": True}, SpaceAction.ASK_OPERATOR),
    ],
)
def test_when_space_lacks(changes, action):
    assert when_space_lacks(replace(FILES, **changes)) is action


@pytest.mark.parametrize(("voters", "needed"), [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3)])
def test_the_majority_is_one_of_all_voters(voters, needed):
    report = VOTER._replace(voter_count=voters)
    assert verified_majority([report] * needed)
    assert not verified_majority([report] * (needed - 1))


@pytest.mark.parametrize(
    "changes", [{"is_verified": False}, {"configuration_index": 4}, {"applied_index": 8}]
)
def test_a_voter_that_does_not_count(changes):
    assert verified_majority([VOTER, VOTER], 9)
    assert not verified_majority([VOTER, VOTER._replace(**changes)], 9)


def test_the_new_entry_follows_every_log_of_the_majority():
    assert new_entry_index([VOTER]) == 0
    assert new_entry_index([VOTER, VOTER._replace(last_index=12)]) == 13


@pytest.fixture
def log(tmp_path):
    """Entries 1 to 29 in several segments. Terms begin at 10 and 20, and 28 is committed."""
    config = WalConfig(segment_bytes=4000, batch_bytes_max=1000, groups_max=2)
    with (
        closing(DiskStorage(str(tmp_path / "wal"))) as storage,
        closing(open_marks(tmp_path)) as marks,
        closing(Wal.open(storage, config, marks=marks)) as wal,
    ):
        for index in range(1, 30):
            term = 1 + index // 10
            wal.group(0).set_hard_state(HardState(term, 0, index - 1))
            wal.group(0).append(index, term, bytes(300))
            wal.sync_now()
        yield wal.group(0)


@pytest.mark.parametrize("bases", [(), (5, 9, 10), (25,), (15, 29)])
def test_a_log_knows_the_entries_that_it_has_compacted(log, bases):
    for base in bases:
        log.compact(base)
    assert all(log.has_had(index, 1 + index // 10) for index in range(1, 30))
    assert not any(log.has_had(*each) for each in [(10, 1), (20, 2), (30, 3), (5, 4)])


@pytest.mark.usefixtures("log")
@pytest.mark.parametrize("loss", ["end", "marks"])
def test_the_last_commits_need_only_the_end_of_the_log(tmp_path, loss):
    os.truncate(min(tmp_path.glob("wal/*.segment")), 100)
    assert last_commits(tmp_path) == {0: (28, 3)}
    if loss == "end":
        os.truncate(tmp_path / "wal" / segment_name(marked_sequence(tmp_path)), 600)
    else:
        (tmp_path / MARKS_FILE).unlink()
    assert last_commits(tmp_path) is None


def test_a_start_finishes_an_interrupted_deletion(tmp_path, monkeypatch):
    for name in ("damaged-1/state", "wal/damaged-1", "diverged-1"):
        (tmp_path / name).mkdir(parents=True)
    with monkeypatch.context() as crash:
        crash.setattr(shutil, "rmtree", lambda _: None)
        delete_set_aside(damaged_folders(tmp_path))
    assert not damaged_folders(tmp_path)
    finish_deletions(tmp_path)
    assert sorted(each.name for each in tmp_path.rglob("*")) == ["diverged-1", "wal"]
