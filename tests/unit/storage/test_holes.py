"""Free pages go back to the file system, and no version that is in use loses one."""

import shutil
from dataclasses import replace
from hashlib import blake2b
from random import Random

import pytest

from cluster.primitives.checking import checked_rows
from cluster.state.checksum import seal
from cluster.state.errors import CorruptState
from cluster.state.store import Table
from cluster.storage.files import DiskStorage
from cluster.storage.lmdb_store import LmdbStore, read_copy
from cluster.storage.log_marks import open_marks
from cluster.storage.records import HardState
from cluster.storage.wal import Wal
from cluster.storage.wal_config import WalConfig
from tests.support.systems import linux_only


def opened(path):
    return LmdbStore(path, boot_id="boot")


@pytest.fixture
def store(tmp_path):
    store = opened(tmp_path / "state")
    yield store
    store.close()


def change(store, rows, rng, count=40):
    with store.write() as txn:
        for _ in range(count):
            key = b"%d" % rng.randrange(400)
            if rows.pop(key, None) is not None and rng.random() < 0.6:
                txn.delete(Table.POSTS, key)
            else:
                rows[key] = seal(key, rng.randbytes(rng.choice((50, 900, 30_000))))
                txn.put(Table.POSTS, key, rows[key])


def checkpoint(store):
    store.checkpoints.begin(1)()
    store.checkpoints.end(is_durable=True)


def content(reading):
    with reading as txn:
        list(checked_rows(txn))
        return dict(txn.scan(Table.POSTS, b""))


@linux_only
@pytest.mark.parametrize("seed", range(3))
def test_holes_spare_the_state_and_its_checkpoint(store, tmp_path, seed):
    rng, rows = Random(seed), {}
    for step in range(30):
        change(store, rows, rng)
        if not step or rng.random() < 0.3:
            checkpoint(store)
            durable = dict(rows)
        store.holes.punch(lambda: rng.random() < 0.98)
        assert content(store.read()) == rows
        if step % 10 == 9:
            crashed = opened(shutil.copytree(store.path, tmp_path / f"crashed-{step}"))
            assert content(crashed.read()) == durable
            crashed.discard()
    with store.write() as txn:
        for key in rows:
            txn.delete(Table.POSTS, key)
    checkpoint(store)
    for _ in range(2):  # The first ends a pass that has begun.
        assert store.holes.punch(lambda: True)
    assert (store.path / "data.mdb").stat().st_blocks * 512 < store.used_bytes // 10


@linux_only
def test_scattered_pages_are_freed_in_few_steps_even_without_time(store):
    keys = [b"%04d" % number for number in range(1200)]
    with store.write() as txn:
        txn.put_all(Table.POSTS, [(key, seal(key, bytes(3000))) for key in keys])
    with store.write() as txn:
        for key in keys[::2]:
            txn.delete(Table.POSTS, key)
    checkpoint(store)
    assert [store.holes.punch(lambda: False) for _ in range(3)] == [False, False, True]
    assert list(content(store.read())) == keys[1::2]


@linux_only
def test_a_pinned_state_has_the_same_copy_each_time(store, tmp_path):
    rng, rows = Random(0), {}
    change(store, rows, rng, 1000)
    pinned, expected = store.pin(), dict(rows)
    measured, copy = pinned.measure().result(), b""
    while piece := pinned.read(500_000):
        copy += piece
        change(store, rows, rng)
        checkpoint(store)
        store.holes.punch(lambda: True)
    assert measured == (len(copy), blake2b(copy, digest_size=16).digest())
    (tmp_path / "copy").write_bytes(copy)
    assert content(read_copy(tmp_path / "copy")) == expected
    assert pinned.read(10) == copy[:10]  # The store has to end this copy when it closes.


def test_a_damaged_state_is_not_offered(store):
    change(store, rows := {}, Random(0))
    data = store.path / "data.mdb"
    with data.open("r+b") as file:
        file.seek(data.read_bytes().index(max(rows.values(), key=len)) + 100)
        file.write(b"damage")
    assert isinstance(store.pin().measure().exception(), CorruptState)


def test_the_first_start_with_smaller_segments_frees_the_end_of_the_log(tmp_path):
    large = WalConfig(segment_bytes=1 << 20, batch_bytes_max=4096, groups_max=2)
    small = replace(large, segment_bytes=8192)
    for term, config in enumerate((large, small, small)):
        storage = DiskStorage(str(tmp_path / "wal"))
        marks = None if config is large else open_marks(tmp_path)
        wal = Wal.open(storage, config, marks=marks)
        assert wal.group(0).hard_state.term == term
        wal.group(0).set_hard_state(HardState(term + 1, 0, 0))
        wal.sync_now()
        wal.prepare_next_segment()
        for each in filter(None, (wal, storage, marks)):
            each.close()
    assert sum(each.stat().st_size for each in tmp_path.rglob("*.segment")) < 3 * 8192
