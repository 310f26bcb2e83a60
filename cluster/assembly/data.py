"""The data directory of a node: opens its parts in order and closes them in reverse.

founding.json, peers.json    the node's identity, and the peers it knows
replicas.json, members.json  its replicas and the cluster's members, once they have changed
addresses.json, dialing.json where other nodes have moved (`cluster/control/address_book.py`)
identity.json                the identity of the cluster (`cluster/membership/cluster_identity.py`)
keys.json                    the API keys last in force (`cluster/control/key_file.py`)
keyring.json                 keys of functions' secrets (`cluster/control/keyring.py`)
restore.part                 `flo restore` has not finished this directory
second-cluster.json          it must not start (`cluster/assembly/former_cluster.py`)
initialized                  the write-ahead log has existed: if it is missing, data is lost
crash                        the stack of a crash (`cluster/storage/crash_file.py`)
log.marks                    how far it has been synced (`cluster/storage/log_marks.py`)
*.spare.json                 copies (`cluster/control/spare_files.py`)
damaged-N/, set-aside.json   data that had lost entries (`cluster/repair/node_quarantine.py`)
diverged*, rolled-back.txt   after a return to older copies (`cluster/repair/rollback_files.py`)
wal/                         the log of all partitions
state/NNNN/                  the LMDB state of partition NNNN; 65535 is the control partition
snapshots/NNNN/              its snapshot, if it has one (`cluster/storage/snapshots.py`)
"""

import errno
import logging
import os
import shutil
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import lmdb

from cluster.assembly.bootstrap import RESTORING as RESTORING
from cluster.assembly.bootstrap import open_directory
from cluster.control.directory_files import INITIALIZED as INITIALIZED
from cluster.control.directory_files import state_folder
from cluster.control.document import founding_document
from cluster.control.key_file import load_keys, store_keys
from cluster.control.keyring import Keyring
from cluster.control.placement import PlacementError
from cluster.control.topology import CONTROL
from cluster.errors import (
    DataDamagedError,
    LogBrokenError,
    LogEndLostError,
    LogLostError,
    StartError,
)
from cluster.levels import ACCESS, CHECKPOINTS, MEMBERS, NEWEST
from cluster.partition.replica import Replica
from cluster.primitives.checking import checked_rows
from cluster.primitives.table import new_machine
from cluster.repair.installer import restore_point
from cluster.repair.node_quarantine import finish_deletions
from cluster.repair.rollback_files import set_diverged_aside
from cluster.state.errors import CorruptState, StoreFull, UnknownCommand
from cluster.storage import files
from cluster.storage.checkpoint_file import has_checkpoint
from cluster.storage.copy_check import StateFileCopyVerifier
from cluster.storage.crash_file import CrashFile
from cluster.storage.files import DirectoryInUse, DiskStorage, SyncFailed, sync_path, volume_bytes
from cluster.storage.lmdb_store import LmdbStore
from cluster.storage.log_marks import WalSyncPositions, open_marks
from cluster.storage.missing_store import PlaceholderStore
from cluster.storage.sealed_files import DataDirectoryError
from cluster.storage.snapshots import DiskSnapshots, SnapshotDamaged
from cluster.storage.start_check import NODE_BUDGET
from cluster.storage.trust import (
    distrust,
    is_suspect,
    killed_by,
    move_in,
    needs_full_check,
    opening,
    set_full_check,
    take_second_kill,
)
from cluster.storage.wal import Wal
from cluster.storage.wal_errors import WalDamaged, WalEndLost
from cluster.storage.wal_format import segment_sequence
from cluster.upkeep.watermarks import fitted
from cluster.util.address_space import growth_bytes
from flo._util.system import read_boot_id

if TYPE_CHECKING:
    from cluster.config.node import NodeConfig
    from cluster.gate.grants import ApiKeyTable
    from cluster.storage.checkpoints import Checkpoints

logger = logging.getLogger("flo.node")


