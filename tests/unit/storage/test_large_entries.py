"""A log under large writes reads and writes no more than it must."""

import errno
import os

import pytest

from cluster.storage.files import DiskStorage
from cluster.storage.wal import Wal
from cluster.storage.wal_config import WalConfig
from tests.unit.storage.wal_kit import append, sync

LARGE = 512 << 10
CONFIG = WalConfig(segment_bytes=8 << 20, tail_bytes=1 << 20)


@pytest.fixture
def storage(tmp_path):
    storage = DiskStorage(str(tmp_path))
    yield storage
    storage.close()


@pytest.fixture
def wal(storage):
    wal = Wal.open(storage, CONFIG)
    yield wal
    wal.close()


def write(wal, count, nbytes=LARGE):
    for _ in range(count):
        append(wal.group(0), 1, nbytes=nbytes)
        sync(wal)


def calls_of(name, action):
    """How often `action` calls a function of `os`."""
    calls, real = [], getattr(os, name)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, name, lambda *arguments: calls.append(1) or real(*arguments))
        action()
    return len(calls)


def fail_to_reserve(monkeypatch, code):
    def allocate(*_):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "posix_fallocate", allocate, raising=False)


def test_unapplied_entries_stay_in_memory_up_to_three_tails(wal):
    log = wal.group(0)
    log.note_applied(0)
    write(wal, 5)
    assert not calls_of("pread", lambda: log.entries(1, 6))
    write(wal, 1)
    assert calls_of("pread", lambda: log.entries(1, 2))
    assert not calls_of("pread", lambda: log.entries(2, 7))
    log.note_applied(6)
    assert calls_of("pread", lambda: log.entries(5, 6))


def bytes_read(action):
    counts, real = [], os.pread
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "pread", lambda *given: counts.append(given[1]) or real(*given))
        action()
    return sum(counts)


def test_an_entry_over_the_limit_is_read_without_the_next_one(wal):
    write(wal, 6)
    assert bytes_read(lambda: wal.group(0).entries(1, 4, 1000)) == LARGE


@pytest.mark.parametrize("groups_in_a_batch", [1, 64])
def test_all_groups_together_read_the_log_once(storage, groups_in_a_batch):
    config = WalConfig(segment_bytes=8 << 20, tail_bytes=0)
    wal = Wal.open(storage, config)
    for count in range(64 * 5):
        append(wal.group(count % 64), 1, nbytes=1000)
        if (count + 1) % groups_in_a_batch == 0:
            sync(wal)
    written = [wal.group(each).entries(1, 6) for each in range(64)]
    wal.close()
    wal, found = Wal.open(storage, config), []
    nbytes = bytes_read(lambda: found.extend(wal.group(each).entries(1, 6) for each in range(64)))
    wal.close()
    assert (nbytes, found) == (64 * 5 * 1000, written)


def test_entries_in_successive_batches_take_one_read(storage):
    wal = Wal.open(storage, WalConfig(segment_bytes=8 << 20, tail_bytes=0))
    write(wal, 20, nbytes=50)
    assert calls_of("pread", lambda: wal.group(0).entries(1, 21)) == 1
    wal.close()


def test_a_segment_for_large_batches_is_not_filled_and_keeps_them(wal, storage):
    write(wal, 25)
    assert not calls_of("pwrite", wal.prepare_next_segment)
    write(wal, 10)
    written = wal.group(0).entries(1, 36)
    wal.close()
    again = Wal.open(storage, CONFIG)
    assert again.group(0).entries(1, 36) == written
    again.close()


def test_a_segment_is_filled_when_batches_are_small_again(wal):
    write(wal, 25)
    write(wal, 64, nbytes=100)
    assert calls_of("pwrite", wal.prepare_next_segment)


def test_a_segment_is_filled_where_space_cannot_be_reserved(wal, monkeypatch):
    write(wal, 25)
    fail_to_reserve(monkeypatch, errno.EOPNOTSUPP)
    assert calls_of("pwrite", wal.prepare_next_segment)


def test_no_space_to_reserve_is_a_full_disk(wal, storage, monkeypatch):
    write(wal, 30)
    names = storage.list()
    fail_to_reserve(monkeypatch, errno.ENOSPC)
    wal.prepare_next_segment()
    assert not wal.has_capacity(LARGE)
    assert storage.list() == names
    monkeypatch.undo()
    wal.prepare_next_segment()
    assert wal.has_capacity(LARGE)
