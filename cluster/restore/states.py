"""The states of all partitions of a cluster, outside of any node."""

from pathlib import Path

from cluster.control.topology import CONTROL
from cluster.partition.replica import Replica
from cluster.primitives.table import new_machine
from cluster.storage.lmdb_store import LmdbStore

_MAP_BYTES_MAX, _MAPS_BYTES = 1 << 40, 1 << 44
_CONTROL_MAP_BYTES = 1 << 35
_UNSTORED_BYTES_MAX, _UNSTORED_BYTES_LEAST = 64 << 20, 256 << 10


class States:
    """They are kept in `folder`, whose content is of no use after `close`."""

    def __init__(self, folder: Path, partition_count: int) -> None:
        self.folder = folder
        self.partition_count = partition_count
        self.at_ms = 0
        """The moment that they show."""
        self.replicas: dict[int, Replica] = {}
        """By partition, with the control partition if the cluster had one."""
        self.stores: dict[int, LmdbStore] = {}

    def __enter__(self) -> "States":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def add(self, number: int, snapshot: Path | None = None) -> Replica:
        """A copy of a snapshot, or an empty state. Raises OSError, CorruptState, and
        UnknownCommand for a later level."""
        count = self.partition_count
        map_bytes = min(_MAP_BYTES_MAX, _MAPS_BYTES // count)
        self.stores[number] = LmdbStore(
            self.folder / f"{number:04d}",
            map_bytes=_CONTROL_MAP_BYTES if number == CONTROL else map_bytes,
            boot_id="restore",
            source=snapshot,
        )
        return self.load(number)

    def load(self, number: int) -> Replica:
        """Makes the replica anew from what its store has."""
        count = self.partition_count
        machine = new_machine(partition=number, partition_count=count)
        most = max(_UNSTORED_BYTES_LEAST, _UNSTORED_BYTES_MAX // count)
        replica = Replica(self.stores[number], machine, unstored_bytes_max=most)
        self.replicas[number] = replica
        return replica

    def close(self) -> None:
        while self.replicas:
            self.replicas.popitem()[1].abandon()
        while self.stores:
            self.stores.popitem()[1].discard()
