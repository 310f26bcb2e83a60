"""Checks the checksums of all stored rows, slowly, so that damage in cold data is repaired while
the other replicas, or the snapshot and the log, still have it."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.primitives.checking import checked_rows

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from random import Random

    from cluster.partition.partition import Partition
    from cluster.raft.types import NodeId
    from cluster.state.store import ReadTransaction, Store
    from cluster.util.clock import Clock

FIRST_WITHIN_S: Final = 3600.0
PASS_EVERY_S: Final = 86_400.0
STEP_EVERY_S: Final = 1.0
_STEP_S: Final = 0.002
_STEP_ROWS: Final = 4096


class Scrubber:
    """Verifies the stored rows of a node's replicas in the background. Call `tick` often. Time and
    order are random, so that replicas do not stop together, and restarts leave no partition out.
    `works` tells whether a peer's replica is running. `check_snapshot` starts the check of a kept
    snapshot, or returns false for another attempt."""

    def __init__(
        self,
        partitions: Mapping[int, Partition],
        clock: Clock,
        rng: Random,
        works: Callable[[NodeId, int], bool],
        check_snapshot: Callable[[int], bool] = lambda _: True,
    ) -> None:
        self._check_snapshot = check_snapshot
        self._partitions = partitions
        self._clock = clock
        self._rng = rng
        self._works = works
        self._pass_at = clock.monotonic() + rng.uniform(FIRST_WITHIN_S / 10, FIRST_WITHIN_S)
        self._step_at = 0.0
        self._left: list[int] = []
        self._after = 0, b""

    def tick(self) -> None:
        now = self._clock.monotonic()
        if now < self._step_at:
            return
        self._step_at = now + STEP_EVERY_S
        if not self._left and now >= self._pass_at:
            self._pass_at, self._left = now + PASS_EVERY_S, list(self._partitions)
            self._rng.shuffle(self._left)
        if self._left and not self._go_on(self._partitions.get(self._left[-1]), now + _STEP_S):
            self._left.pop()
            self._after = 0, b""

    def _go_on(self, partition: Partition | None, until: float) -> bool:
        """Verifies the next rows of a partition; returns whether rows are left. It waits until all
        peer replicas run, since finding damage stops this replica."""
        if partition is None or partition.damage:
            return False
        peers = partition.group.members.peers
        if not all(self._works(node, partition.partition_id) for node in peers):
            return True
        is_due = partition.snapshots.is_kept and partition.serves and self._after == (0, b"")
        if is_due and not self._check_snapshot(partition.partition_id):
            return True
        return (
            partition.read_flushed(partial(self._check, partition.replica.backing, until)) is True
        )

    def _check(self, store: Store, until: float, _applied: ReadTransaction) -> bool:
        with store.read() as txn:
            for count, place in enumerate(checked_rows(txn, self._after), 1):
                if count >= _STEP_ROWS or self._clock.monotonic() >= until:
                    self._after = place
                    return True
        return False
