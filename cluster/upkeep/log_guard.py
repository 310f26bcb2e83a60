"""Keeps the log from growing without limit while old segments cannot be deleted.

Compaction normally keeps the log within its limit. It cannot while a snapshot takes long or finds
no space, or while `stopped_logs` cannot move the entries of a stalled replica. Above three times
the limit, this node refuses writes to partitions that it leads. Raft's own entries, and those of
other leaders, are still accepted, so that accepted writes are committed and applied, and a snapshot
can follow.

Above four times the limit, entries of other leaders are refused too, but only while a snapshot or a
checkpoint is being written. This ends without help from other nodes; any other work might need the
very entries that are refused.
"""

import logging
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.partition.partition import Partition
    from cluster.storage.wal import Wal

logger = logging.getLogger("flo.snapshot")

REFUSE_AT = 3
"""The multiple of the log's limit above which this node refuses writes."""
HOLD_BACK_AT = 4
"""The multiple of the WAL's size limit above which a node refuses not only client writes but also
the entries that it receives as a follower. This applies only while a snapshot or checkpoint is
being written."""
_PROBE_BYTES = 1 << 20
"""The log counts as full if it cannot take this many more bytes: about the largest batch of entries
in one message."""


def cannot_flush(partition: "Partition") -> bool:
    """Whether a running replica's state takes no changes, however much space the disk has."""
    return partition.applying.map_full or partition.replica.is_unflushable


class LogSizeGuard:
    """Checks the size of a node's log and informs its partitions."""

    def __init__(self, wal: "Wal", partitions: "dict[int, Partition]", bound: int) -> None:
        self.bound = bound
        """The WAL size limit in force, in bytes. It rises with the adaptive limit at once, but
        falls only as fast as the WAL shrinks."""
        self._wal = wal
        self._partitions = partitions
        self._refuses = False
        self._over_limit: set[int] = set()

    def limit_replicas(self, bound: int) -> None:
        """A replica that cannot flush refuses writes once its own entries exceed `bound`, and its
        leader's entries at twice that. The margin lets a new leader commit, and serve reads."""
        self._over_limit.clear()
        for number, partition in self._partitions.items():
            log = self._wal.group(number)
            nbytes = log.nbytes if cannot_flush(partition) else 0
            log.is_full = nbytes > 2 * bound
            if nbytes > bound:
                self._over_limit.add(number)

    def follow(self, bound: int) -> None:
        """Adopts compaction's size limit for the log. A lower limit takes effect only as the log
        shrinks, since compaction needs time."""
        self.bound = max(bound, min(self.bound, self._wal.bytes_in_use))

    def check(self, *, busy: bool) -> None:
        """Refuses or accepts writes according to the log's size. `busy`: a snapshot or a checkpoint
        is being written, or segments are being deleted.

        Raises WalFailed.
        """
        wal = self._wal
        in_use = wal.bytes_in_use
        wal.holds_back = busy and in_use > HOLD_BACK_AT * self.bound
        refuses = in_use > REFUSE_AT * self.bound
        if refuses != self._refuses:
            self._refuses = refuses
            self._log_change(in_use, busy=busy)
        full = not wal.holds_back and not wal.has_capacity(_PROBE_BYTES)
        for partition in self._partitions.values():
            partition.log_too_long = refuses or partition.partition_id in self._over_limit
            partition.log_full = full

    def _log_change(self, in_use: int, *, busy: bool) -> None:
        if not self._refuses:
            logger.warning("write-ahead log is %d bytes: accepting writes again", in_use)
            return
        logger.error(
            "write-ahead log is %d bytes (limit %d): refusing writes until old segments can be"
            " deleted. %s",
            *(in_use, REFUSE_AT * self.bound, self._why(busy=busy)),
        )

    def _why(self, *, busy: bool) -> str:
        needed = {number: self._wal.group(number).needed_sequence for number in self._partitions}
        oldest = min(filter(None, needed.values()), default=0)
        holding = [number for number, sequence in needed.items() if sequence == oldest]
        stopped = [number for number in holding if self._partitions[number].is_stopped]
        if stopped:
            return f"Stopped partitions still need the segments: {stopped}. Repair this node"
        if busy:
            return "A snapshot is being written: is the disk slow?"
        return (
            f"Partitions {holding} still need the segments: they have no majority, or no space "
            "for a snapshot; see the other log messages"
        )
