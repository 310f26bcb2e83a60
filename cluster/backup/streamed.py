"""Snapshots for backups and repairs that the disk has no space for: they are read straight from the
state."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from cluster.partition.partition import Partition
    from cluster.storage.pinned_snapshot import PinnedSnapshot
    from cluster.storage.snapshots import SnapshotInfo
    from cluster.upkeep.pins import Pins
    from cluster.util.clock import Clock

_FINISHED_S: Final = 2.0
"""For a repeated read of the last pieces."""


class StreamedSnapshots:
    """One for each partition, which is read once and roughly in order. Call `tick` often."""

    def __init__(self, pins: Pins, clock: Clock) -> None:
        self._pins = pins
        self._clock = clock
        self._streams: dict[int, PinnedSnapshot] = {}
        self._used_at: dict[int, float] = {}

    def prepares(self, number: int) -> bool:
        stream = self._streams.get(number)
        return stream is not None and stream.is_open and not stream.furthest

    def take(self, partition: Partition, least: int) -> SnapshotInfo | None:
        """A snapshot with this entry; None while it is prepared, or another one is being read.
        Raises OSError."""
        number = partition.partition_id
        stream = self._streams.get(number) or self._pins.pin(partition, least)
        if stream is None or stream.furthest:
            return None
        self._streams[number], self._used_at[number] = stream, self._clock.monotonic()
        if stream.index < least and stream.is_verified:
            stream.close()  # Whoever asked for it can use the next one too.
        if not stream.is_open:
            del self._streams[number]
            if (error := stream.measured.exception()) is not None:
                raise OSError(f"the replica's state cannot be copied: {error}") from error
        is_ready = stream.is_open and stream.is_verified and stream.index >= least
        return stream.info if is_ready else None

    def read(self, number: int, digest: bytes, offset: int, count: int) -> bytes | None:
        """None for another snapshot, or far out of order. Raises OSError."""
        stream = self._streams.get(number)
        if stream is None or not (stream.is_open and stream.is_verified):
            return None
        if stream.info.digest != digest or offset > stream.info.size or not stream.is_near(offset):
            return None
        self._used_at[number] = self._clock.monotonic()
        return stream.read(offset, count)

    def tick(self) -> None:
        for number, stream in list(self._streams.items()):
            has_ended = stream.is_finished or not stream.is_open
            if has_ended and self._clock.monotonic() > self._used_at[number] + _FINISHED_S:
                self._streams.pop(number).close()

    def stop(self) -> None:
        while self._streams:
            self._streams.popitem()[1].close()
