"""A log that is copied in passes, without deleting, opens whole or is refused."""

import shutil
from contextlib import closing, contextmanager
from random import Random

import pytest

from cluster.storage.files import DiskFile, DiskStorage
from cluster.storage.log_marks import MARKS_FILE, open_marks
from cluster.storage.records import HardState
from cluster.storage.wal import Wal
from cluster.storage.wal_errors import WalDamaged
from tests.unit.storage.wal_kit import SMALL, append, extend, forget, state, sync

pytestmark = pytest.mark.extended


@pytest.fixture(autouse=True)
def _without_syncs(monkeypatch):
    monkeypatch.setattr(DiskFile, "sync", lambda _: None)
    monkeypatch.setattr(DiskStorage, "sync_directory", lambda _: None)


@contextmanager
def _opened(folder, *, has_marks=True):
    with (
        closing(DiskStorage(str(folder))) as storage,
        closing(open_marks(folder)) as marks,
        closing(Wal.open(storage, SMALL, marks=marks if has_marks else None)) as wal,
    ):
        yield wal


def _release(wal, kept):
    forget(wal, wal.last_sequence_before(keep_bytes=kept * SMALL.segment_bytes))
    wal.plan_release()
    wal.release()


def _work(wal, random):
    for _ in range(random.choice([2, 10, 20, 40])):
        group = wal.group(random.randint(1, 3))
        if not group.hard_state.term or random.random() < 0.2:
            group.set_hard_state(HardState(group.hard_state.term + 1, 2, group.commit))
            if group.last_index > group.base_index:
                group.truncate_from(group.last_index)
        append(group, 1, term=group.hard_state.term, nbytes=random.randint(20, 600))
        sync(wal)
        if wal.needs_segment():
            wal.prepare_next_segment()
        if random.random() < 0.2:
            _release(wal, random.randint(1, 4))


def _copy_in_passes(tmp_path, random):
    with _opened(tmp_path / "source") as wal:
        for _ in range(random.randint(2, 4)):
            _work(wal, random)
            shutil.copytree(tmp_path / "source", tmp_path / "copy", dirs_exist_ok=True)
        return tmp_path / "copy", state(wal)


def _files(folder, pattern="wal-*"):
    return {each.name: each.read_bytes() for each in folder.glob(pattern)}


@pytest.mark.parametrize("seed", range(30))
def test_a_copy_has_every_entry_and_vote(tmp_path, seed):
    random = Random(seed)
    copy, expected = _copy_in_passes(tmp_path, random)
    before = _files(copy)
    with _opened(copy) as wal:
        assert state(wal) == expected
        wal.set_stale_aside()
        assert len(_files(copy)) == len(before)
        _work(wal, random)
        expected = state(wal)
    stale = _files(copy, "*.stale")
    assert stale == {name: before[name.removesuffix(".stale")] for name in stale}
    with _opened(copy, has_marks=False) as wal:  # It skips nothing, like earlier releases.
        assert state(wal) == expected
    for name in random.sample(sorted(stale), len(stale) // 2):  # A crash has undone these.
        (copy / name).rename(copy / name.removesuffix(".stale"))
    with _opened(copy) as wal:
        assert state(wal) == expected


@pytest.mark.parametrize("seed", range(30))
def test_a_harmed_copy_is_whole_or_refused_unchanged(tmp_path, seed):
    random = Random(seed)
    copy, expected = _copy_in_passes(tmp_path, random)
    refusals = 0
    for name, data in sorted(_files(tmp_path / "source").items()):
        harmed = shutil.copytree(copy, tmp_path / name)
        end = random.randrange(200)
        (harmed / name).write_bytes(data[:end].ljust(random.choice([0, len(data)]), b"\0"))
        if random.random() < 0.4:
            (harmed / name).unlink()
        before = _files(harmed)
        try:
            with _opened(harmed) as wal:
                assert state(wal) == expected
        except WalDamaged:
            refusals += 1
            assert _files(harmed) == before
    assert refusals


@pytest.mark.parametrize("has_mark", [True, False])
def test_a_log_is_not_skipped_for_the_later_segments_of_another(tmp_path, has_mark):
    """A restored or repaired node begins with segment 1 again."""
    with _opened(tmp_path / "copy") as wal:
        extend(wal, 8)
        _release(wal, 2)
    with _opened(tmp_path / "source") as wal:
        extend(wal, 2)
    shutil.copytree(tmp_path / "source", tmp_path / "copy", dirs_exist_ok=True)
    if not has_mark:
        (tmp_path / "copy" / MARKS_FILE).unlink()
    with pytest.raises(WalDamaged, match="the file is missing"), _opened(tmp_path / "copy"):
        pass
