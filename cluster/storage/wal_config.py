"""The settings of the log."""

from __future__ import annotations

from dataclasses import dataclass

from cluster.storage.records import COMMIT, ENTRY, GROUP_ID_MAX, HEAD
from cluster.storage.wal_format import BATCH_HEADER, SEGMENT_HEADER

_SEGMENT_BYTES_MAX = 1 << 30  # offsets are stored in 32 bits


@dataclass(frozen=True, slots=True)
class WalConfig:
    """Sizes of the log; raises `ValueError` when they do not fit together."""

    segment_bytes: int = 32 << 20
    """Size of a new WAL segment file. Larger segments roll over less often, but take longer to read
    at startup."""

    tail_bytes: int = 4 << 20
    """Memory for the newest entries of each group; older ones are read from the segments."""

    warn_bytes: int = 10 << 30
    """Size of the log at which a warning is logged: some partition keeps old segments from being
    deleted."""

    batch_bytes_max: int = 4 << 20
    """Maximum bytes of records in one write, which also limits the size of one entry."""

    groups_max: int = 1024
    """Maximum number of groups on a node: each segment begins with the hard state of all groups."""

    first_segment_bytes: int = 0
    """A smaller size for the first segment of a new log; 0 for `segment_bytes`."""

    def __post_init__(self) -> None:
        if self.batch_bytes_max <= ENTRY.size + HEAD.size:
            raise ValueError(
                f"batch_bytes_max {self.batch_bytes_max} is too small for a single entry"
            )
        if not 1 <= self.groups_max <= GROUP_ID_MAX + 1:
            raise ValueError(f"groups_max {self.groups_max} is not in 1..{GROUP_ID_MAX + 1}")
        if self.tail_bytes < 0:
            raise ValueError(f"tail_bytes {self.tail_bytes} is negative")
        if self.segment_bytes > _SEGMENT_BYTES_MAX:
            raise ValueError(f"segment_bytes {self.segment_bytes} is over {_SEGMENT_BYTES_MAX}")
        if self.segment_bytes < self.write_bytes_max:
            raise ValueError(
                f"segment_bytes {self.segment_bytes} is too small: a batch never spans two "
                f"segments, so batch_bytes_max {self.batch_bytes_max} and groups_max "
                f"{self.groups_max} need {self.write_bytes_max}"
            )

    def size_of(self, sequence: int) -> int:
        """The size with which a segment is created."""
        return (self.first_segment_bytes if sequence == 1 else 0) or self.segment_bytes

    @property
    def write_bytes_max(self) -> int:
        """Maximum size of one write: a batch with its segment and batch headers, and a header and a
        commit record for every group."""
        heads = self.groups_max * (HEAD.size + COMMIT.size)
        return SEGMENT_HEADER.size + BATCH_HEADER.size + heads + self.batch_bytes_max

    @property
    def entry_bytes_max(self) -> int:
        """Maximum size of an entry's data."""
        return self.batch_bytes_max - ENTRY.size
