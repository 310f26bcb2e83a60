"""Stops keeping recovery snapshots for replicas without peers, while the disk cannot hold new ones.

Otherwise the WAL could never be compacted past their old snapshots. The live state file is then the
only copy of the data, so all its rows are verified first.
"""

import logging
from typing import TYPE_CHECKING

from cluster.state.errors import CorruptState
from cluster.storage.lmdb_store import LmdbStore
from cluster.upkeep.space import space_of
from flo.wire.messages.member import CONTROL

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from concurrent.futures import Future

    from cluster.partition.partition import Partition
    from cluster.storage.pinned_state import PinnedLmdbSnapshot
    from cluster.storage.wal import Wal
    from cluster.upkeep.watermarks import DiskSpaceWatermarks

logger = logging.getLogger("flo.snapshot")


class SpareSnapshots:
    """Decides which replicas stop keeping a recovery snapshot for lack of disk space. It adds their
    partition ids to `given_up`, a set that it shares with log compaction."""

    def __init__(
        self, partitions: "Mapping[int, Partition]", wal: "Wal", given_up: set[int]
    ) -> None:
        self._partitions = partitions
        self._wal = wal
        self._given_up = given_up
        self._checking: tuple[Partition, PinnedLmdbSnapshot, Future[None]] | None = None

    def check(self, marks: "DiskSpaceWatermarks", is_replaceable: "Callable[[int], bool]") -> None:
        if self._checking is not None:
            if not self._checking[2].done():
                return
            self._end_check(*self._checking)
        if marks.headroom > marks.reserve // 2 + 3 * marks.data:
            if self._given_up:
                logger.info("the disk has space again: snapshots are enabled again")
                self._given_up.clear()
            return
        alone = {number for number in self._partitions if not is_replaceable(number)}
        control = self._partitions.get(CONTROL)
        if (
            control is not None
            and 3 * space_of(control).live_bytes < marks.free - marks.reserve // 4
        ):
            alone.discard(CONTROL)  # It is small, and may use the reserve.
        self._given_up &= alone
        for number in alone - self._given_up:
            partition = self._partitions[number]
            if not partition.is_stopped and not partition.damage:
                needed = space_of(partition).live_bytes + marks.reserve // 4
                if needed > min(marks.headroom, marks.free - marks.reserve // 2):
                    self._begin_check(partition)
                if self._checking is not None:
                    return

    def _begin_check(self, partition: "Partition") -> None:
        store, number = partition.replica.backing, partition.partition_id
        if not isinstance(store, LmdbStore) or not (store.checkpoints.index and store.is_complete):
            return
        if partition.snapshots.latest is None and self._wal.group(number).base_index:
            self._given_up.add(number)  # It is the only copy already.
        else:
            state = store.pin()
            self._checking = partition, state, state.check()

    def _end_check(
        self, partition: "Partition", state: "PinnedLmdbSnapshot", job: "Future[None]"
    ) -> None:
        self._checking, number = None, partition.partition_id
        state.close()
        error = job.exception()
        if isinstance(error, CorruptState) and not partition.is_stopped:
            partition.stop_damaged(str(error))  # Snapshot and log rebuild it.
        if error is not None or partition.is_stopped:
            return
        if not self._given_up:
            logger.warning(
                "the disk has no space for snapshots, so only a backup can repair a damaged "
                "state. Delete data, or enlarge the disk"
            )
        self._given_up.add(number)
