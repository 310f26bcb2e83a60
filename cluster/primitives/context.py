"""The state that command handlers may read and change."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from cluster.levels import FLOW_CONTROL, LARGE_REDIS, QUOTAS, RELEASED_BACKOFFS
from cluster.primitives.group.rows import Group, decode_group, drop_entry_timer
from cluster.primitives.group.unwritten import UnackedEntryWriteBuffer
from cluster.primitives.kv.bounds import COUNTED_BYTES_MAX, HistoryLimits
from cluster.primitives.kv.databases import KeyAccounting
from cluster.primitives.kv.expiry import ExpiryIndex
from cluster.primitives.kv.flushes import first_mark
from cluster.primitives.kv.history import Tombstones
from cluster.primitives.kv.notifier import KeyspaceEventCollector, KeyspaceEvents
from cluster.primitives.kv.removal import sweep
from cluster.primitives.objects import ObjectTable
from cluster.primitives.queue import backfill
from cluster.primitives.queue.dedup import drop_dead, drop_dedup, drop_pending, drop_ready
from cluster.primitives.queue.leases import LeaseWriteBuffer
from cluster.primitives.queue.rows import Queue, decode_queue
from cluster.primitives.redis.zsets import index_backfill as zset_sweep
from cluster.primitives.runs import lane_reviews
from cluster.primitives.runs.end_counts import EndedRunCounts
from cluster.primitives.runs.functions import Function, decode_function
from cluster.primitives.runs.hints import RunHints
from cluster.primitives.runs.posts import PartitionOutbox
from cluster.primitives.runs.record import REJOIN_ALL, REJOIN_TIMER
from cluster.primitives.stream.commands import drop_stream
from cluster.primitives.stream.rows import STREAM_KIND, Stream, decode_stream, drop_part
from cluster.primitives.transaction.outcomes import CommitOutcomeTable
from cluster.primitives.usage.quotas import Quotas
from cluster.state.checksum import corrupt
from cluster.state.context import BaseStateMachineContext
from cluster.state.store import Table
from cluster.state.yield_points import NO_YIELD_POINTS

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Sequence

    from cluster.primitives.group.cache import CachedGroup
    from cluster.state.commands import DecodedCommand
    from cluster.state.store import ReadTransaction, WriteTransaction


LETTERS_BYTES_MAX: Final = 4 << 20
"""Approximate limit of dead letters that one log entry copies."""
_CLEANUP_WORK_MAX: Final = 8192
"""Cleanup grows with the work of Redis commands up to this; later entries do the rest."""


class Context(BaseStateMachineContext):
    """The state around one command. Handlers get it and their command, nothing else."""

    __slots__ = (
        "bounds",
        "changed",
        "effects_run",
        "ends",
        "events",
        "expiry",
        "fresh_entries",
        "functions",
        "groups",
        "hints",
        "is_backfilling",
        "is_indexing",
        "is_sweeping",
        "leases",
        "ledger",
        "letters_room",
        "notifier",
        "one_revision",
        "opened_groups",
        "outcomes",
        "posts",
        "queues",
        "quiet",
        "quotas",
        "redis_work",
        "streams",
        "tombstones",
        "unconfirmed_ends",
    )

    def __init__(self, partition: int = 0, partition_count: int = 1) -> None:
        super().__init__(
            {
                Table.QUEUE_READY: drop_ready,
                Table.QUEUE_STATE: drop_pending,
                Table.QUEUE_DEAD: drop_dead,
                Table.QUEUE_DEDUP: drop_dedup,
                Table.STREAM_RECORDS: drop_part,
                Table.GROUP_PENDING: drop_entry_timer,
            }
        )
        self.expiry = ExpiryIndex()
        self.bounds = HistoryLimits()
        self.tombstones = Tombstones()
        self.ledger = KeyAccounting()
        self.outcomes = CommitOutcomeTable()
        self.queues: ObjectTable[Queue] = ObjectTable(decode_queue)
        self.leases = LeaseWriteBuffer()
        self.streams: ObjectTable[Stream] = ObjectTable(decode_stream)
        self.groups: ObjectTable[Group] = ObjectTable(decode_group)
        self.fresh_entries = UnackedEntryWriteBuffer()
        self.opened_groups: dict[tuple[bytes, bytes], CachedGroup] = {}
        """By full key of the stream and name of the group."""
        self.functions: ObjectTable[Function] = ObjectTable(decode_function)
        self.ends = EndedRunCounts()
        self.hints = RunHints()
        self.posts = PartitionOutbox(partition, partition_count)
        self.quiet: set[bytes] = set()
        """Namespaces that are known to have no key `ANNOUNCE`, which saves their runs a read."""
        self.one_revision = False
        """True during a commit: all changes share one revision. The commit then keeps the earlier
        versions of the keys in `changed`, once for all operations."""
        self.changed: dict[bytes, None] = {}
        """Full keys written or removed during a commit, in order."""
        self.letters_room = LETTERS_BYTES_MAX
        """Bytes of dead letters that the current log entry may still copy."""
        self.redis_work = 0
        """Keys and elements that the Redis commands of the current log entry have touched."""
        self.effects_run = 0
        """Commands of the current log entry that have made the changes of scripts."""
        self.is_sweeping = False
        """Whether keys of a flushed database may be left."""
        self.is_indexing = False
        """Whether sorted sets from a lower level may lack their index."""
        self.is_backfilling = False
        """Whether queues from a lower level may lack their count of bytes."""
        self.unconfirmed_ends = {"returned": 0, "dropped": 0}
        """Elements of Redis pops that were never confirmed. Not part of the state."""
        self.quotas = Quotas()
        self.notifier = KeyspaceEventCollector()
        self.events: KeyspaceEvents | None = None
        """Set during a log entry whose keyspace notifications this replica sends."""

    @property
    def due_ms(self) -> int:
        if self.is_sweeping or self.is_indexing or self.is_backfilling:
            return 0
        return min(super().due_ms, self.expiry.earliest_ms, self.tombstones.due_ms)

    @property
    def buried(self) -> int:
        return self.tombstones.count

    def load(self, txn: ReadTransaction, last_session: int, buried: int) -> None:
        super().load(txn, last_session, buried)
        self.expiry.load(txn)
        self.ledger = KeyAccounting()
        self.queues.load()
        self.leases.load()
        self.streams.load()
        self.groups.load()
        self.opened_groups.clear()
        self.fresh_entries.load()
        self.functions.load()
        self.posts.load(txn)
        self.quiet.clear()
        self.bounds.load(txn)
        self.tombstones.load(txn, buried)
        self.outcomes.load(txn)
        self.notifier.load(txn)
        self.is_sweeping = first_mark(txn) is not None
        self.is_indexing = zset_sweep.is_marked(txn)
        self.is_backfilling = backfill.is_marked(txn)
        self.quotas.load(txn)

    def found(self, txn: WriteTransaction) -> None:
        self.bounds.found(txn, is_empty=not self.stamp_ms)

    def rise(self, txn: WriteTransaction, before: int) -> None:
        if before < LARGE_REDIS <= self.level:
            self.is_indexing = zset_sweep.begin(txn)
        if before < QUOTAS <= self.level:
            self.is_backfilling = backfill.begin(txn)
        if before < FLOW_CONTROL <= self.level or before < RELEASED_BACKOFFS <= self.level:
            lane_reviews.after_rise(self, txn)

    def note_rollback(self, txn: WriteTransaction) -> None:
        self.timers.add(txn, self.stamp_ms, REJOIN_TIMER, REJOIN_ALL)

    def begin_entry(self, txn: WriteTransaction, index: int, stamp_ms: int) -> None:
        super().begin_entry(txn, index, stamp_ms)
        self.posts.begin_entry()
        self.bounds.room = COUNTED_BYTES_MAX
        self.letters_room = LETTERS_BYTES_MAX
        self.redis_work = self.effects_run = 0
        self.events = self.notifier.begin_entry(stamp_ms) if self.notifier.flags else None

    def end_entry(
        self,
        commands: Sequence[DecodedCommand],
        rows_of: Callable[[DecodedCommand], int],
        *,
        cleans_up: bool = True,
    ) -> None:
        super().end_entry(commands, rows_of)
        if cleans_up:
            self._clean_up(commands, rows_of)
        else:
            self.tombstones.defer()
        self.recent.end_entry(self.revision, self.touched)
        if self.events is not None:
            self.notifier.end_entry(self.txn, self.events)
            self.events = None
        if self.notifier.is_stale:
            self.notifier.load(self.txn)

    def _clean_up(
        self, commands: Sequence[DecodedCommand], rows_of: Callable[[DecodedCommand], int]
    ) -> None:
        written = len(commands) + min(self.redis_work, _CLEANUP_WORK_MAX)
        self.expiry.purge(self, written)
        if self.is_sweeping:
            self.is_sweeping = sweep(self, written)
        if self.is_indexing:
            self.is_indexing = zset_sweep.sweep(self.txn)
        if self.is_backfilling:
            self.is_backfilling = backfill.step(self)
        self.tombstones.collect(self.txn, self.stamp_ms)
        if self.garbage.pending:
            yield_points = self.yield_points if self.redis_work else NO_YIELD_POINTS
            self.garbage.collect(self.txn, written + sum(map(rows_of, commands)), yield_points)
        self.outcomes.purge(self.txn, self.stamp_ms, len(commands))

    def flush(self, txn: WriteTransaction) -> None:
        self.tombstones.flush(txn)
        self.ledger.flush(txn)
        self.queues.flush(txn)
        self.streams.flush(txn)
        self.groups.flush(txn)
        self.functions.flush(txn)
        self.posts.flush(txn)

    def next_revision(self) -> int:
        """The version for a change made now."""
        if not self.one_revision:
            self.revision += 1
        return self.revision

    def drop_stream_of(self, key: bytes) -> None:
        """Deletes the stream for which this full key has stood."""
        full = b"\x00" + STREAM_KIND + key
        stream = self.streams.get(self.txn, full)
        if stream is None:
            raise corrupt(Table.KV, key, "the stream that this Redis key refers to is missing")
        drop_stream(self, full, stream, keeps_settings=False)

    def flush_streams(self) -> None:
        """Writes the records of streams and groups, so that `undo_streams` returns to them."""
        self.streams.flush(self.txn)
        self.groups.flush(self.txn)

    def undo_streams(self) -> None:
        """Forgets their changes in memory, after an overlay was dropped."""
        self.streams.load()
        self.groups.load()

    @contextmanager
    def as_one(self, txn: WriteTransaction) -> Generator[None]:
        """Makes the changes of the block in `txn`, under one new revision; `changed` starts
        empty. An exception drops their events."""
        self.ledger.flush(self.txn)
        outer, self.txn = self.txn, txn
        self.revision += 1
        self.one_revision = True
        self.changed = {}
        events = self.events
        mark = 0 if events is None else events.mark()
        try:
            yield
        except Exception:
            if events is not None:
                events.undo(mark)
            raise
        finally:
            self.ledger.flush(txn)  # Into the overlay, which may be dropped.
            self.txn = outer
            self.one_revision = False
            self.changed = {}
