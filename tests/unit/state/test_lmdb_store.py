"""Behaviour specific to LMDB: which content survives a crash, a full disk, damaged files."""

from __future__ import annotations

import errno
import logging
import os
import resource
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import lmdb
import pytest

from cluster.partition.replica import Replica
from cluster.primitives.table import new_machine
from cluster.state.errors import CorruptState, StoreFull
from cluster.state.store import Table
from cluster.storage.files import DiskFailed, SyncFailed
from cluster.storage.lmdb_store import LmdbStore
from flo._util.system import read_boot_id
from tests.support.failing_sync import FailingSync
from tests.support.processes import child_environment
from tests.support.systems import linux_only
from tests.unit.state.helpers import START_MS, Bench, commands_entry, put

if TYPE_CHECKING:
    from collections.abc import Callable

BOOT = "11111111-boot"
NEXT_BOOT = "22222222-boot"


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "partition" / "state"


def write(store: LmdbStore, value: bytes = b"value") -> None:
    with store.write() as txn:
        txn.put(Table.KV, b"key", value)


def value_in(store: LmdbStore) -> bytes | None:
    with store.read() as txn:
        return txn.get(Table.KV, b"key")


def written(path: Path, boot_id: str | None, *, stop: Callable[[LmdbStore], None]) -> None:
    """A process writes, then ends in some way."""
    store = LmdbStore(path, boot_id=boot_id)
    write(store)
    stop(store)


def crash(store: LmdbStore) -> None:
    """The process is gone: LMDB is closed for it, and nothing else of a clean stop happens."""
    store._env.close()  # there is no public way to die


def value_after(path: Path, boot_id: str | None) -> bytes | None:
    store = LmdbStore(path, boot_id=boot_id)
    found = value_in(store)
    crash(store)
    return found


class TestTrust:
    def test_content_survives_a_clean_stop_and_a_reboot(self, path: Path) -> None:
        for boot_id in (BOOT, NEXT_BOOT, None):
            written(path, BOOT, stop=LmdbStore.close)
            assert value_after(path, boot_id) == b"value"

    def test_content_survives_a_process_crash(self, path: Path) -> None:
        written(path, BOOT, stop=crash)
        assert value_after(path, BOOT) == b"value"
        assert value_after(path, BOOT) == b"value"

    def test_content_is_discarded_after_a_crash_and_a_reboot(
        self, path: Path, caplog: pytest.LogCaptureFixture
    ) -> None:
        written(path, BOOT, stop=crash)
        with caplog.at_level(logging.WARNING):
            assert value_after(path, NEXT_BOOT) is None
        assert len(caplog.records) == 1
        assert str(path) in caplog.text

    @pytest.mark.parametrize(("before", "after"), [(BOOT, None), (None, BOOT), (None, None)])
    def test_content_is_discarded_after_a_crash_without_a_boot_id(
        self, path: Path, before: str | None, after: str | None
    ) -> None:
        written(path, before, stop=crash)
        assert value_after(path, after) is None

    def test_first_write_removes_the_clean_mark(self, path: Path) -> None:
        written(path, BOOT, stop=LmdbStore.close)
        written(path, BOOT, stop=crash)
        assert value_after(path, NEXT_BOOT) is None

    def test_content_survives_a_crash_after_reads_only(self, path: Path) -> None:
        written(path, BOOT, stop=LmdbStore.close)
        assert value_after(path, NEXT_BOOT) == b"value"
        assert value_after(path, BOOT) == b"value"

    def test_emptied_content_does_not_come_back(self, path: Path) -> None:
        written(path, BOOT, stop=crash)
        assert value_after(path, NEXT_BOOT) is None
        assert value_after(path, BOOT) is None

    def test_crash_during_discarding_discards_again(self, path: Path) -> None:
        written(path, BOOT, stop=crash)
        (path / "lock.mdb").unlink()
        assert value_after(path, NEXT_BOOT) is None

    def test_an_emptied_store_serves_again(self, path: Path) -> None:
        written(path, BOOT, stop=crash)
        written(path, NEXT_BOOT, stop=crash)
        assert value_after(path, NEXT_BOOT) == b"value"

    def test_boot_id_of_this_system_is_readable(self) -> None:
        assert read_boot_id() == read_boot_id()


