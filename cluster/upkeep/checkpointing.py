"""Decides when the states of a node get checkpoints, and writes one at a time in a thread."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from concurrent.futures import Executor, Future

    from cluster.partition.partition import Partition
    from cluster.storage.checkpoints import Checkpoints
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.snapshot")

EVERY_S: Final = 10.0
"""The checkpoint interval of a changing state. It limits the replay at a restart."""
WRITTEN_BYTES_MAX: Final = 32 << 20
"""The bytes that all states of a machine may write between checkpoints. Replaced pages are reused
only after a checkpoint, so the files grow by this much."""
_WRITTEN_BYTES_LEAST: Final = 2 << 20
_TIGHT_EVERY_S: Final = 1.0
_CHECK_EVERY_S: Final = 0.1
_RETRY_S: Final = 1.0


class CheckpointScheduler:
    """Schedules the checkpoints of a node's states. Call `tick` often; it does not block. The
    callback `checkpoints_of` returns a partition's checkpoint manager, or None if the partition has
    not been upgraded to use checkpoints."""

    def __init__(
        self,
        partitions: Mapping[int, Partition],
        checkpoints_of: Callable[[int], Checkpoints | None],
        *,
        clock: Clock,
        executor: Executor,
        call_soon_threadsafe: Callable[[Callable[[], None]], object],
        on_failure: Callable[[BaseException], None],
        member_count: int = 1,
    ) -> None:
        self.tight_bytes = 0
        """The bytes that all states may write between checkpoints while the disk is nearly full;
        else 0."""
        self.defers_first: Callable[[], bool] = lambda: False
        """While true, a state's first checkpoint, which creates a file, waits until the log needs
        it."""
        self._member_count = member_count
        self._partitions = partitions
        self._checkpoints_of = checkpoints_of
        self._clock = clock
        self._executor = executor
        self._call_soon_threadsafe = call_soon_threadsafe
        self._on_failure = on_failure
        self._queue: dict[int, bool] = {}
        """The partitions that are due for a checkpoint, in order, and whether log compaction waits
        for each."""
        self._writing: int | None = None
        """The partition whose checkpoint is being written, or None. It stays in `_queue` until the
        write ends."""
        self._begun_at: dict[int, float] = {}
        self._retry_at: dict[int, float] = {}
        """Maps each partition to the earliest time to retry a failed checkpoint. A success removes
        the entry."""
        self._check_at = 0.0
        self._is_stopped = False

    @property
    def is_awaited(self) -> bool:
        """Whether log compaction waits for a checkpoint that is queued or being written."""
        return any(self._queue.values())

    @property
    def is_busy(self) -> bool:
        return bool(self._queue)

    def index_of(self, number: int) -> int | None:
        """The last index that a partition's checkpoint covers; 0 before the first, None below the
        feature level `CHECKPOINTS`."""
        checkpoints = self._checkpoints_of(number)
        return None if checkpoints is None else checkpoints.index

    def uses(self, number: int) -> bool:
        """Whether a partition's checkpoint is being written; its store must then stay open."""
        return self._writing == number

    def want(self, number: int) -> None:
        """Requests a checkpoint of a partition's flushed state, for log compaction."""
        self._queue[number] = True
        self._advance()

    def tick(self) -> None:
        now = self._clock.monotonic()
        if now >= self._check_at:
            self._check_at = now + _CHECK_EVERY_S
            for number in self._partitions:
                if number not in self._queue and self._is_due(number, now):
                    self._queue[number] = False
            self._advance()

    def stop(self) -> None:
        self._is_stopped = True

    def _outdated(self, number: int) -> Checkpoints | None:
        """Returns the checkpoint manager of partition `number` if its replica is running, needs a
        new checkpoint, and is not waiting to retry a failed one; else None."""
        partition = self._partitions.get(number)
        if partition is None or partition.is_stopped:
            return None
        checkpoints = self._checkpoints_of(number)
        if checkpoints is None:
            return None
        replica = partition.replica
        if self.defers_first() and not (checkpoints.index or self._queue.get(number)):
            return None
        if checkpoints.index >= replica.flushed_index and not replica.merge_needs_checkpoint:
            return None
        return checkpoints if self._clock.monotonic() >= self._retry_at.get(number, 0.0) else None

    def _is_due(self, number: int, now: float) -> bool:
        checkpoints = self._outdated(number)
        if checkpoints is None:
            return False
        states = self._member_count * len(self._partitions)
        share = max(_WRITTEN_BYTES_LEAST, WRITTEN_BYTES_MAX // states)
        every_s = EVERY_S
        if self.tight_bytes:
            share, every_s = min(share, self.tight_bytes // states), _TIGHT_EVERY_S
        partition = self._partitions[number]
        # The estimate is 0 while a file that was opened with free pages does not grow.
        written = max(checkpoints.written_bytes, partition.replica.uncheckpointed_bytes)
        needs_pages = written >= share or partition.disk_full
        is_old = number not in self._begun_at or now >= self._begun_at[number] + every_s
        return needs_pages or is_old or not checkpoints.index

    def _advance(self) -> None:
        while self._queue and self._writing is None and not self._is_stopped:
            number = next(iter(self._queue))
            checkpoints = self._outdated(number)
            if checkpoints is None:
                del self._queue[number]
            else:
                self._begin(number, checkpoints)

    def _begin(self, number: int, checkpoints: Checkpoints) -> None:
        replica = self._partitions[number].replica
        try:
            write = checkpoints.begin(replica.flushed_index)
        except OSError as error:
            self._failed(number, error)
            return
        replica.uncheckpointed_bytes = 0
        self._writing, self._begun_at[number] = number, self._clock.monotonic()

        def wake(job: Future[None]) -> None:
            self._call_soon_threadsafe(partial(self._end, number, checkpoints, job.exception()))

        self._executor.submit(write).add_done_callback(wake)

    def _end(self, number: int, checkpoints: Checkpoints, error: BaseException | None) -> None:
        self._writing = None
        del self._queue[number]
        if self._is_stopped:
            return
        checkpoints.end(is_durable=error is None)
        if error is None:
            self._retry_at.pop(number, None)
        elif isinstance(error, OSError):
            self._failed(number, error)
        else:
            self._is_stopped = True
            self._on_failure(error)
        self._advance()

    def _failed(self, number: int, error: OSError) -> None:
        if number not in self._retry_at:
            logger.error(
                "partition %d: checkpoint failed: %s; retrying every %g s", number, error, _RETRY_S
            )
        self._retry_at[number] = self._clock.monotonic() + _RETRY_S
