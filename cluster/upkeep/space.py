"""How much of a replica's files its data need."""

from typing import TYPE_CHECKING, NamedTuple

from cluster.storage.lmdb_store import LmdbStore

if TYPE_CHECKING:
    from cluster.partition.partition import Partition


class SpaceUsage(NamedTuple):
    state_bytes: int = 0
    """The file of the state, which never shrinks by itself."""
    live_bytes: int = 0
    """The pages of it that hold data."""
    snapshot_bytes: int = 0


def space_of(partition: "Partition") -> SpaceUsage:
    """Zeros for a stopped replica, whose store another thread may be replacing."""
    store, latest = partition.replica.backing, partition.snapshots.latest
    if partition.is_stopped or not isinstance(store, LmdbStore):
        return SpaceUsage()
    return SpaceUsage(store.used_bytes, store.live_bytes, 0 if latest is None else latest.size)
