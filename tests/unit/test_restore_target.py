"""A restore changes no file in its target that it has not written itself."""

import os
from contextlib import suppress

import pytest

from cluster.restore.node_files import FOUNDING
from cluster.restore.staging import StagingDirectory
from flo._backup.files import BackupError
from tests.backup.restore_kit import files_of, refusal


@pytest.mark.parametrize("name", ["mine", "node-1/mine", "node-2/mine", "other/restore.part"])
@pytest.mark.parametrize("is_resumed", [False, True])
def test_a_target_with_other_files_is_refused(tmp_path, name, is_resumed):
    if is_resumed:
        with StagingDirectory(tmp_path, ["node-1"]):
            pass
    (tmp_path / name).parent.mkdir(exist_ok=True)
    (tmp_path / name).touch()
    before = files_of(tmp_path)
    with pytest.raises(BackupError, match="not empty"), StagingDirectory(tmp_path, ["node-1"]):
        pass
    assert files_of(tmp_path) == before


def test_an_empty_folder_is_not_taken_for_one_of_an_earlier_attempt(tmp_path):
    (tmp_path / "node-2").mkdir()
    with pytest.raises(BackupError, match="not empty"), StagingDirectory(tmp_path, ["node-1"]):
        pass


def test_two_restores_do_not_share_a_target(tmp_path):
    second = StagingDirectory(tmp_path, [""])
    with StagingDirectory(tmp_path, [""]), pytest.raises(BackupError, match="another"), second:
        pass


def test_a_failure_leaves_the_directory_that_was_there(tmp_path):
    with suppress(BackupError), StagingDirectory(tmp_path, ["node-1"]):
        raise BackupError("damaged")
    assert os.listdir(tmp_path) == []


def test_a_finished_restore_is_neither_deleted_nor_taken_for_another(tmp_path):
    with StagingDirectory(tmp_path, [""]) as staging:
        staging.begin("backup")
        staging.finish("asked", ["report"])
    with pytest.raises(BackupError, match="almost"), StagingDirectory(tmp_path, [""]) as staging:
        staging.finished("something else")
    with StagingDirectory(tmp_path, [""]) as staging:
        assert staging.finished("asked") == ["report"]


@pytest.mark.parametrize(
    ("target", "is_mount", "is_node"),
    [("new", False, True), ("new", True, False), ("state/new", True, True), ("", True, True)],
)
def test_a_target_within_the_source_is_refused(tmp_path, monkeypatch, target, is_mount, is_node):
    """Only a node's mounted volume may have it, and only at its top."""
    monkeypatch.setattr(os.path, "ismount", lambda _: is_mount)
    (tmp_path / "source").mkdir()
    (tmp_path / "source" / (FOUNDING if is_node else "backup")).touch()
    (tmp_path / "link").symlink_to("source")
    for source, parent in (("source", "link"), ("link", "source")):
        options = ("--data-dir", tmp_path / parent / target)
        assert "is within" in refusal(tmp_path / source, *options, exit_code=2)
