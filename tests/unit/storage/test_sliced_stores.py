"""Nobody gets the state between two slices of a store: no reader, copy, checkpoint or start."""

import shutil
from contextlib import closing, suppress
from random import Random

import pytest

from cluster.comparison.ranges import RowRange, digest_steps
from cluster.partition.replica import Replica
from cluster.primitives.checking import checked_rows
from cluster.primitives.table import new_machine
from cluster.primitives.usage.scan import UsageScan
from cluster.state.errors import CorruptState, StoreFull, StoreMerging
from cluster.state.store import Table
from cluster.state.yield_points import NO_YIELD_POINTS
from cluster.storage.lmdb_store import LmdbStore, read_copy
from cluster.storage.verified_table import VerifiedTable
from tests.property.usage_kit import finish, recount, tracked_sums
from tests.support.builds import interpreted_only
from tests.unit.state.helpers import NAMESPACE, Bench, delete, put

SEEDS = [0, *[pytest.param(seed, marks=pytest.mark.nightly) for seed in range(1, 12)]]


def rows_of(txn):
    return [list(txn.scan(table, b"")) for table in Table]


class Slicing:
    """A replica in the middle of a store, beside one in memory that gets the same entries."""

    def __init__(self, folder, seed=0):
        self.folder, self.rng, self.copies = folder, Random(seed), 0
        self.store = LmdbStore(folder / "state", boot_id="boot")
        self.bench, self.model = Bench(self.store), Bench()
        self.replica = self.bench.replica
        self.replica.may_slice = True
        self.keys = [(b"%d" % at).ljust(self.rng.choice((8, 8, 600, 1000))) for at in range(400)]
        self.bench.rise()
        self.model.rise()
        self.write(300)
        self.replica.flush()
        self.checkpoint()
        self.write(50)
        self.replica.flush()
        self.before = self.applied_rows()
        self.write(900)

    def write(self, count):
        rng = self.rng
        keys = rng.choices(self.keys, k=count)
        batch = [delete(key) if rng.random() < 0.3 else put(key, rng.randbytes(9)) for key in keys]
        assert self.bench.run(*batch) == self.model.run(*batch)

    def applied_rows(self):
        with self.model.read() as txn:
            return rows_of(txn)

    def slice(self):
        """True while the store continues."""
        self.replica.flush_slice(lambda: False)
        return self.replica.sliced is not None

    def begin(self):
        for _ in range(4):
            assert self.slice()

    def checkpoint(self):
        self.store.checkpoints.begin(self.replica.flushed_index)()
        self.store.checkpoints.end(is_durable=True)

    def copy_of_files(self):
        self.copies += 1
        return shutil.copytree(self.store.path, self.folder / str(self.copies))

    def restart(self):
        """Starts from the files as a crash leaves them; returns the entry that they had."""
        with closing(LmdbStore(self.copy_of_files(), boot_id="boot")) as store:
            replica = Replica(store, new_machine())
            index = replica.flushed_index
            for entry in self.bench.log[index:]:
                replica.apply([entry], entry.index)
            assert replica.digest() == self.model.replica.digest()
            replica.abandon()
        return index


@pytest.fixture
def slicing(request, tmp_path):
    made = Slicing(tmp_path, getattr(request, "param", 0))
    yield made
    made.replica.abandon()
    made.store.discard()


@pytest.mark.parametrize("slicing", SEEDS, indirect=True)
def test_entries_are_applied_between_slices_and_a_crash_there_loses_none(slicing):
    replica, slices = slicing.replica, 0
    before, frozen, after = replica.flushed_index, replica.applied_index, slicing.applied_rows()
    while slicing.slice():
        slices += 1
        slicing.write(20)
        with replica.view() as (txn, _):
            assert rows_of(txn) == slicing.applied_rows()
        with slicing.store.read() as txn:
            assert rows_of(txn) == slicing.before
        if slices == 3:
            slicing.checkpoint()
        assert replica.flushed_index == before
        assert slicing.restart() == (before if slices >= 3 else before - 1)
    assert slices > 5
    assert replica.flushed_index == frozen
    with slicing.store.read() as txn:
        assert rows_of(txn) == after
        list(checked_rows(txn))
    slicing.checkpoint()
    assert slicing.restart() == frozen


