"""The states of all partitions of a cluster, outside of any node."""

import errno
import shutil
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import lmdb

from cluster.control.keys import ApiKeyTableReader
from cluster.control.topology import CONTROL
from cluster.gate.grants import ApiKeyTable
from cluster.levels import NEWEST, encode_level, release_of
from cluster.partition.replica import Replica
from cluster.primitives.checking import checked_rows
from cluster.primitives.table import new_machine
from cluster.state.errors import CorruptState, MapFull, StoreFull, UnknownCommand
from cluster.state.machine import skip_numbers
from cluster.state.store import WriteTransaction
from cluster.storage.files import DiskFailed
from cluster.storage.lmdb_errors import means_full
from cluster.storage.lmdb_store import LmdbStore
from cluster.storage.records import LEVEL_KIND, NOOP_KIND, RaftLogEntry
from cluster.storage.sealed_files import DataDirectoryError
from cluster.util.address_space import growth_bytes
from flo._backup.files import BackupError
from flo._util.system import allow_files

_UNSTORED_BYTES_MAX, _UNSTORED_BYTES_LEAST = 64 << 20, 256 << 10


class ScratchPartitionStores:
    """They are kept in `folder`, and never synced: its content is of no use after a reboot."""

    def __init__(self, folder: Path, partition_count: int) -> None:
        # Each state keeps three files open.
        allow_files()
        self.folder = folder
        self.partition_count = partition_count
        self._growth_bytes = growth_bytes(partition_count + 1)
        self.at_ms = 0
        """The moment that they show."""
        self.replicas: dict[int, Replica] = {}
        """By partition, with the control partition if the cluster had one."""
        self.stores: dict[int, LmdbStore] = {}

    def __enter__(self) -> "ScratchPartitionStores":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def folder_of(self, number: int) -> Path:
        return self.folder / f"{number:04d}"

    def file_of(self, number: int) -> Path:
        """Other processes can read it with `read_copy`, after `store` and until the next change."""
        return self.stores[number].path / "data.mdb"

    def add(self, number: int, snapshot: Path | None = None, *, check: bool = False) -> Replica:
        """A copy of a snapshot; without one, what the folder has, or an empty state. Raises
        OSError, CorruptState, and UnknownCommand for a later level."""
        self.drop(number)
        self.stores[number] = self.open_store(number, self.folder_of(number), snapshot)
        self.stores[number].merge_all()
        if check:
            with self.stores[number].read() as txn:
                for _ in checked_rows(txn):
                    continue
        return self.load(number)

    def begin_empty(self, number: int) -> None:
        self.drop(number)
        if self.folder_of(number).exists():
            shutil.rmtree(self.folder_of(number))
        level = max((each.level for each in self.replicas.values()), default=NEWEST)
        # The lost versions are unknown, and may have begun high, after a restore or an import.
        highest = max(map(self.revision_of, self.replicas), default=0)
        raise_level(self.add(number), level)
        self.change(number, lambda txn: skip_numbers(txn, highest))

    def resume(self, number: int) -> Replica | None:
        """The state that an interrupted process has left, if any."""
        if (self.folder_of(number) / "boot").exists():  # It is written after the content.
            with suppress(CorruptState):
                replica = self.add(number)
                if replica.applied_index:
                    return replica
            self.drop(number)
        return None

    def open_store(self, number: int, folder: Path, snapshot: Path | None = None) -> LmdbStore:
        return LmdbStore(
            folder,
            growth_bytes=self._growth_bytes,
            boot_id="restore",
            source=snapshot,
        )

    def load(self, number: int) -> Replica:
        """Makes the replica anew from what its store has."""
        count = self.partition_count
        machine = new_machine(partition=number, partition_count=count)
        most = max(_UNSTORED_BYTES_LEAST, _UNSTORED_BYTES_MAX // count)
        replica = Replica(self.stores[number], machine, unflushed_bytes_max=most)
        self.replicas[number] = replica
        return replica

    def store(self) -> None:
        """Makes the stores show everything that was applied. Raises StoreFull."""
        for replica in self.replicas.values():
            replica.flush()

    def change(self, number: int, change: Callable[[WriteTransaction], None]) -> None:
        """Writes rows without an entry; the partition has a new replica afterwards."""
        self.replicas[number].flush()
        self.replicas[number].abandon()
        with self.stores[number].write() as txn:
            change(txn)
        self.load(number)

    def revision_of(self, number: int) -> int:
        machine = new_machine()
        with self.replicas[number].view() as (txn, _):
            machine.load(txn)
        return machine.revision

    def api_keys(self) -> ApiKeyTable | None:
        """None if there has never been one."""
        if CONTROL not in self.replicas:
            return None
        with self.replicas[CONTROL].view() as (txn, _):
            return ApiKeyTableReader().read(0, txn)

    def drop(self, number: int) -> None:
        """Closes a state, if it is open."""
        if number in self.replicas:
            self.replicas.pop(number).abandon()
        if number in self.stores:
            self.stores.pop(number).discard()

    def close(self) -> None:
        for number in list(self.stores):
            self.drop(number)


def raise_level(replica: Replica, level: int) -> None:
    """Gives a state that no leader has raised so far the entries of a new cluster."""
    entries = [bytes([NOOP_KIND])] * (replica.applied_index == 0)
    if replica.level < level:
        is_new = replica.applied_index <= 1
        entries.append(bytes([LEVEL_KIND]) + encode_level(level, release_of(level), founds=is_new))
    for data in entries:
        index = replica.applied_index + 1
        replica.apply([RaftLogEntry(index, 1, data)], index)


@contextmanager
def plain_errors(folder: Path) -> Iterator[None]:
    """Turns the errors of states and data directories in `folder`, whose advice is meant for a
    node, into OSError and BackupError."""
    try:
        yield
    except MapFull as outgrown:
        raise BackupError(str(outgrown)) from outgrown
    except (StoreFull, DiskFailed, DataDirectoryError, lmdb.Error) as error:
        cause = error.__cause__ or error
        if isinstance(cause, OSError):
            raise OSError(cause.errno, cause.strerror, cause.filename or str(folder)) from error
        if isinstance(error, StoreFull) or means_full(cause, folder):
            raise OSError(errno.ENOSPC, "No space left on device", str(folder)) from error
        raise OSError(errno.EIO, str(cause), str(folder)) from error
    except (CorruptState, UnknownCommand) as damage:
        raise BackupError(f"a restored state is unusable: {damage}") from damage
