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


def test_an_entry_over_the_limit_is_read_without_the_next_batch(wal):
    write(wal, 6)
    assert calls_of("pread", lambda: wal.group(0).entries(1, 4, 1000)) == 2, "header and payload"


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
    assert not wal.has_room(LARGE)
    assert storage.list() == names
    monkeypatch.undo()
    wal.prepare_next_segment()
    assert wal.has_room(LARGE)
