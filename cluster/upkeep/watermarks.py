"""How much of a disk a node keeps free, and how close it is to that.

All sizes follow from what the node could have: its own files and the free space. Other people's
files on a shared disk therefore do not count.
"""

from dataclasses import replace
from typing import Final, NamedTuple

from cluster.findings.cluster_view import SPACE_CRITICAL, SPACE_FULL, SPACE_LOW
from cluster.storage.wal_config import WalConfig

RESERVE_BYTES_MAX: Final = 1 << 30
_RESERVE_SHARES: Final = 5
_FLUSH_BYTES: Final = 8 << 20
_SEGMENTS_PER_VOLUME: Final = 64


def fitted(config: WalConfig, volume_bytes: int) -> WalConfig:
    """With smaller segments for a small volume, unless their size was chosen."""
    if not volume_bytes or config.segment_bytes != WalConfig().segment_bytes:
        return config
    mebibytes = max(volume_bytes // _SEGMENTS_PER_VOLUME >> 20, (config.write_bytes_max >> 20) + 1)
    return replace(config, segment_bytes=min(config.segment_bytes, mebibytes << 20))


class DiskSpaceWatermarks(NamedTuple):
    """One measurement, in bytes."""

    free: int
    """Less the applied changes that are not stored yet."""
    data: int
    """States and snapshots."""
    log: int
    segment: int
    log_limit: int
    """The setting `log_bytes_max`."""

    @property
    def capacity(self) -> int:
        return self.free + self.data + self.log

    @property
    def reserve(self) -> int:
        share = min(self.capacity // _RESERVE_SHARES, RESERVE_BYTES_MAX)
        return max(share, self.segment + _FLUSH_BYTES)

    @property
    def shortest_log(self) -> int:
        """Kept for replicas that restart, since a full disk has no space for snapshots."""
        return min(self.log_limit, max(3 * self.segment, self.reserve // 4))

    @property
    def headroom(self) -> int:
        """What the data may still grow by. The log gives way, unless something holds it."""
        with_short_log = self.free + self.log - self.shortest_log - self.segment
        return min(with_short_log - self.reserve, 2 * self.free - self.reserve)

    @property
    def is_tight(self) -> bool:
        """Whether saving space is worth more work."""
        return self.headroom < self.reserve

    @property
    def log_max(self) -> int:
        return self.shortest_log + max(0, self.headroom) // 4

    def pressure(self, *, was_full: bool) -> str:
        """`NodeHealth.space`."""
        if self.free < self.reserve // 4:
            return SPACE_CRITICAL
        if self.headroom < (self.reserve // 4 if was_full else 0):
            return SPACE_FULL
        return SPACE_LOW if self.headroom < max(self.data // 4, self.reserve // 2) else ""
