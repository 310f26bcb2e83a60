"""A replica's part in a comparison: it verifies and hashes a range of its rows as they were after
one entry, in short steps between other work."""

from __future__ import annotations

import logging
from dataclasses import dataclass
from hashlib import blake2b
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.backup.background_work import BackgroundWork
from cluster.primitives.checking import checked_rows
from cluster.primitives.kv import keyspace
from cluster.state.checked_pages import PageCheckingReader
from cluster.state.checksum import corrupt
from cluster.state.errors import CorruptState
from cluster.state.store import FileReadTransaction, ReadTransaction, Table
from cluster.upkeep.space import space_of
from flo.wire.messages.comparison import DAMAGED, DETAIL_BYTES_MAX, INTACT, UNCHECKED

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from cluster.control.devices import NodeEnvironment
    from cluster.partition.partition import Partition
    from cluster.state.overlay import Overlay

logger = logging.getLogger("flo.comparison")

END: Final = 255
"""In place of a table: no rows are left."""
LATE: Final = b"late"
"""The status of a replica that may succeed at another attempt."""
RANGE_S: Final = 30.0
"""The longest time for which a range keeps LMDB from reusing pages."""
_CATCH_UP_S: Final = 3.0
_WORK_S: Final = 0.002
_PAUSE_S: Final = 0.002
_STEP_BYTES: Final = 16 << 10
_ROW_COST_BYTES: Final = 256
_SMALL_FILE_BYTES: Final = 64 << 20
"""The free pages of a larger file take too long to check in one step."""
_TABLES: Final = list(Table)


class RowRange(NamedTuple):
    """The rows after `key` of `table`, up to about `nbytes`, in the state after `entry`."""

    partition: int
    entry: int
    table: int
    key: bytes
    nbytes: int


class RangeDigest(NamedTuple):
    status: bytes
    detail: bytes = b""
    digest: bytes = b""
    table: int = END
    key: bytes = b""
    """The last row of the range."""
    rows: int = 0
    nbytes: int = 0


def no_digest(status: bytes, detail: str) -> RangeDigest:
    return RangeDigest(status, detail.encode(errors="replace")[:DETAIL_BYTES_MAX])


def digest_steps(
    txn: Overlay, stored: ReadTransaction, asked: RowRange, *, checks_free_pages: bool = False
) -> Iterator[RangeDigest | None]:
    """Yields None after each short step, and at last the result. Equal states end the range at the
    same row. Raises `CorruptState`."""
    pages = stored.stored_rows() if isinstance(stored, FileReadTransaction) else None
    if pages is not None:
        txn.lowest().move_to(PageCheckingReader(stored, pages))
    digest = blake2b(digest_size=16)
    rows = nbytes = 0
    step_end, last = _STEP_BYTES, (END, b"")
    for number, key in checked_rows(txn, (asked.table, asked.key)):
        table = _TABLES[number]
        value = keyspace.get_row(txn, key) if table is Table.KV else txn.get(table, key)
        if value is None:
            raise corrupt(table, key, "a scan finds this row, but a lookup by key does not")
        digest.update(b"%d %d %d\n%b" % (number, len(key), len(value), key))
        digest.update(value)
        rows += 1
        nbytes += len(key) + len(value)
        cost = nbytes + rows * _ROW_COST_BYTES
        if cost >= asked.nbytes:
            last = number, key
            break
        if cost >= step_end:
            step_end = cost + _STEP_BYTES
            yield None
    if pages is not None and checks_free_pages and last[0] == END:
        pages.check_free_space()
    yield RangeDigest(INTACT, b"", digest.digest(), *last, rows, nbytes)


@dataclass(slots=True)
class _DigestJob:
    partition: Partition
    asked: RowRange
    done: Callable[[RangeDigest], None]
    began_at: float
    hashing: BackgroundWork[RangeDigest]
    steps: Iterator[RangeDigest | None] | None = None

    def release(self) -> None:
        self.hashing.drop()
        self.partition.replica.unpin()


class RangeDigests:
    """One range of each partition at a time. Call `tick` often."""

    def __init__(self, devices: NodeEnvironment) -> None:
        self._clock = devices.clock
        self._call_later = devices.call_later
        self._works: dict[int, _DigestJob] = {}
        self._is_scheduled = False

    def begin(
        self, partition: Partition, asked: RowRange, done: Callable[[RangeDigest], None]
    ) -> None:
        if asked.partition in self._works:
            self._end(asked.partition, no_digest(LATE, "another replica comparison has started"))
        replica = partition.replica
        work = _DigestJob(
            partition, asked, done, self._clock.monotonic(), BackgroundWork(self._clock)
        )
        if asked.entry > replica.applied_index:
            if partition.disk_full:
                done(no_digest(UNCHECKED, "the replica is behind the leader, and its disk is full"))
                return
            replica.pin_at(asked.entry, work.hashing.yield_points)
        elif asked.entry < replica.applied_index or partition.is_changing:
            done(no_digest(LATE, "the replica is busy applying later log entries"))
            return
        else:
            partition.read_applied(lambda _: replica.pin(work.hashing.yield_points))
        self._works[asked.partition] = work
        self._schedule()

    def tick(self) -> None:
        if self._works and not self._is_scheduled:
            self._run()

    def stop(self) -> None:
        while self._works:
            self._works.popitem()[1].release()

    def _schedule(self) -> None:
        if self._works and not self._is_scheduled and self._call_later is not None:
            self._is_scheduled = True
            self._call_later(_PAUSE_S, self._run)

    def _run(self) -> None:
        self._is_scheduled = False
        until = self._clock.monotonic() + _WORK_S
        for number, work in list(self._works.items()):
            result = self._advance(work, until)
            if result is not None:
                self._end(number, result)
            if self._clock.monotonic() >= until:
                break
        self._schedule()

    def _advance(self, work: _DigestJob, until: float) -> RangeDigest | None:
        replica, age_s = work.partition.replica, self._clock.monotonic() - work.began_at
        if work.partition.is_stopped:  # Its store may be closed.
            return no_digest(LATE, "the replica has stopped")
        if replica.pinned is None:
            return (
                no_digest(LATE, "the replica is behind the leader") if age_s > _CATCH_UP_S else None
            )
        if age_s > RANGE_S:
            return no_digest(LATE, "the replica reads its state too slowly")
        try:
            if work.steps is None:
                is_small = space_of(work.partition).state_bytes <= _SMALL_FILE_BYTES
                work.steps = digest_steps(*replica.pinned, work.asked, checks_free_pages=is_small)
            with replica.backing.read():  # It turns LMDB's errors into `CorruptState`.
                result = work.hashing.advance(work.steps.__next__, until)
        except CorruptState as damage:
            return no_digest(DAMAGED, str(damage))
        except Exception as error:
            logger.exception(
                "partition %d: cannot read the replica's state for a replica comparison",
                work.asked.partition,
            )
            return no_digest(UNCHECKED, f"the replica cannot read its state: {error!r}")
        return result

    def _end(self, number: int, result: RangeDigest) -> None:
        work = self._works.pop(number)
        work.release()
        work.done(result)
