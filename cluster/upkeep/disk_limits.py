"""The size limits for log and snapshots that follow from the free disk space; `DiskReserve` sets
them."""

from typing import TYPE_CHECKING

from cluster.upkeep.space import space_of

if TYPE_CHECKING:
    from cluster.partition.partition import Partition

_ANY = 1 << 60


class DiskLimits:
    def __init__(self) -> None:
        self.log_bytes = _ANY
        self.long_log_bytes = _ANY
        """The log's size limit while a replica or a backup needs old entries."""
        self.is_tight = False
        self.snapshot_bytes = _ANY
        """The size of the largest snapshot that fits without using the disk reserve."""
        self.urgent_snapshot_bytes = _ANY
        """The size limit for a snapshot that cannot be put off. Such a snapshot may use part of the
        disk space that is otherwise kept free."""
        self.without_snapshot: set[int] = set()
        """Partitions that should retain a snapshot for recovery, but lack the disk space for it."""

    def fits_snapshot(self, partition: "Partition", *, is_urgent: bool = True) -> bool:
        most = self.urgent_snapshot_bytes if is_urgent else self.snapshot_bytes
        return space_of(partition).live_bytes <= most
