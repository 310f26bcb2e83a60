"""Pins states for snapshots that the disk has no space for, and limits what the pins cost.

While a state is pinned, LMDB reuses none of its pages, and the log keeps the entries that the
receiver needs next. So every write takes new space, even a delete.
"""

from __future__ import annotations

import logging
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from cluster.state.errors import CorruptState
from cluster.storage.pinned_snapshot import PinnableStore, PinnedSnapshot

if TYPE_CHECKING:
    from cluster.partition.partition import Partition
    from cluster.storage.wal import Wal
    from cluster.upkeep.watermarks import DiskSpaceWatermarks
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.snapshot")

STALLED_S = 30.0
"""A verified pin is dropped when its reader has made no progress for so long."""
_RETRY_MAX_S: Final = 60.0
_PINS_MAX: Final = 4
"""Followers wait while so many states are pinned, since each pin takes threads and memory."""
_DURATION_MIN_S: Final = 5.0
_RATE_MIN: Final = 64 << 10


def write_rate(marks: DiskSpaceWatermarks, log_bytes_left: int, age_s: float) -> int:
    """The bytes of disk space per second that the writers of a pinned state may use.

    The remaining space must last twice as long as the pin has existed, so it outlasts a transfer of
    any length. Inside the reserve, a part of it counts: consumers must continue.
    """
    space = max(marks.free - marks.reserve, (marks.free - marks.reserve // 4) // 4)
    return max(_RATE_MIN, int(min(space, 2 * log_bytes_left) / max(2 * age_s, _DURATION_MIN_S)))


@dataclass(slots=True)
class _PinnedPartition:
    """Lasts from a partition's first pin until its receivers have caught up."""

    began_at: float
    ticked_at: float
    free_bytes: int
    """The free disk space at `began_at`."""
    pins: dict[PinnedSnapshot, tuple[int, float]] = field(default_factory=dict)
    """The open pins, each with its reader's offset and the time when that was reached."""
    delivered_index: int = 0
    """The last entry of the last snapshot that was read to its end."""
    catch_up_index: int = 0
    catch_up_until: float = 0.0


class Pins:
    """The pinned snapshots of a node. Call `tick` often."""

    def __init__(self, wal: Wal, clock: Clock) -> None:
        self.marks: DiskSpaceWatermarks | None = None
        self._wal = wal
        self._clock = clock
        self._pinned: dict[Partition, _PinnedPartition] = {}
        self._retries: dict[int, tuple[float, float]] = {}
        """By partition, the end and the length of the pause after a dropped pin."""

    @property
    def has_work(self) -> bool:
        return bool(self._pinned)

    def may_pin(self, partition: Partition) -> bool:
        """False while another state is being verified, and for a while after a dropped pin."""
        pins = [pin for each in self._pinned.values() for pin in each.pins]
        is_busy = not all(pin.measured.done() for pin in pins)
        retry_at, _ = self._retries.get(partition.partition_id, (0.0, 0.0))
        return not is_busy and self._clock.monotonic() >= retry_at

    def pin(self, partition: Partition, least: int) -> PinnedSnapshot | None:
        """Begins to verify a snapshot that has entry `least`; None until that entry is flushed."""
        replica = partition.replica
        if replica.flushed_index < least or replica.sliced is not None:
            partition.flush()
        store, index = replica.backing, replica.flushed_index
        term = self._wal.group(partition.partition_id).term_at(index)
        if partition.is_stopped or partition.disk_full or index < least or term is None:
            return None
        if not isinstance(store, PinnableStore) or not store.is_complete:
            return None
        pin, now = PinnedSnapshot(store.pin(), index, term), self._clock.monotonic()
        first = _PinnedPartition(now, now, 0 if self.marks is None else self.marks.free)
        self._pinned.setdefault(partition, first).pins[pin] = 0, now
        return pin

    def pin_for_follower(self, partition: Partition) -> None:
        """Passes a pinned snapshot to a leader's transfer, if a follower waits for one."""
        count = sum([len(each.pins) for each in self._pinned.values()])
        if partition.transfer.wants_pin and count < _PINS_MAX and self.may_pin(partition):
            pin = self.pin(partition, partition.group.base_index)
            if pin is not None:
                partition.transfer.add_pin(pin)

    def holds_entry(self, partition: Partition, index: int) -> bool:
        """Whether the receiver of a pinned snapshot will need the entry at `index`."""
        pinned = self._pinned.get(partition)
        if pinned is None:
            return False
        is_lacked = 0 < pinned.delivered_index < index and _follower_lacks(partition, index)
        return is_lacked or any(pin.index < index for pin in pinned.pins)

    def tick(self, log_bytes_max: int, own_bytes_max: int) -> None:
        """Writers slow down as the log nears `log_bytes_max`, or their partition's entries
        `own_bytes_max`."""
        for partition, pinned in list(self._pinned.items()):
            now, marks = self._clock.monotonic(), self.marks
            is_short = partition.disk_full or (
                marks is not None and marks.free < min(marks.reserve // 4, pinned.free_bytes // 2)
            )
            for pin in list(pinned.pins):
                self._check(partition, pin, now, is_short=is_short)
            is_awaited = now < pinned.catch_up_until and not is_short
            if not (
                pinned.pins or (is_awaited and _follower_lacks(partition, pinned.catch_up_index))
            ):
                del self._pinned[partition]
                partition.throttle.lift()
            elif marks is not None:
                own_left = own_bytes_max - self._wal.group(partition.partition_id).nbytes
                left = min(log_bytes_max - self._wal.bytes_in_use, own_left)
                rate = write_rate(marks, left, now - pinned.began_at)
                partition.throttle.refill(rate, now - pinned.ticked_at)
            pinned.ticked_at = now

    def _check(
        self, partition: Partition, pin: PinnedSnapshot, now: float, *, is_short: bool
    ) -> None:
        pinned = self._pinned[partition]
        offset, moved_at = pinned.pins[pin]
        error = pin.measured.exception() if pin.measured.done() else None
        if isinstance(error, CorruptState) and not partition.is_stopped:
            partition.stop_damaged(str(error))
        if partition.is_stopped or not pin.is_open:
            pin.close()
            del pinned.pins[pin]
            if pin.is_finished:
                self._retries.pop(partition.partition_id, None)
                pinned.delivered_index, pinned.catch_up_index = (
                    pin.index,
                    partition.group.last_index,
                )
                # The receiver verifies the rows too, which takes about as long as it did here.
                pinned.catch_up_until = now + STALLED_S + now - pinned.began_at
        elif error is not None or is_short:
            self._drop(partition, pin, str(error or "the disk is nearly full; free space on it"))
        elif pin.furthest > offset or not pin.is_verified:
            pinned.pins[pin] = pin.furthest, now
        elif now > moved_at + STALLED_S:
            self._drop(partition, pin, "its receiver makes no progress; see the receiver's log")

    def _drop(self, partition: Partition, pin: PinnedSnapshot, why: str) -> None:
        number = partition.partition_id
        logger.warning("partition %d: dropped the snapshot of entry %d: %s", number, pin.index, why)
        pin.close()
        _, pause_s = self._retries.get(number, (0.0, 1.0))
        pause_s = min(2 * pause_s, _RETRY_MAX_S)
        self._retries[number] = self._clock.monotonic() + pause_s, pause_s


def _follower_lacks(partition: Partition, index: int) -> bool:
    group = partition.group
    return not partition.is_stopped and group.is_leader and group.followers.any_lacks(index)
