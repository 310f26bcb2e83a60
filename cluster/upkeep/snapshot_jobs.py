"""Runs the blocking jobs of compaction and repair in one thread, one at a time."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, TypeVar

from cluster.state.errors import CorruptState
from cluster.storage.sealed_files import DataDirectoryError
from cluster.storage.snapshots import SnapshotDamaged

if TYPE_CHECKING:
    from collections.abc import Callable
    from concurrent.futures import Executor, Future

    from cluster.util.clock import Clock

logger = logging.getLogger("flo.snapshot")

_T = TypeVar("_T")

_RETRY_S = 5.0
"""Delay after a failed job, for example for lack of space."""
NO_PARTITION = -1


class SnapshotJobs:
    """The node's snapshot thread. All methods and callbacks run on the event loop."""

    def __init__(
        self,
        *,
        clock: Clock,
        executor: Executor,
        call_soon_threadsafe: Callable[[Callable[[], None]], object],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        self.is_busy = False
        """True from `run` until the job's callback; no other job may start meanwhile."""
        self.is_stopped = False
        """Once true, no job may start, and the result of a running job is ignored."""
        self.next_check_at = 0.0
        """When compaction next checks the partitions for work. The end of a job resets it."""
        self._clock = clock
        self._executor = executor
        self._call_soon_threadsafe = call_soon_threadsafe
        self._on_failure = on_failure
        self._partition = NO_PARTITION
        self._retry_at: dict[int, float] = {}
        """Maps each partition to the earliest time of the next attempt after a failed job."""

    def uses(self, partition: int) -> bool:
        return self.is_busy and self._partition == partition

    def is_backing_off(self, partition: int) -> bool:
        return self._clock.monotonic() < self._retry_at.get(partition, 0.0)

    def reset_backoff(self, partition: int) -> None:
        self._retry_at.pop(partition, None)

    def run(
        self,
        job: Callable[[], _T],
        done: Callable[[_T], None],
        number: int = NO_PARTITION,
        failed: Callable[[Exception], None] | None = None,
    ) -> None:
        """Starts a job for partition `number`. `failed` gets errors of the disk and damage; any
        other exception stops the node."""
        self.is_busy, self._partition = True, number
        future = self._executor.submit(job)

        def finished() -> None:
            self.is_busy = False
            self.next_check_at = 0.0
            if self.is_stopped:
                return
            try:
                done(future.result())
            except (OSError, SnapshotDamaged, CorruptState, DataDirectoryError) as error:
                self._retry_at[number] = self._clock.monotonic() + _RETRY_S
                logger.error("%s; retrying in %g s", _what_failed(number, error), _RETRY_S)
                if failed is not None:
                    failed(error)
            except Exception as bug:
                self.is_stopped = True
                self._on_failure(bug)

        def wake(_: Future[_T]) -> None:
            self._call_soon_threadsafe(finished)

        future.add_done_callback(wake)


def _what_failed(number: int, error: Exception) -> str:
    what = "deleting old files" if number == NO_PARTITION else f"partition {number}: snapshot"
    return f"{what}: {error}"