class OpenNodeStorage:
    """The open data directory of a node. Raises StartError and NodeRemovedError."""

    can_rebuild = True

    def __init__(
        self, config: "NodeConfig", *, boot_id: Callable[[], str | None] = read_boot_id
    ) -> None:
        self._boot_id = boot_id
        self.checker = StateFileCopyVerifier()
        self._stores: dict[int, LmdbStore] = {}
        self.replicas: dict[int, Replica] = {}
        self.snapshots: dict[int, DiskSnapshots] = {}
        self._moved: set[int] = set()
        """The partitions whose snapshot has become their state, which is not open yet."""
        self._path = config.data_dir
        self._storage: DiskStorage | None = None
        self.marks = WalSyncPositions(None)
        try:
            self.config, self.directory = open_directory(config)
            """The settings with what the directory tells: id, partitions and replication."""
        except (DataDirectoryError, PlacementError) as refused:
            raise StartError(str(refused)) from refused
        self._partition_count = count = self.directory.founding.partition_count
        finish_deletions(self._path)
        self._crash = self._watch_crashes()
        self.keyring = Keyring(config.secret, config.encryption_key)
        try:
            self.keyring.keep_in(self._path, lambda: self.directory.level < ACCESS)
            self._open_wal(config)
            numbers = self.directory.open_partitions
            self._remove_leftovers(numbers)
            self._growth_bytes = growth_bytes(count + 1, _stored_bytes(self._path))
            self.snapshots = {number: self._open_snapshots(number) for number in numbers}
            for number in numbers:
                self.replicas[number] = self._open_undamaged(number)
                # The directory has a lower level if it was restored from an old backup.
                self.directory.note_level(self.replicas[number].level)
            self.wal.set_stale_aside()  # Only now have the states been checked against the bases.
            # Every log begins with one entry that no leader wrote.
            had_leader = any(self.wal.group(number).last_index > 1 for number in numbers)
            is_first = self.directory.is_founder and not self.directory.generation
            self.is_new = is_first and not had_leader
            """True if no partition of this founder had a leader before this start."""
            if self.is_new:
                self.directory.record_bootstrap(NEWEST)
        except WalDamaged as damage:
            self.close()
            kind = LogEndLostError if isinstance(damage, WalEndLost) else LogBrokenError
            raise kind(damage.describe(str(self._path / "wal"))) from damage
        except (DirectoryInUse, SyncFailed, UnknownCommand, DataDirectoryError) as reason:
            self.close()
            raise StartError(str(reason)) from reason
        except (OSError, lmdb.Error, StoreFull) as error:
            self.close()
            raise StartError(
                f"cannot open the data directory {config.data_dir}: {error}"
            ) from error

    def mark_initialized(self) -> None:
        """Records that the log exists: if it is missing later, data was lost. Raises StartError."""
        path = self.directory.path / INITIALIZED
        if path.exists():
            return  # Its name is durable, as opening the directory has synced it.
        try:
            os.close(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600))
            sync_path(path)
            sync_path(self.directory.path)
        except SyncFailed as failed:
            raise StartError(str(failed)) from failed
        except OSError as error:
            raise StartError(f"cannot write {path}: {error.strerror or error}") from error

    def close(self) -> None:
        """Closes everything, and marks the stores as cleanly closed."""
        self.checker.close()
        is_lost = self.directory.lock.is_lost()  # Then the files are its successor's.
        for replica in reversed(self.replicas.values()):
            replica.abandon() if is_lost else replica.close()
        for store in reversed(self._stores.values()):
            store.discard() if is_lost else store.close()
        if hasattr(self, "wal"):
            self.wal.close()
        self.marks.sync()
        self.marks.close()
        if self._storage is not None:
            self._storage.close()
        self._crash.close(keeps_file=is_lost)
        self.directory.close()

    def note_level(self, level: int) -> None:
        """Records a level in the directory, synced, before any data of that level is stored.

        Raises DataDirectoryError, also for a level that this program does not know: peers should
        not send such data.
        """
        if level > NEWEST:
            raise DataDirectoryError(
                f"a peer has sent data of level {level}, but this release supports levels up to "
                f"{NEWEST}: start this node with the release that the peer runs"
            )
        self.directory.note_level(level)

    def can_note_level(self, level: int) -> bool:
        """Like `note_level`, but returns false instead of raising."""
        try:
            self.note_level(level)
        except DataDirectoryError as error:
            logger.error("cannot record feature level %d in founding.json yet: %s", level, error)
            return False
        return True

    def open_control(self) -> None:
        """Adds the replica of the control partition. Raises DataDirectoryError and DiskFailed."""
        self.directory.note_level(ACCESS)
        if CONTROL not in self.replicas:
            self._add(CONTROL)

    def create_replica(self, number: int, replica_number: int) -> None:
        """See `cluster.control.devices.NodeStorage`."""
        self.detach_replica(number)()
        self._add(number)
        self.directory.set_replica(number, replica_number)

    def detach_replica(self, number: int) -> Callable[[], None]:
        """See `cluster.control.devices.NodeStorage`."""
        replica, store = self.replicas.pop(number, None), self._stores.pop(number, None)
        self.snapshots.pop(number, None)
        self._moved.discard(number)
        if replica is not None:
            replica.abandon()

        def delete() -> None:
            if store is not None:
                store.discard()
            for folder in (state_folder(self._path, number), snapshot_folder(self._path, number)):
                if folder.exists():
                    shutil.rmtree(folder)
                    sync_path(folder.parent)

        return delete

    def _watch_crashes(self) -> CrashFile:
        crash = CrashFile(self._path)
        for number in self.directory.open_partitions:
            folder = state_folder(self._path, number)
            if crash.has_crashed or is_suspect(folder):
                set_full_check(folder, is_needed=True)
        crash.watch()
        return crash

    def _add(self, number: int) -> None:
        try:
            self.snapshots[number] = self._open_snapshots(number)
            self.replicas[number] = self._open_replica(number)
        except (OSError, lmdb.Error, StoreFull, SnapshotDamaged, CorruptState) as error:
            self._forget_store(number)
            raise DataDirectoryError(f"{state_folder(self._path, number)}: {error}") from error

    def _remove_leftovers(self, numbers: list[int]) -> None:
        """Ends deletions that a crash has interrupted."""
        if self.directory.level < MEMBERS:
            return
        for number in set(self.wal.used_groups) - set(numbers):
            self.wal.group(number).drop()
        self.wal.sync_now()
        for number in set(range(self._partition_count)) - set(numbers):
            self.detach_replica(number)()

    def load_keys(self) -> "ApiKeyTable":
        return load_keys(self._path)

    def store_keys(self, table: "ApiKeyTable") -> None:
        store_keys(self._path, table)

    def _open_wal(self, config: "NodeConfig") -> None:
        data_dir = config.data_dir
        folder = data_dir / "wal"
        if (data_dir / INITIALIZED).exists() and not _has_segments(folder):
            self.close()
            if folder.is_symlink() and not folder.exists():
                raise StartError(
                    f"{folder} links to a missing directory: mount or create the link's target"
                )
            raise LogLostError(
                f"the log is missing: {folder} is gone or empty, but {data_dir} has been in use."
                " Without its log this node would forget what it voted for and acknowledged"
            )
        lock = self.directory.lock
        self._storage = DiskStorage(str(folder), None if lock.is_local else lock.confirm)
        groups_max = max(config.wal.groups_max, self._partition_count + 1)
        share = volume_bytes(folder) // config.member_count
        sizes = fitted(replace(config.wal, groups_max=groups_max), share)
        self.marks = open_marks(data_dir)
        if self.marks.reported_batch:
            self._renew_identity()
        self.wal = Wal.open(self._storage, sizes, where=str(folder), marks=self.marks)
        set_diverged_aside(self.directory, self.wal, sizes)

    def _renew_identity(self) -> None:
        """For a directory that a peer has proved to be outdated. A crash repeats it."""
        for number in self.directory.open_partitions:
            set_full_check(state_folder(self._path, number), is_needed=True)
        self.directory.renew_identity()
        self.marks.note_lost(0)
        self.marks.sync()

    def state_bytes(self) -> int:
        """Size of the live data of all partitions."""
        return sum(store.live_bytes for store in list(self._stores.values()))

    def checkpoints_of(self, number: int) -> "Checkpoints | None":
        """See `cluster.control.devices.NodeStorage`."""
        store = self._stores.get(number)
        return None if store is None or self.directory.level < CHECKPOINTS else store.checkpoints

    def reopen_from_snapshot(self, number: int) -> None:
        """Replaces a state by the newest snapshot, or by nothing if the log has everything; the
        state must not be in use. Blocks.

        Raises OSError, SnapshotDamaged and CorruptState; it may be called again then.
        """
        store = self._stores.pop(number, None)
        if store is not None:
            replica = self.replicas.pop(number, None)
            if replica is not None:
                replica.abandon()
            store.discard()
        snapshots = self.snapshots[number]
        if snapshots.is_staged and snapshots.staged_path.exists():
            try:
                self.replicas[number] = self._open_store(number, snapshots.staged_path, moves=True)
            finally:
                snapshots.unstage()
            return
        is_in_place = number in self._moved and snapshots.latest is None
        source = None if is_in_place else self._prepare_state(number)
        self.replicas[number] = self._open_store(number, source)
        self._moved.discard(number)

    def delete_state(self, number: int) -> None:
        """See `cluster.control.devices.NodeStorage`."""
        if number in self.replicas:
            self.replicas[number].abandon()
        self._forget_store(number)
        self.snapshots[number].remove()
        (state_folder(self._path, number) / "data.mdb").unlink(missing_ok=True)

    def reopen_degraded(self, number: int) -> None:
        """Opens a damaged state again, as a start does; it must not be in use. Raises OSError,
        SnapshotDamaged and CorruptState."""
        if number in self.replicas:
            self.replicas[number].abandon()
        self._forget_store(number)
        replica = self.replicas[number] = self._open_store(number, None)
        if replica.applied_index < self.wal.group(number).base_index:
            raise CorruptState("the state is older than the log's first entry")
        self._stores[number].check_pages(NODE_BUDGET)
        replica.is_degraded = True
        self._stores[number].note_damage(CorruptState())  # For the next start.

    def _prepare_state(self, number: int) -> Path | None:
        """Returns the snapshot if it has to be copied."""
        snapshots, folder = self.snapshots[number], state_folder(self._path, number)
        verified = snapshots.latest if snapshots.is_staged else None
        snapshots.unstage()
        source = snapshots.path_of(verified) if verified else self._begin_anew(number, intact=True)
        if source is None:
            distrust(folder)
            return None
        return self._move_snapshot(number, source)

    def _lacks_space_to_copy(self, number: int) -> bool:
        """Whether a replica's snapshot must become its state, even if it should be kept."""
        latest = self.snapshots[number].latest
        if latest is None or self.directory.level < CHECKPOINTS:
            return False
        free = files.free_bytes(self._path)
        return free is not None and free < latest.size + 2 * self.wal.segment_bytes

    def _move_snapshot(self, number: int, source: Path) -> Path | None:
        """Makes the verified snapshot the state file, or returns it if it has to be copied."""
        snapshots = self.snapshots[number]
        if self._lacks_space_to_copy(number):
            snapshots.is_kept = False
        if not snapshots.is_movable:
            return source
        try:
            move_in(state_folder(self._path, number), source)
        except OSError as error:
            if error.errno != errno.EXDEV:
                raise
        finally:
            if not source.exists():
                snapshots.latest = None
                self._moved.add(number)
        return None if snapshots.latest is None else source

    def _open_snapshots(self, number: int) -> DiskSnapshots:
        return DiskSnapshots(
            snapshot_folder(self._path, number),
            lambda descriptor: self._stores[number].copy_to(descriptor),
            note_level=self.note_level,
            check_rows=self.checker.check,
        )

    def _open_undamaged(self, number: int) -> Replica:
        folder = state_folder(self._path, number)
        was_suspect = is_suspect(folder)
        try:
            replica = self._open_replica(number)
            if was_suspect or needs_full_check(folder):
                _find_damage(replica)
            return replica
        except (CorruptState, SnapshotDamaged) as error:
            if self._is_replaceable(number):
                logger.error("partition %d cannot start: %s", number, error)
                self._forget_store(number)
                machine = new_machine(partition=number, partition_count=self._partition_count)
                return Replica(PlaceholderStore(self.directory.level, str(error)), machine)
            self.close()
            state_of = number if isinstance(error, CorruptState) else None
            raise DataDamagedError(str(error), state_of) from error

    def _is_replaceable(self, number: int) -> bool:
        document = self.directory.document or founding_document(self.directory.founding)
        return self.directory.level >= CHECKPOINTS and len(document.plan[number].nodes) > 1

    def _open_replica(self, number: int) -> Replica:
        """Opens the existing state, or the snapshot if the state is missing, damaged, or older than
        the log."""
        folder = state_folder(self._path, number)
        if killed_by(folder) or is_suspect(folder):
            self._suspect(number, folder)
        is_durable = has_checkpoint(folder) and (folder / "data.mdb").exists()
        if not is_durable and self._lacks_space_to_copy(number):
            with suppress(SnapshotDamaged):
                self._begin_anew(number, intact=True)
                # The store would copy the snapshot. An empty state is replaced below, by a move.
                (folder / "data.mdb").unlink(missing_ok=True)
                distrust(folder)
        damage: CorruptState | None = None
        try:
            replica = self._open_store(number, None, checks=True)
        except CorruptState as found:
            damage = found
        if damage is not None:
            logger.error(
                "%s. The state can be rebuilt from the snapshot and the log, if they are intact",
                damage,
            )
            self._forget_store(number)
            if has_checkpoint(folder):
                self._check_rebuild(number, damage)
            distrust(folder)
            replica = self._open_store(number, None)
        return self._replace_outdated(number, replica)

    def _replace_outdated(self, number: int, replica: Replica) -> Replica:
        """Replaces a state that is older than the log by the snapshot."""
        snapshots = self.snapshots[number]
        latest = snapshots.latest
        applied_index = replica.applied_index
        base_index = self.wal.group(number).base_index
        if applied_index < base_index and (latest is None or latest.last_index < base_index):
            replica.abandon()
            raise SnapshotDamaged(
                f"{snapshots.folder} lacks the snapshot of entry {base_index} or a later one: the "
                f"state ends with entry {applied_index}, and the log no longer has the entries in "
                "between"
            )
        if latest is None or not restore_point(self.wal, number, latest, applied_index):
            return replica
        source = self._begin_anew(number)
        if source is None:
            return replica
        logger.info(
            "partition %d: the state ends with entry %d; it restarts from the snapshot of entry %d",
            *(number, applied_index, latest.last_index),
        )
        replica.abandon()
        self._forget_store(number)
        replica = self._open_store(number, self._move_snapshot(number, source))
        self._moved.discard(number)
        return replica

    def _check_pages(self, number: int, store: LmdbStore) -> None:
        """Raises CorruptState, unless only leaves are damaged and this is the only copy."""
        share = NODE_BUDGET // max(1, len(self.snapshots) - (CONTROL in self.snapshots))
        damage = store.check_pages(None if self._crash.has_crashed else share)
        if damage is None:
            return
        try:
            if not self._is_replaceable(number):
                self._begin_anew(number)
        except SnapshotDamaged:
            logger.error(
                "%s: %s. There is no intact copy; undamaged rows are still served",
                store.path,
                damage,
            )
            return
        raise CorruptState(damage)

    def _check_rebuild(self, number: int, damage: CorruptState) -> None:
        """Raises SnapshotDamaged unless snapshot and log can replace a state with a checkpoint."""
        try:
            self._begin_anew(number)
        except SnapshotDamaged as missing:
            if self.snapshots[number].latest is None:
                raise SnapshotDamaged(str(damage)) from missing
            raise

    def _suspect(self, number: int, folder: Path) -> None:
        """Distrusts a state that was damaged, or whose opening ended the node, unless it is the
        only copy: somebody else may have killed the node."""
        what = (
            "the node died while it opened"
            if killed_by(folder)
            else "damage or a crash was recorded for"
        )
        try:
            self._begin_anew(number, intact=True)
        except SnapshotDamaged as missing:
            if self._is_replaceable(number) and take_second_kill(folder):
                raise CorruptState(f"{folder}: {what} this state, twice") from missing
            why = (
                "The state is rolled back to its checkpoint"
                if has_checkpoint(folder)
                else str(missing)
            )
            logger.error("%s: %s this state. %s", folder, what, why)
            return
        logger.error("%s: %s this state; rebuilding the state", folder, what)
        distrust(folder)

    def _forget_store(self, number: int) -> None:
        store = self._stores.pop(number, None)
        if store is not None:
            store.discard()

    def _begin_anew(self, number: int, *, intact: bool = False) -> Path | None:
        """What replaces a state that is not trusted: the snapshot, or None if the log has
        everything. With `intact`, a snapshot that has damaged rows does not count.

        Raises SnapshotDamaged if neither has it: then the state may be the only copy.
        """
        snapshots = self.snapshots[number]
        latest = snapshots.latest
        base_index = self.wal.group(number).base_index
        if latest is not None and latest.last_index >= base_index:
            try:
                return snapshots.verified_path(with_rows=intact or not base_index)
            except SnapshotDamaged:
                if base_index:
                    raise
                logger.warning(
                    "partition %d: damaged snapshot; rebuilding the state from the complete log",
                    number,
                )
                snapshots.latest = None
        if base_index:
            raise SnapshotDamaged(
                f"{snapshots.folder} lacks the snapshot of entry {base_index} or a later one: the "
                "state may be damaged, and the log no longer has the entries needed to rebuild it"
            )
        return None

    def _open_store(
        self, number: int, source: Path | None, *, moves: bool = False, checks: bool = False
    ) -> Replica:
        path = state_folder(self._path, number)
        try:
            with opening(path):
                store = LmdbStore(
                    path,
                    growth_bytes=self._growth_bytes,
                    boot_id=self._boot_id(),
                    source=source,
                    moves_source=moves,
                    begin_anew=lambda: self._begin_anew(number),
                )
                self._stores[number] = store
                if checks:
                    self._check_pages(number, store)
                machine = new_machine(partition=number, partition_count=self._partition_count)
                store.read_ahead.member_count = self.config.member_count
                replica = Replica(store, machine, read_ahead=store.read_ahead)
                if has_checkpoint(path):
                    store.checkpoints.index = replica.flushed_index
                return replica
        except CorruptState as error:
            raise CorruptState(f"partition {number}, {path / 'data.mdb'}: {error}") from error


def _stored_bytes(data_dir: Path) -> int:
    return sum([each.stat().st_size for each in data_dir.glob("state/*/data.mdb")])


def _find_damage(replica: Replica) -> None:
    """Before a write can commit that needs a damaged row."""
    try:
        with replica.backing.read() as txn:
            for _ in checked_rows(txn):
                continue
    except CorruptState as damage:
        replica.damage_at_start = str(damage)


def snapshot_folder(data_dir: Path, number: int) -> Path:
    return data_dir / "snapshots" / f"{number:04d}"


def _has_segments(folder: Path) -> bool:
    return folder.is_dir() and any(
        segment_sequence(path.name) is not None for path in folder.iterdir()
    )