def test_a_copy_between_slices_has_the_state_before_them(slicing, tmp_path):
    slicing.begin()
    with (tmp_path / "copy").open("wb") as file:
        slicing.store.copy_to(file.fileno())
        with pytest.raises(OSError, match="busy"):
            slicing.store.copy_to(file.fileno())
    with read_copy(tmp_path / "copy") as txn:
        assert rows_of(txn) == slicing.before
        list(checked_rows(txn))
    assert not slicing.store.is_complete


def test_digests_and_long_reads_that_begin_between_slices_outlast_the_store(slicing):
    replica, model = slicing.replica, slicing.model.replica
    slicing.begin()
    replica.freeze_at(replica.applied_index + 1)
    slicing.write(20)
    replica.pin()
    model.pin()
    asked = RowRange(0, 0, 0, b"", 1 << 30)
    digest, rows = model.digest(), slicing.applied_rows()
    *_, of_range = digest_steps(*model.pinned, asked)
    with replica.copy(NO_YIELD_POINTS) as copy:
        while slicing.slice():
            slicing.write(5)
        replica.flush()
        assert rows_of(copy) == rows
    assert list(digest_steps(*replica.pinned, asked, checks_free_pages=True))[-1] == of_range
    while not (found := replica.digest_frozen()):
        pass
    assert found == digest


def test_a_stop_between_slices_stores_the_rest(slicing):
    slicing.begin()
    slicing.write(20)
    slicing.replica.close()
    slicing.store.close()
    assert slicing.restart() == len(slicing.bench.log)


def test_closing_a_failed_replica_takes_no_checkpoint_of_its_slices(slicing):
    slicing.begin()
    slicing.replica.abandon()
    slicing.store.close()
    assert slicing.restart() == slicing.store.checkpoints.index


def test_a_file_with_a_part_of_a_store_counts_as_damaged(slicing, tmp_path):
    slicing.begin()
    data = shutil.copy(slicing.store.path / "data.mdb", tmp_path / "by-hand")
    with read_copy(data) as txn, pytest.raises(CorruptState, match="only a part"):
        list(checked_rows(txn))
    with closing(LmdbStore(tmp_path / "opened", boot_id="boot", source=data)) as store:
        with pytest.raises(CorruptState, match="only a part"):
            Replica(store, new_machine())
        with pytest.raises(CorruptState, match="only a part"):
            store.merge_all()


@pytest.mark.parametrize("table", [Table.RUNS, Table.RUN_ROWS, Table.LISTED])
def test_runs_count_as_keys_do(tmp_path, table):
    with closing(LmdbStore(tmp_path, boot_id="boot")) as store:
        with store.write() as txn:
            txn.put(table, b"run", bytes(100_000))
        assert store.key_bytes > 100_000


def test_a_state_without_a_checkpoint_is_stored_in_one_commit(tmp_path):
    with closing(LmdbStore(tmp_path, boot_id="boot")) as store:
        bench = Bench(store)
        bench.replica.may_slice = True
        bench.run(put(b"key", bytes(2 << 20)))
        assert not bench.replica.needs_slices
        bench.replica.abandon()


@pytest.mark.parametrize("slicing", SEEDS, indirect=True)
def test_the_sums_of_a_namespace_follow_a_sliced_store(slicing):
    replica = slicing.replica
    scan = replica.meter.last = finish(UsageScan(0, 0, frozenset([NAMESPACE])), replica)
    before = sum(scan.totals[NAMESPACE])
    while slicing.slice():
        slicing.write(20)
        assert sum(scan.totals[NAMESPACE]) == before
    assert sum(scan.totals[NAMESPACE]) != before
    assert tracked_sums(scan) == recount(replica, scan)


