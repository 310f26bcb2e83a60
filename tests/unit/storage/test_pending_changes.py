"""A state whose changes are merged in steps is whole at each step, also after a crash."""

import os
import shutil
from contextlib import suppress
from random import Random

import pytest

from cluster.levels import NEWEST
from cluster.partition.replica import Replica
from cluster.primitives.checking import checked_rows
from cluster.primitives.table import new_machine
from cluster.restore.salvage.partitions import SalvageSource, salvage
from cluster.restore.states import ScratchPartitionStores
from cluster.state.errors import StoreFull, StoreMerging
from cluster.state.store import Table
from cluster.state.yield_points import NO_YIELD_POINTS
from cluster.storage.lmdb_store import LmdbStore
from tests.unit.state.helpers import START_MS, commands_entry, delete, level_entry, put


def checkpoint(store):
    store.checkpoints.begin(1)()
    store.checkpoints.end(is_durable=True)


@pytest.fixture(params=[0, *[pytest.param(n, marks=pytest.mark.nightly) for n in range(1, 6)]])
def merging(request, tmp_path):
    """A store with pending changes, and the digest of its state."""
    rng, store = Random(request.param), LmdbStore(tmp_path / "state", boot_id="boot")
    keys = [(b"%d" % number).ljust(rng.choice((8, 8, 600, 1000))) for number in range(300)]
    replica = Replica(store, new_machine())
    first = commands_entry(2, START_MS, *[put(key, b"old") for key in keys[:200]])
    replica.apply([level_entry(1, NEWEST), first], 2)
    replica.flush()
    changes = [rng.choice((put(key, b"new"), delete(key))) for key in rng.choices(keys, k=600)]
    replica.apply([commands_entry(3, START_MS, *changes)], 3)
    digest = replica.digest()
    with replica.view() as (overlay, _):
        replica.abandon()
    store.write_pending(overlay, NO_YIELD_POINTS)
    yield store, digest
    store.discard()


def test_each_step_and_each_crash_leave_the_same_state(merging, tmp_path, monkeypatch):
    (store, digest), steps, free = merging, 0, []

    def statvfs(_path):
        available = free.pop() if free else 0
        return os.statvfs_result((1, 1, 100, available, available, 0, 0, 0, 0, 255))

    monkeypatch.setattr(os, "statvfs", statvfs)
    replica = Replica(store, new_machine())
    while store.is_merging:
        assert replica.merge_needs_checkpoint
        checkpoint(store)
        free[:], steps = [100, 100], steps + 1  # Space for one part.
        with suppress(StoreMerging):
            replica.flush()
        assert replica.digest() == digest
        crashed = LmdbStore(shutil.copytree(store.path, tmp_path / str(steps)), boot_id=None)
        restarted = Replica(crashed, new_machine())
        assert (restarted.flushed_index, restarted.digest()) == (3, digest)
        restarted.close()
        assert not crashed.is_merging
        for each in (store, crashed):
            with each.read() as txn:
                list(checked_rows(txn))
        crashed.discard()
    assert steps > 2
    replica.abandon()


def test_the_last_step_gets_its_checkpoint_even_after_a_failed_write(merging):
    store, _ = merging
    checkpoint(store)
    assert store.merge_some()
    with suppress(StoreFull), store.write():
        raise StoreFull
    assert store.merge_needs_checkpoint
    checkpoint(store)
    assert not store.merge_needs_checkpoint


def test_it_has_no_snapshot_but_can_be_restored_and_salvaged(merging, tmp_path):
    store, digest = merging
    with (tmp_path / "copy").open("wb") as file, pytest.raises(OSError, match="in steps"):
        store.copy_to(file.fileno())
    with store.read() as txn:
        rows = sum(1 for table in Table if table for _ in txn.scan(table, b""))
    data = store.path / "data.mdb"
    with ScratchPartitionStores(tmp_path / "restored", 1) as states:
        assert states.add(0, data, check=True).digest() == digest
        assert not states.stores[0].is_merging
        salvaged = salvage(
            states, 0, SalvageSource(data, None, NEWEST, lambda _: ()), lambda _: None
        )
        assert (salvaged.entry, salvaged.rows, salvaged.lost) == (3, rows, [])
