"""The base class of the context passed to command handlers. It holds what all data types share,
such as the transaction, the time, sessions and timers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.levels import FIRST, STORED_DELETIONS
from cluster.state.freeze import WriteFreeze
from cluster.state.garbage import GarbageCollector
from cluster.state.recent import RecentKeyChanges
from cluster.state.sessions import SessionTable
from cluster.state.timers import Timers
from cluster.state.yield_points import YieldPoints

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from cluster.state.commands import DecodedCommand
    from cluster.state.garbage import Drop
    from cluster.state.store import ReadTransaction, Table, WriteTransaction


class BaseStateMachineContext:
    """State that the state machine itself uses; `cluster.primitives.context` adds what handlers
    need.

    `txn` is the transaction of the entry being applied. `stamp_ms` is the applied time (the
    *stamp*), the only clock of the state machine. `revision` counts the changes of keys and is the
    version of the latest one. `level` decides what commands do: see `cluster/levels.py`.

    `touched` has the wait keys (topics), such as queue names, for which data may have arrived since
    it was last read, with about how many blocked calls each can serve. It is not part of the state.
    """

    __slots__ = (
        "freeze",
        "garbage",
        "last_id",
        "level",
        "listening",
        "recent",
        "revision",
        "sessions",
        "stamp_ms",
        "timers",
        "touched",
        "txn",
        "yield_points",
    )

    txn: WriteTransaction

    def __init__(self, drops: Mapping[Table, Drop]) -> None:
        """`drops` has, by table, the callback that deletes a row's dependent rows when that row is
        garbage-collected."""
        self.sessions = SessionTable()
        self.freeze = WriteFreeze()
        self.timers = Timers()
        self.garbage = GarbageCollector(drops)
        self.stamp_ms = 0
        self.level = FIRST
        self.revision = 0
        self.last_id = 0
        self.recent = RecentKeyChanges()
        """The buffers of recently written and deleted keys, which serve watches. Only the deletions
        are also persisted."""
        self.yield_points = YieldPoints()
        """The yield points at which long commands let the event loop run."""
        self.touched: dict[bytes, int] = {}
        self.listening = False
        """Whether any client calls are blocked on this partition. If not, handlers need not record
        which blocked reads to wake: no read can begin to wait while an entry is being applied."""

    # --- what the state machine calls; a subclass adds its own part ---

    @property
    def due_ms(self) -> int:
        """The earliest time at which anything expires or falls due, unix milliseconds."""
        return 0 if self.garbage.pending else self.timers.earliest_ms

    @property
    def buried(self) -> int:
        """The number of tombstones of deleted keys, which is stored with the state machine's
        counters; 0 unless a subclass overrides it."""
        return 0

    def load(self, txn: ReadTransaction, last_session: int, buried: int) -> None:
        """Reloads everything from the store. Raises `CorruptState`."""
        self.touched = {}
        self.recent.begin(self.revision)
        if self.level >= STORED_DELETIONS:
            self.recent.load_deletions(txn)
        self.sessions.load(txn, last_session)
        self.freeze.load(txn)
        self.timers.load(txn)
        self.garbage.load(txn)

    def found(self, txn: WriteTransaction) -> None:
        """A hook that writes the defaults of a newly bootstrapped (founded) cluster. It is called
        when the partition gets its first feature level."""

    def rise(self, txn: WriteTransaction, before: int) -> None:
        """A hook that converts stored data after the feature level has risen from `before`."""

    def note_rollback(self, txn: WriteTransaction) -> None:
        """A hook for a partition that continues from older data."""

    def begin_entry(self, txn: WriteTransaction, index: int, stamp_ms: int) -> None:
        """Called before an entry is applied."""
        self.txn = txn
        self.stamp_ms = stamp_ms
        self.sessions.begin(txn, index, stamp_ms)

    def end_entry(
        self,
        commands: Sequence[DecodedCommand],
        rows_of: Callable[[DecodedCommand], int],
        *,
        cleans_up: bool = True,
    ) -> None:
        """Finishes a log entry after its commands have run, and removes idle sessions. If
        `cleans_up` is set, subclasses also remove expired data, in proportion to the rows that the
        commands touched, which `rows_of` estimates."""
        self.sessions.end()

    def flush(self, txn: WriteTransaction) -> None:
        """Writes the changes that commands have cached in memory to `txn`, once for all entries
        since the last call. It is called before anything but a command reads the state."""

    # --- what handlers call ---

    def new_id(self) -> int:
        """An id that was never used in this partition."""
        self.last_id += 1
        return self.last_id

    def touch(self, topic: bytes, count: int) -> None:
        """Signals new data for the wait key `topic`, such as a queue's name: about `count` more
        requests that are blocked on it can be served."""
        self.touched[topic] = self.touched.get(topic, 0) + count