@interpreted_only("it replaces a method")
@pytest.mark.parametrize("has_space_for_parts", [False, True])
def test_a_full_disk_between_slices_loses_nothing(slicing, monkeypatch, has_space_for_parts):
    replica, put_all = slicing.replica, VerifiedTable.put_all

    def refuse(table, rows):
        if not (has_space_for_parts and all(key.startswith(b"pending/") for key, _ in rows)):
            raise StoreFull
        put_all(table, rows)

    slicing.begin()
    slicing.write(20)
    frozen = replica.sliced.index
    with monkeypatch.context() as full:
        full.setattr(VerifiedTable, "put_all", refuse)
        with pytest.raises(StoreFull):
            slicing.slice()
        assert not replica.needs_slices
        with pytest.raises(StoreFull):
            replica.flush()
        assert replica.digest() == slicing.model.replica.digest()
    assert (replica.flushed_index == frozen) == has_space_for_parts
    slicing.checkpoint()
    assert slicing.restart() == replica.flushed_index
    while replica.flushed_index < replica.applied_index:
        with suppress(StoreMerging):
            replica.flush()
    with slicing.store.read() as txn:
        assert rows_of(txn) == slicing.applied_rows()
    assert replica.can_slice


@interpreted_only("it replaces a method")
@pytest.mark.parametrize("slicing", SEEDS, indirect=True)
def test_slices_give_their_space_back_if_the_rest_does_not_fit(slicing, monkeypatch):
    replica, file = slicing.replica, slicing.store.path / "data.mdb"
    scan = replica.meter.last = finish(UsageScan(0, 0, frozenset([NAMESPACE])), replica)
    size = file.stat().st_size
    while file.stat().st_size == size:
        assert slicing.slice()
    slicing.write(20)

    def refuse(*_):
        raise StoreFull

    def size_after_failure():
        with monkeypatch.context() as full, pytest.raises(StoreFull):  # noqa: PT012
            full.setattr(VerifiedTable, "put_all", refuse)
            replica.flush()
        assert replica.digest() == slicing.model.replica.digest()
        assert slicing.restart() == slicing.store.checkpoints.index
        return file.stat().st_size

    assert size_after_failure() > size, "the checkpoint is older"
    slicing.checkpoint()
    with replica.copy(NO_YIELD_POINTS) as copy:
        assert size_after_failure() > size, "the state is being read"
        assert rows_of(copy) == slicing.applied_rows()
    assert size_after_failure() == size
    replica.flush()
    with slicing.store.read() as txn:
        assert rows_of(txn) == slicing.applied_rows()
        list(checked_rows(txn))
    assert tracked_sums(scan) == recount(replica, scan)
    slicing.checkpoint()
    assert slicing.restart() == replica.applied_index


def test_slices_can_be_undone_if_they_began_during_a_checkpoint(slicing):
    store = slicing.store
    write = store.checkpoints.begin(slicing.replica.flushed_index)
    slicing.begin()
    write()
    store.checkpoints.end(is_durable=True)
    slicing.replica.abandon()
    assert store.undo_slices()
    with store.read() as txn:
        assert rows_of(txn) == slicing.before


def test_a_checkpoint_that_fails_between_slices_can_be_repeated(slicing):
    slicing.begin()
    slicing.store.checkpoints.begin(slicing.replica.flushed_index)
    slicing.store.checkpoints.end(is_durable=False)
    assert slicing.slice()
    slicing.checkpoint()
    assert slicing.restart() == slicing.replica.flushed_index


def test_slices_make_no_checkpoint_due_in_a_state_that_once_had_pending_changes(slicing):
    slicing.store._merge_count = 1
    slicing.checkpoint()
    slicing.begin()
    assert not slicing.replica.merge_needs_checkpoint
