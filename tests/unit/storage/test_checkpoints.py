"""A state with checkpoints: where a start finds it, and what failures leave."""

import errno
import os
import shutil
from contextlib import closing
from random import Random

import lmdb
import pytest

from cluster.state.errors import CorruptState
from cluster.state.store import Table
from cluster.storage.files import SyncFailed
from cluster.storage.lmdb_store import LmdbStore
from tests.support.failing_sync import FailingSync
from tests.support.torn_states import Trial


def write(store, value, commits=1):
    for _ in range(commits):
        with store.write() as txn:
            txn.put_all(Table.KV, [(b"%d" % key, value * 500) for key in range(40)])


def checkpoint(store):
    store.checkpoints.begin(1)()
    store.checkpoints.end(is_durable=True)


def value_in(path, **options):
    store = LmdbStore(path, boot_id="boot", **options)
    with store.read() as txn:
        (value,) = {value for _, value in txn.scan(Table.KV, b"")}
    store.discard()
    return value[:3]


@pytest.fixture
def store(tmp_path):
    store = LmdbStore(tmp_path / "state", boot_id="boot")
    write(store, b"old")
    checkpoint(store)
    write(store, b"new", 5)
    return store


@pytest.mark.parametrize("seed", range(100, 104))
def test_any_mix_of_unsynced_blocks_returns_to_the_checkpoint(tmp_path, seed):
    Trial(tmp_path / "state", seed).run()


def test_so_does_a_file_in_the_newest_format_of_lmdb(tmp_path):
    lmdb.open(str(tmp_path / "state"), lib_version=1).close()
    (tmp_path / "state" / "clean").touch()
    Trial(tmp_path / "state", 1).run()


def test_a_kill_returns_to_the_checkpoint_under_the_same_boot_id(store):
    store.discard()
    assert value_in(store.path) == b"old"
    assert sorted(os.listdir(store.path)) == ["checkpoint", "data.mdb", "lock.mdb"]


def test_a_clean_stop_ends_with_one(store):
    store.close()
    assert value_in(store.path) == b"new"


def test_pages_are_reused_after_a_checkpoint(store):
    sizes = []
    for _ in range(12):
        checkpoint(store)
        write(store, b"new", 3)
        assert store.checkpoints.written_bytes >= 3 * 40 * 1000
        sizes.append(store.used_bytes)
    store.discard()
    assert sizes[-1] == sizes[4]


def test_after_a_failed_sync_nothing_is_published(store):
    store._env = FailingSync(store._env)
    for _ in range(2):
        with pytest.raises(SyncFailed):
            store.checkpoints.begin(2)()
        store.checkpoints.end(is_durable=False)
    store.close()
    assert value_in(store.path) == b"old"


@pytest.mark.parametrize("is_written", [False, True])
def test_without_space_both_versions_stay_whole(store, monkeypatch, is_written):
    def no_space(_descriptor):
        raise OSError(errno.ENOSPC, "No space left on device")

    former = (store.path / "checkpoint").read_bytes()
    with monkeypatch.context() as patch:
        patch.setattr(os, "fsync", no_space)
        with pytest.raises(OSError, match="No space"):
            store.checkpoints.begin(2)()
    store.checkpoints.end(is_durable=False)
    assert store.checkpoints.index == 1
    write(store, b"bad", 12)
    store.discard()
    if not is_written:
        (store.path / "checkpoint").write_bytes(former)
    assert value_in(store.path) == (b"new" if is_written else b"old")


def test_each_damaged_byte_of_the_record_is_noticed(store):
    store.discard()
    record, data = [(store.path / name).read_bytes() for name in ("checkpoint", "data.mdb")]
    assert len(record) == 512
    flipped = [record[:at] + bytes([record[at] ^ 1]) + record[at + 1 :] for at in range(512)]
    for damaged in (b"", bytes(512), record[:-1], record + b"\n", *flipped):
        (store.path / "checkpoint").write_bytes(damaged)
        with pytest.raises(CorruptState, match="checkpoint does not match"):
            value_in(store.path)
    assert (store.path / "data.mdb").read_bytes() == data


def test_an_older_data_file_is_refused(store, tmp_path):
    shutil.copyfile(store.path / "data.mdb", tmp_path / "older")
    write(store, b"end")
    store.close()
    shutil.copyfile(tmp_path / "older", store.path / "data.mdb")
    with pytest.raises(CorruptState, match="older than its checkpoint"):
        value_in(store.path)


@pytest.mark.nightly(after=2)
@pytest.mark.parametrize("seed", range(30))
def test_an_older_checkpoint_is_refused_unless_its_rows_are_intact(store, tmp_path, seed):
    def change():
        with store.write() as txn:
            for _ in range(random.choice([1, 1, 3, 30])):
                txn.put(Table.KV, b"%d" % random.randrange(40), random.randbytes(3000))
        if random.random() < 0.5:
            checkpoint(store)

    def rows_of(state):
        assert state.check_pages(None) is None
        with state.read() as txn:
            return list(txn.scan(Table.KV, b""))

    random, copy, refusals = Random(seed), tmp_path / "copy", 0
    for _ in range(40):
        change()
    checkpoint(store)
    expected = rows_of(store)
    shutil.copytree(store.path, copy)
    while refusals < 5:
        change()
        shutil.copyfile(store.path / "data.mdb", copy / "data.mdb")
        try:
            opened = LmdbStore(copy, boot_id="boot")
        except CorruptState:
            refusals += 1
            assert (copy / "data.mdb").read_bytes() == (store.path / "data.mdb").read_bytes()
        else:
            assert rows_of(opened) == expected
            opened.discard()
    store.discard()


def test_a_copy_is_rolled_back_and_its_source_stays(store, tmp_path):
    store.discard()
    source = store.path / "data.mdb"
    before = source.read_bytes()
    assert value_in(tmp_path / "copy", source=source) == b"old"
    assert source.read_bytes() == before


def test_buffers_are_freed_only_when_nothing_needs_the_environment(store):
    assert not store.free_buffers()
    store.checkpoints.begin(2)()
    assert not store.free_buffers()
    store.checkpoints.end(is_durable=True)
    for use in (store.read, store._copying, lambda: closing(store.pin())):
        with use():
            assert not store.free_buffers()
    before = store._env
    assert store.free_buffers()
    assert store._env is not before
    write(store, b"end", 20)  # Without a pin, these would overwrite the checkpoint.
    store.discard()
    assert value_in(store.path) == b"new"