class TestFullDisk:
    MAP_BYTES = 512 * 1024

    def test_a_full_map_drops_the_transaction_and_the_store_goes_on(self, path: Path) -> None:
        store = LmdbStore(path, growth_bytes=self.MAP_BYTES, boot_id=BOOT)
        write(store)

        def overfill() -> None:
            with store.write() as txn:
                txn.put(Table.KV, b"key", b"other")
                for number in range(self.MAP_BYTES // 4096):
                    txn.put(Table.KV, b"%d" % number, bytes(4096))

        for _ in range(3):
            with pytest.raises(StoreFull, match="has outgrown its memory map"):
                overfill()
            assert value_in(store) == b"value"
        write(store, b"new")
        assert value_in(store) == b"new"
        store.close()
        assert value_after(path, NEXT_BOOT) == b"new"

    def test_a_replica_repeats_what_did_not_fit(self, path: Path) -> None:
        store = LmdbStore(path, growth_bytes=self.MAP_BYTES, boot_id=BOOT)
        replica = Replica(store, new_machine())
        small = commands_entry(1, START_MS, put(b"a", b"1"))
        large = commands_entry(2, START_MS, put(b"b", bytes(self.MAP_BYTES)))
        replica.apply([small], 1)
        replica.flush()
        replica.apply([large], 2)
        digest = replica.digest()
        for _ in range(2):
            with pytest.raises(StoreFull):
                replica.flush()
            assert (replica.applied_index, replica.flushed_index) == (2, 1)
            assert replica.digest() == digest
        replica.close()
        store.close()
        roomier = LmdbStore(path, growth_bytes=8 * self.MAP_BYTES, boot_id=BOOT)
        replica = Replica(roomier, new_machine())
        assert replica.apply([large], 2) == [[(0, 2)]]
        replica.flush()
        assert (replica.flushed_index, replica.digest()) == (2, digest)
        replica.close()
        roomier.close()

    def test_a_disk_that_takes_no_more_bytes(self, path: Path) -> None:
        """The operating system refuses the writes of a commit: first a part, then all."""
        store = LmdbStore(path, boot_id=BOOT)
        write(store)
        soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(resource.RLIMIT_FSIZE, (200_000, hard))
        try:
            for _ in range(3):
                with pytest.raises(StoreFull, match="Free space on this disk"):
                    write(store, bytes(300_000))
                assert value_in(store) == b"value"
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
        write(store, bytes(300_000))
        assert value_in(store) == bytes(300_000)
        store.close()


class TestReaders:
    def test_space_is_reused_between_reads(self, path: Path) -> None:
        """A permanent reader would make every commit use new pages until the map is full."""
        store = LmdbStore(path, growth_bytes=TestFullDisk.MAP_BYTES, boot_id=BOOT)
        for number in range(500):
            write(store, b"%d" % number * 400)
            assert value_in(store) == b"%d" % number * 400
        store.close()

    def test_replica_closes_its_read_transaction_before_storing(self, path: Path) -> None:
        """A replica otherwise keeps a read transaction open all the time."""
        store = LmdbStore(path, growth_bytes=TestFullDisk.MAP_BYTES, boot_id=BOOT)
        bench = Bench(store)
        for number in range(500):
            bench.run(put(b"a", b"%d" % number * 400))
            bench.replica.flush()
            assert bench.value(b"a") == b"%d" % number * 400
        bench.replica.close()
        store.close()


class TestDamage:
    def test_files_that_are_not_lmdb(self, path: Path) -> None:
        written(path, BOOT, stop=LmdbStore.close)
        (path / "data.mdb").write_bytes(b"no database" * 4096)
        with pytest.raises(CorruptState, match=str(path)):
            LmdbStore(path, boot_id=BOOT)

    def test_a_flipped_byte_in_the_file(self, path: Path) -> None:
        bench = Bench(LmdbStore(path, boot_id=BOOT))
        bench.run(put(b"a", b"a value to be found in the file"))
        bench.replica.close()
        bench.store.close()
        content = (path / "data.mdb").read_bytes()
        assert content.count(b"to be found") >= 1
        (path / "data.mdb").write_bytes(content.replace(b"to be found", b"to be fount"))
        store = LmdbStore(path, boot_id=BOOT)
        bench = Bench(store)
        with pytest.raises(CorruptState, match="KV"):
            bench.get(b"a")
        bench.replica.abandon()
        store.close()

    def test_lmdb_errors_are_raised_as_corrupt_state(self, path: Path) -> None:
        class Damaged:
            """A cursor."""

            def get(self, _key: bytes) -> bytes | None:
                raise lmdb.CorruptedError("for this test")

        store = LmdbStore(path, boot_id=BOOT)
        bench = Bench(store)
        bench.run(put(b"a", b"1"))
        bench.restart()
        bench.get(b"a")
        bench.replica._changes._below._reads._opened[Table.KV]._cursor = Damaged()
        with pytest.raises(CorruptState, match="for this test"):
            bench.get(b"a")
        with pytest.raises(CorruptState, match="for this test"):
            bench.run(put(b"a", b"2"))
        bench.replica.abandon()
        store.close()


class TestFailingDisk:
    """What a disk does to a state that nobody syncs, and that its node still believes in."""

    @linux_only
    def test_content_is_discarded_when_a_sync_reports_lost_writes(
        self, path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
    ) -> None:
        written(path, BOOT, stop=crash)
        with monkeypatch.context() as failing:
            failing.setattr("os.fsync", fails_once(path / "data.mdb"))
            assert value_after(path, BOOT) is None
        assert "the disk has lost writes" in caplog.text

    @linux_only
    def test_content_that_nothing_replaces_is_kept_and_never_trusted_again(
        self, path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """A second sync reports success."""

        def nothing_else() -> Path | None:
            raise CorruptState("the only copy")

        written(path, BOOT, stop=crash)
        monkeypatch.setattr("os.fsync", fails_once(path / "data.mdb"))
        for _ in range(2):
            with pytest.raises(CorruptState, match="the only copy"):
                LmdbStore(path, boot_id=BOOT, begin_anew=nothing_else)
            assert b"value" in (path / "data.mdb").read_bytes()

    def test_a_snapshot_replaces_content_that_is_not_trusted(
        self, path: Path, tmp_path: Path
    ) -> None:
        written(path, BOOT, stop=crash)
        store = LmdbStore(path, boot_id=BOOT)
        with (tmp_path / "copy").open("wb") as copy:
            store.copy_to(copy.fileno())
        write(store, b"newer")
        crash(store)
        store = LmdbStore(path, boot_id=NEXT_BOOT, begin_anew=lambda: tmp_path / "copy")
        assert value_in(store) == b"value"
        store.close()

    @pytest.mark.parametrize("stop", [crash, LmdbStore.close])
    def test_a_file_that_lost_its_end_is_damage_and_no_sigbus(
        self, path: Path, stop: Callable[[LmdbStore], None]
    ) -> None:
        written(path, BOOT, stop=stop)
        with (path / "data.mdb").open("r+b") as file:
            file.truncate(2 * 4096)
        for _ in range(2):
            with pytest.raises(CorruptState, match="it was truncated"):
                LmdbStore(path, boot_id=BOOT)

    def test_a_file_is_as_long_as_its_pages_though_the_last_ones_are_free(self, path: Path) -> None:
        """LMDB leaves out free pages when it writes."""
        store = LmdbStore(path, boot_id=BOOT)
        for _ in range(3):
            with store.write() as txn:
                for number in range(20):
                    txn.put(Table.KV, b"%d" % number, bytes(9000))
                for number in reversed(range(10)):
                    txn.delete(Table.KV, b"%d" % number)
            assert (path / "data.mdb").stat().st_size >= store.used_bytes
        crash(store)
        assert value_after(path, BOOT) is None

    def test_damage_that_was_met_is_not_opened_again(self, path: Path) -> None:
        store = LmdbStore(path, boot_id=BOOT)
        write(store)
        with pytest.raises(CorruptState), store.read():
            raise CorruptState("for this test")
        store.close()
        assert value_after(path, BOOT) is None

    def test_a_copy_of_what_the_disk_has_lost_is_no_snapshot(
        self, path: Path, tmp_path: Path
    ) -> None:
        store = LmdbStore(path, boot_id=BOOT)
        write(store)
        store._env = FailingSync(store._env)
        with (tmp_path / "copy").open("wb") as copy, pytest.raises(SyncFailed, match=r"data\.mdb"):
            store.copy_to(copy.fileno())
        store.close()
        assert value_after(path, BOOT) is None

    def test_a_disk_error_is_no_full_disk(self, path: Path) -> None:
        class Broken:
            def put(self, _key: bytes, _value: bytes) -> None:
                raise lmdb.Error("mdb_txn_commit: Input/output error")

        store = LmdbStore(path, boot_id=BOOT)
        write(store)
        with (  # noqa: PT012
            pytest.raises(DiskFailed, match=r"data\.mdb could not be written: .*Input/output"),
            store.write() as txn,
        ):
            txn._cursors = [Broken()] * len(Table)
            txn.put(Table.KV, b"key", b"other")
        assert not (path / "room.tmp").exists()
        store.close()
        assert value_after(path, BOOT) is None


def fails_once(path: Path) -> Callable[[int], None]:
    """An `os.fsync` that reports one error for a file, like the kernel."""
    sync, told = os.fsync, False

    def fsync(descriptor: int) -> None:
        nonlocal told
        if not told and Path(f"/proc/self/fd/{descriptor}").resolve() == path.resolve():
            told = True
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        sync(descriptor)

    return fsync


def test_the_environment_does_not_choose_the_format(path: Path) -> None:
    """LMDB_DEFAULT_LIB_VERSION is read when the module is loaded."""
    program = (
        "import sys\n"
        "from cluster.storage.lmdb_store import LmdbStore\n"
        "LmdbStore(sys.argv[1], boot_id=None).close()\n"
    )
    surroundings = child_environment(LMDB_DEFAULT_LIB_VERSION="1")
    subprocess.run([sys.executable, "-c", program, str(path)], env=surroundings, check=True)
    header = (path / "data.mdb").read_bytes()[:24]
    assert header[16:] == bytes.fromhex("dec0efbe01000000"), "the format of LMDB 0.9"


def test_live_bytes_that_were_asked_during_a_write_follow_its_commit(path: Path) -> None:
    store = LmdbStore(path, boot_id=BOOT)
    with store.write() as txn:
        txn.put(Table.KV, b"key", bytes(1 << 20))
        assert store.live_bytes < 1 << 20
    assert store.live_bytes > 1 << 20
    store.close()
