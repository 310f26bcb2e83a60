"""The disk space that a node keeps in reserve, and the headroom left above it.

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
_FIRST_SEGMENT_BYTES: Final = 2 << 20


def fitted(config: WalConfig, volume_bytes: int) -> WalConfig:
    """The log's configuration with smaller segments for a small volume, or else with a small first
    one, unless their size was set explicitly."""
    if not volume_bytes or config.segment_bytes != WalConfig().segment_bytes:
        return config
    mebibytes = max(volume_bytes // _SEGMENTS_PER_VOLUME >> 20, (config.write_bytes_max >> 20) + 1)
    if mebibytes << 20 < config.segment_bytes:
        return replace(config, segment_bytes=mebibytes << 20)
    return replace(config, first_segment_bytes=_FIRST_SEGMENT_BYTES)


class DiskSpaceWatermarks(NamedTuple):
    """One measurement of a node's disk usage, and the thresholds derived from it, in bytes."""

    free: int
    """The free disk space, minus the applied changes that are not flushed yet."""
    data: int
    """The total size of the node's states and snapshots."""
    log: int
    segment: int
    log_limit: int
    """The configured WAL size limit (`log_bytes_max`), which caps the reduced limit that applies
    when disk space is short."""

    @property
    def capacity(self) -> int:
        return self.free + self.data + self.log

    @property
    def reserve(self) -> int:
        share = min(self.capacity // _RESERVE_SHARES, RESERVE_BYTES_MAX)
        return max(share, self.segment + _FLUSH_BYTES)

    @property
    def shortest_log(self) -> int:
        """The log size that is retained even on a full disk, so that restarted replicas can catch
        up: there is no space for snapshots then."""
        return min(self.log_limit, max(3 * self.segment, self.reserve // 4))

    @property
    def headroom(self) -> int:
        """The bytes by which the data may grow before it reaches the reserve. This includes space
        that compacting the log can free, but is capped in case the log cannot shrink."""
        with_short_log = self.free + self.log - self.shortest_log - self.segment
        return min(with_short_log - self.reserve, 2 * self.free - self.reserve)

    @property
    def is_tight(self) -> bool:
        """Whether the headroom is below the reserve, so that the node does extra work to save disk
        space."""
        return self.headroom < self.reserve

    @property
    def log_max(self) -> int:
        return self.shortest_log + max(0, self.headroom) // 4

    def pressure(self, *, was_full: bool) -> str:
        """Classifies the free disk space for health reports: critical, full, low, or "" if there is
        enough. `was_full` adds hysteresis."""
        if self.free < self.reserve // 4:
            return SPACE_CRITICAL
        if self.headroom < (self.reserve // 4 if was_full else 0):
            return SPACE_FULL
        return SPACE_LOW if self.headroom < max(self.data // 4, self.reserve // 2) else ""
