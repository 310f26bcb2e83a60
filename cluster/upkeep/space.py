"""The disk usage of a replica: its file sizes, and how much of that is live data."""

from typing import TYPE_CHECKING, NamedTuple

from cluster.storage.lmdb_store import LmdbStore

if TYPE_CHECKING:
    from cluster.partition.partition import Partition


class SpaceUsage(NamedTuple):
    state_bytes: int = 0
    """The size of the state file, which never shrinks by itself."""
    live_bytes: int = 0
    """The size of the state file's pages that hold data."""
    snapshot_bytes: int = 0


def space_of(partition: "Partition") -> SpaceUsage:
    """The disk usage of a replica. Zeros for a stopped replica, whose store another thread may be
    replacing."""
    store, latest = partition.replica.backing, partition.snapshots.latest
    if partition.is_stopped or not isinstance(store, LmdbStore):
        return SpaceUsage()
    return SpaceUsage(store.used_bytes, store.live_bytes, 0 if latest is None else latest.size)
