"""Computes the digest of a state as it was at a restore point, in short steps between other
work."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.backup.background_work import BackgroundWork
from cluster.backup.node_calls import refused
from cluster.storage.lmdb_store import LmdbStore
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.backup.node_calls import Tell
    from cluster.control.devices import NodeEnvironment
    from cluster.partition.partition import Partition
    from flo.wire.messages.backup import RestorePointDigestRequest

logger = logging.getLogger("flo.backup")

_WORK_S, _PAUSE_S = 0.001, 0.004
_UNASKED_S: Final = 30.0
"""The work ends when nobody has asked for any digest for so long."""
_GROWTH_BYTES: Final = 256 << 20
"""A store reuses no pages while an old state is read. The work ends when the frozen states have
grown by so much, and by a quarter."""


class _DigestJob(NamedTuple):
    partition: "Partition"  # noqa: UP037  # mypyc would look for the name in this module
    entry: int
    first_bytes: int
    hashing: BackgroundWork[str]


class StateDigestJobs:
    """One for each partition at a time. Call `tick` often."""

    def __init__(self, devices: NodeEnvironment, growth_bytes: int = _GROWTH_BYTES) -> None:
        self._clock = devices.clock
        self._call_later = devices.call_later
        self._growth_bytes = growth_bytes
        self._works: dict[int, _DigestJob] = {}
        self._found: dict[int, tuple[int, str]] = {}
        self._asked_at = 0.0
        self._is_scheduled = False

    def begin(self, partition: Partition, entry: int) -> None:
        """For an entry that is not applied yet."""
        self._asked_at = self._clock.monotonic()
        self._end(partition.partition_id)
        work = _DigestJob(partition, entry, _used_bytes(partition), BackgroundWork(self._clock))
        self._works[partition.partition_id] = work
        partition.replica.freeze_at(entry, work.hashing.yield_points)

    def tell(self, asked: RestorePointDigestRequest, tell: Tell) -> None:
        self._asked_at = self._clock.monotonic()
        work, found = self._works.get(asked.partition), self._found.get(asked.partition)
        if found is not None and found[0] == asked.entry:
            tell((0, found[1].encode()))
        elif work is not None and work.entry == asked.entry:
            tell((0, b""))
        else:
            tell(
                refused(
                    Reason.NOT_FOUND,
                    f"node {asked.node} has cancelled the computation of this state digest",
                )
            )

    def tick(self) -> None:
        if not self._works:
            return
        for number, work in list(self._works.items()):
            # The store of a retired replica may be closed; a full one needs its free pages.
            if work.partition.is_stopped or work.partition.disk_full:
                self._end(number)
        first = sum([each.first_bytes for each in self._works.values()])
        growth = sum([_used_bytes(each.partition) for each in self._works.values()]) - first
        is_unasked = self._clock.monotonic() > self._asked_at + _UNASKED_S
        if is_unasked or growth > max(self._growth_bytes, first // 4):
            self.stop()
        elif not self._is_scheduled:
            self._go_on()

    def stop(self) -> None:
        for number in list(self._works):
            self._end(number)

    def _go_on(self) -> None:
        self._is_scheduled = False
        until = self._clock.monotonic() + _WORK_S
        for number, work in list(self._works.items()):
            if work.partition.replica.is_frozen and self._advance(work, until):
                self._end(number)
            if self._clock.monotonic() >= until:
                if self._works and self._call_later is not None:
                    self._is_scheduled = True
                    self._call_later(_PAUSE_S, self._go_on)
                return

    def _advance(self, work: _DigestJob, until: float) -> bool:
        """True when the work is over."""
        number = work.partition.partition_id
        try:
            digest = work.hashing.advance(work.partition.replica.digest_frozen, until)
            if digest is None:
                return False
        except Exception as error:
            # If the state is damaged, the replica finds that by itself.
            logger.warning(
                "partition %d: cannot compute the state digest for a backup: %s", number, error
            )
        else:
            self._found[number] = work.entry, digest
        return True

    def _end(self, number: int) -> None:
        work = self._works.pop(number, None)
        if work is not None:
            work.hashing.drop()
            work.partition.replica.thaw()


def _used_bytes(partition: Partition) -> int:
    store = partition.replica.backing
    return store.used_bytes if isinstance(store, LmdbStore) else 0
