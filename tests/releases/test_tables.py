"""Releases before 0.5.0 lack the tables of runs, in their states and in their snapshots."""

import resource

import lmdb
import pytest

from cluster.state.errors import CorruptState, StoreFull
from cluster.state.store import LATER_TABLES, Table
from cluster.storage.lmdb_store import LmdbStore, read_copy
from flo import FloClient
from tests.integration.kit import check_replicas_agree, eventually
from tests.releases.record import SMALL_LOG
from tests.support.old_release import PRESENT, MixedCluster

_WRITES_MAX = 200


def leave_without(path, tables):
    """A cleanly closed state with one key, and without free pages."""
    LmdbStore(path, boot_id="boot").close()
    (path / "data.mdb").unlink()
    with lmdb.open(str(path), max_dbs=len(Table)) as env, env.begin(write=True) as txn:
        for table in set(Table) - set(tables):
            database = env.open_db(table.name.lower().encode(), txn=txn)
            if table == Table.KV:
                txn.put(b"key", b"value", db=database)


def check_read(txn):
    assert txn.get(Table.KV, b"key") == b"value"
    assert txn.get(Table.RUNS, b"key") is None
    assert not list(txn.scan(Table.RUNS, b""))


def test_an_old_state_opens_on_a_full_disk_and_gets_the_tables_when_there_is_space(tmp_path):
    leave_without(tmp_path, LATER_TABLES)
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, ((tmp_path / "data.mdb").stat().st_size, hard))
    try:
        store = LmdbStore(tmp_path, boot_id="boot")
        with pytest.raises(StoreFull), store.write() as txn:
            txn.put(Table.RUNS, b"key", b"run")
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    with store.read() as earlier:
        with store.write() as txn:
            txn.put(Table.RUNS, b"key", b"run")
        check_read(earlier)
    with store.read() as txn:
        assert txn.get(Table.RUNS, b"key") == b"run"
    store.close()


def test_a_copy_may_lack_only_the_later_tables(tmp_path):
    leave_without(tmp_path / "old", LATER_TABLES)
    with read_copy(tmp_path / "old" / "data.mdb") as txn:
        check_read(txn)
    leave_without(tmp_path / "damaged", [Table.TXNS])
    with pytest.raises(CorruptState, match="TXNS"), read_copy(tmp_path / "damaged" / "data.mdb"):
        pass


class SmallLogs(MixedCluster):
    def _environment(self, node):
        return {**self.old[node].environment, **SMALL_LOG}

    def restart(self, release, *nodes):
        for node in nodes:
            self.stop(node)
            self.old[node] = release
            self.start(node)

    def snapshots_of(self, node):
        return set((self.directory / f"node-{node}").rglob("*.snapshot"))

    async def send_snapshot_to(self, release, client):
        """Node 3 stays away until the logs of the others lack what it needs."""
        self.stop(3)
        before = self.snapshots_of(3)
        needed = list(self.directory.glob("node-[12]/wal/*.segment"))
        for number in range(_WRITES_MAX):
            if not any(path.exists() for path in needed):
                break
            await client.kv.put("large", b"%900000d" % number)
        assert not any(path.exists() for path in needed)
        self.old[3] = release
        self.start(3)

        async def is_installed():
            rows = [
                (await client.cluster_status(endpoint))["partitions"][0]
                for endpoint in self.endpoints.split(",")
            ]
            return {(row["applied_index"], row["broken"]) for row in rows} == {
                (rows[0]["applied_index"], None)
            }

        await eventually("node 3 has installed a snapshot", is_installed)
        assert self.snapshots_of(3) != before
        await check_replicas_agree(self)


async def test_snapshots_travel_both_ways_and_the_former_release_opens_all(before_runs, tmp_path):
    with SmallLogs(dict.fromkeys((1, 2, 3), before_runs), tmp_path, partitions=1) as cluster:
        async with FloClient(cluster.endpoints) as client:
            await client.kv.put("first", b"of 0.4.0")
            await cluster.send_snapshot_to(PRESENT, client)
            cluster.restart(PRESENT, 1, 2)
            await cluster.send_snapshot_to(before_runs, client)
            cluster.restart(before_runs, 1, 2)
            assert (await client.kv.get("first")).value == b"of 0.4.0"
        await check_replicas_agree(cluster)
