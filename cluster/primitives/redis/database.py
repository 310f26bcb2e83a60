"""The keys that a Redis command sees, in a read or in a log entry, and the limits of its work."""

from __future__ import annotations

from itertools import count
from typing import TYPE_CHECKING, Final, TypeVar

from cluster.levels import CHUNKED_STRINGS, FIRST, LARGE_REDIS, WRITE_MEMORY
from cluster.primitives.kv import chunks, keyspace
from cluster.primitives.kv import commands as kv
from cluster.primitives.kv.chunks import CHUNK_BYTES, WHOLE_BYTES_MAX
from cluster.primitives.kv.databases import ID_BYTES
from cluster.primitives.kv.retained_versions import CHUNKED, STRING
from cluster.primitives.kv.traces import may_have_lived
from cluster.primitives.redis import replies
from cluster.primitives.redis.limits import (
    ELEMENT_MEMORY,
    LARGE,
    MEMORY_SHIFT,
    SMALL,
    WRITE_COST,
    too_much_memory,
)
from cluster.primitives.redis.patterns import Pattern
from cluster.primitives.redis.replies import WRONG_TYPE, CommandError, TooMuchError
from cluster.primitives.redis.seeded_random import SeededRandom
from cluster.primitives.redis.topics import count_of, note_growth
from cluster.primitives.view import ClockBehindError
from cluster.state.yield_points import NO_YIELD_POINTS, PART, YieldPoints
from flo.wire.messages.redis import ATOMIC, RESP3, TAG, TAGGED

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from cluster.primitives.context import Context
    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.redis.lists.search import ListSearchCache
    from cluster.primitives.redis.scripts.host import ScriptHost
    from cluster.primitives.view import ReadView
    from cluster.state.store import ReadTransaction

_T = TypeVar("_T")

_PATTERN_COST: Final = 2048
"""Compiling takes for each byte of a pattern as long as reading so many."""
_ELEMENT_BYTES: Final = 128
"""About the memory of an element's objects."""
_MISSING: Final = 1 << 61
"""In what WATCH notes of a key: it is missing, and the rest is the partition's revision."""
_RANDOM_READS: Final = count()
_BEFORE_TAGGED: Final = b"\x00" + TAG


class Database:
    """A command raises its errors before its first change, `TooMuchError` too: after a change,
    limits hold only in a transaction, which can be undone."""

    __slots__ = (
        "_changed_chunks",
        "_has_written",
        "_is_held",
        "_last_full",
        "_last_key",
        "_last_stored",
        "_memory_max",
        "_set_strings",
        "_stamp_ms",
        "changes",
        "context",
        "draw",
        "elements",
        "extra_work",
        "is_atomic",
        "is_tagged",
        "known_script",
        "level",
        "limits",
        "may_be_flushed",
        "may_hold",
        "namespace",
        "nbytes",
        "now_ms",
        "prefix",
        "reserved",
        "resp3",
        "revision",
        "scripting",
        "searches",
        "txn",
        "value_bytes_max",
        "words_fit",
        "yield_points",
    )

    def __init__(
        self, txn: ReadTransaction, namespace: bytes, flags: int, stamp_ms: int, now_ms: int
    ) -> None:
        self.txn = txn
        self.namespace = namespace
        self.is_tagged = flags & TAGGED != 0
        self.is_atomic = flags & ATOMIC != 0
        self.resp3 = flags & RESP3 != 0
        self.prefix = prefix_of(namespace, flags)
        self.now_ms = now_ms
        self.level = FIRST
        """Of the partition."""
        self.limits = SMALL
        self.yield_points = NO_YIELD_POINTS
        self.revision = 0
        """Of the partition, in a read."""
        self.value_bytes_max = 0
        self.words_fit = False
        """True if no word of its commands can be longer than that."""
        self.elements = 0
        self.nbytes = 0
        self.reserved = 0
        """Memory that `elements` and `nbytes` do not show. The next `spend` checks it."""
        self._memory_max = 0
        self.extra_work = 0
        """Work that no limit of elements counts: the time of scripts."""
        self.changes = 0
        """Grows with every change."""
        self.draw = -1
        """If not negative, the seed of random numbers: a script's effect draws the same twice."""
        self.scripting: ScriptHost | None = None
        """Set where scripts may run, which is never in a log entry."""
        self.searches: dict[bytes, ListSearchCache] | None = None
        """By the id of a list."""
        self.known_script = b""
        """The SHA that was last found in the store of scripts, until that changes."""
        self.may_be_flushed = True
        """False if the database has no mark of a flush, which spares each key a read."""
        self.may_hold = False
        """See `put_head`. Whoever sets it calls `settle` before anything else reads the keys."""
        self._changed_chunks: set[bytes] | None = None
        self._set_strings: set[bytes] | None = None
        """The ids of the chunked strings that this request has written whole."""
        self._is_held = False
        self._stamp_ms = stamp_ms
        self.context: Context | None = None
        """None in a read. Unlike `writing`, it announces no change."""
        self._has_written = False
        self._last_key: bytes | None = None
        self._last_full = b""
        self._last_stored: Record | None = None

    def set_level(self, level: int) -> None:
        self.level = level
        if level >= LARGE_REDIS:
            self.limits = LARGE

    def read_in(self, view: ReadView) -> None:
        self.set_level(view.level)
        self.yield_points = view.yield_points

    def write_in(self, context: Context, size_limits: int, packed: bytes = b"") -> None:
        """`packed` has all the commands that will run, if they are known. For `size_limits`, see
        `MEMORY_SHIFT`."""
        value_bytes_max = size_limits & ((1 << MEMORY_SHIFT) - 1)
        if size_limits != value_bytes_max and context.level >= WRITE_MEMORY:
            self._memory_max = size_limits >> MEMORY_SHIFT << 20
        self.words_fit = 0 < len(packed) <= value_bytes_max
        self.context = context
        self.set_level(context.level)
        self.yield_points = context.yield_points
        self.txn = context.txn
        self.may_be_flushed = context.is_sweeping
        self.value_bytes_max = value_bytes_max

    def writing(self) -> Context:
        """The context for a change."""
        assert self.context is not None, "a read-only command tried to write"
        self._has_written = True
        self.changes += 1
        if not self.changes & 63:
            self.yield_points.step(64)
        return self.context

    # --- limits ---

    def spend(self, elements: int, nbytes: int) -> None:
        self.elements += elements
        self.nbytes += nbytes
        limits, yield_points = self.limits, self.yield_points
        yield_points.meter.nbytes += nbytes + _ELEMENT_BYTES * elements
        yield_points.left -= 1 + (nbytes >> 12)
        if yield_points.left < 0:
            yield_points.offer()
        if self._memory_max and (self.is_atomic or not self._has_written):
            memory = self.nbytes + self.reserved + ELEMENT_MEMORY * self.elements
            if memory > self._memory_max:
                raise TooMuchError(too_much_memory(self._memory_max))
        if self.elements <= limits.elements and self.nbytes <= limits.read_bytes:
            return
        if self.is_atomic or not self._has_written:
            is_many = self.elements > limits.elements
            raise TooMuchError(limits.too_many if is_many else limits.too_many_bytes)

    def spend_on_copies(self, rows: int, nbytes: int) -> None:
        """For new rows with elements that were counted when they were read."""
        self.reserved += ELEMENT_MEMORY * rows
        self.spend(0, WRITE_COST * nbytes)

    def spend_on_chunk(self, row: bytes) -> None:
        """A chunk counts as written once in a request, as only its last content takes memory."""
        if self._changed_chunks is None:
            self._changed_chunks = set()
        if row not in self._changed_chunks:
            self._changed_chunks.add(row)
            self.spend(0, WRITE_COST * CHUNK_BYTES)

    def step(self, count: int = 1) -> None:
        """Notes steps of a loop that no limit counts. Like `spend`, it may yield."""
        self.yield_points.step(count)

    def each(self, items: Sequence[_T]) -> Iterable[_T]:
        """The items, for a loop that is to take a `step` with each."""
        return items if len(items) <= PART else _stepping(items, self.yield_points)

    def check_reply(self, nbytes: int) -> None:
        self.limits.check_reply(nbytes)
        self.yield_points.meter.at_least(nbytes)

    def take_work(self) -> int:
        """Starts the limits anew; returns the work so far, in elements."""
        work = self.elements + (self.nbytes >> 12) + self.extra_work
        self.elements = self.nbytes = self.reserved = self.extra_work = 0
        self._has_written = False
        return work

    def check_value(self, nbytes: int) -> None:
        if nbytes > self.value_bytes_max:
            raise CommandError(replies.too_long(nbytes, self.value_bytes_max))

    # --- keys ---

    def live(self, stored: Record | None) -> Record | None:
        """Raises `ClockBehindError` in a read, as `ReadView.check_time` does."""
        record = kv.live(stored, self._stamp_ms)
        if record is not None and 0 < record.expires_at_ms <= self.now_ms:
            raise ClockBehindError
        return record

    def find(self, key: bytes) -> Record | None:
        stored = self._last_stored if key is self._last_key else self._record_of(key)
        if stored is None:
            yield_points = self.yield_points
            yield_points.left -= 1
            if yield_points.left < 0:
                yield_points.offer()
            return None
        self.spend(0, len(stored.value))
        at_ms = stored.expires_at_ms
        if stored.flushed or (at_ms and (at_ms <= self._stamp_ms or at_ms <= self.now_ms)):
            return self.live(stored)
        return stored

    def string(self, key: bytes) -> Record | None:
        record = self.find(key)
        if record is None or not record.head:
            return record
        if record.kind != CHUNKED:
            raise CommandError(WRONG_TYPE)
        return self.whole(record)

    def whole(self, record: Record) -> Record:
        """See `chunks.whole`."""
        if record.kind != CHUNKED:
            return record
        self.spend(0, chunks.length_of(record))
        return chunks.whole(self.txn, record, self.yield_points)

    def may_chunk(self, old: Record | None, nbytes: int, whole_max: int) -> bool:
        """Whether a string of this length is stored in chunks. Those have no history, so in a
        spread namespace neither it nor the `old` value may fit in that."""
        if nbytes <= whole_max or self.level < CHUNKED_STRINGS or self.context is None:
            return False
        if self.is_tagged:
            return True
        bound = self.context.bounds.limit_of(self.prefix)
        if bound is None:
            return False
        bound = max(bound, WHOLE_BYTES_MAX)
        return nbytes > bound and (old is None or old.kind > 0 or len(old.value) > bound)

    def put(
        self,
        key: bytes,
        value: bytes,
        expires_at_ms: int,
        kind: int = STRING,
        *,
        counter: bool = False,
        gained: int = 0,
    ) -> None:
        """Sets a string, or the head of a collection that has `gained` so many elements."""
        stored = self._last_stored if key is self._last_key else self._record_of(key)
        if stored is not None:
            self.spend(0, len(stored.value))
        full = self._last_full
        context = self.writing()
        self.nbytes += WRITE_COST * len(value)
        self.yield_points.meter.nbytes += WRITE_COST * len(value)
        if self.is_atomic:  # After a change, only a transaction has limits.
            self.spend(0, 0)
        if kind <= STRING:  # Other namespaces keep the history that they are set to.
            kind = STRING if self.is_tagged else 0
            if len(value) > WHOLE_BYTES_MAX and self.may_chunk(stored, len(value), WHOLE_BYTES_MAX):
                kind, value = (
                    CHUNKED,
                    chunks.write(context, stored, value, self.yield_points).head(),
                )
                if self._set_strings is None:
                    self._set_strings = set()
                self._set_strings.add(value[:ID_BYTES])
        else:
            note_growth(context, kind, full, gained)
        if self._set_strings is not None and stored is not None:
            self._free_chunks(context, stored, value if kind == CHUNKED else b"")
        if self._is_held:
            self.settle()
        self._last_key = None
        kv.store(context, full, stored, expires_at_ms, value, counter=counter, kind=kind)

    def _free_chunks(self, context: Context, old: Record, new_head: bytes) -> None:
        """Deletes the chunks of a temporary string at once. As garbage, those of a script's loop
        would all stay in memory until its end."""
        ids, old_id = self._set_strings, old.head[:ID_BYTES]
        if ids is not None and old_id in ids and old_id != new_head[:ID_BYTES]:
            ids.remove(old_id)
            chunks.write(context, old, b"", self.yield_points)

    def put_head(self, key: bytes, head: bytes, expires_at_ms: int, kind: int, gained: int) -> None:
        """As `put`. If only the elements of a collection have changed, its record is *held* in
        memory, so that a run of commands on one key reads and writes its row once."""
        record = self._record_of(key) if self.may_hold else None
        if record is not None:
            record = kv.live(record, self._stamp_ms)
        if (
            record is None
            or record.kind != kind
            or record.expires_at_ms != expires_at_ms
            or not record.head.startswith(head[:ID_BYTES])
        ):
            self.put(key, head, expires_at_ms, kind, gained=gained)
            return
        context = self.writing()
        self.spend(0, WRITE_COST * len(head))
        note_growth(context, kind, self._last_full, gained)
        record.version = kv.new_version(context, self._last_full)
        record.head, record.created_ms, self._is_held = head, context.stamp_ms, True

    def settle(self) -> None:
        """Writes the held record, if any."""
        record, context = self._last_stored, self.context
        if self._is_held and record is not None and context is not None:
            self._is_held = False
            keyspace.put(context.txn, self._last_full, record)

    def put_like(self, key: bytes, record: Record, expires_at_ms: int) -> None:
        content, old = record.head or record.value, self._record_of(key)
        is_same = old is not None and old.head[:ID_BYTES] == record.head[:ID_BYTES]
        gained = 0 if is_same else count_of(record.head)
        self.put(key, content, expires_at_ms, record.kind, counter=record.counter, gained=gained)

    def delete(self, key: bytes, *, with_elements: bool = True) -> bool:
        record = self.find(key)
        if record is None:
            return False
        if not with_elements:
            record.head = b""
        self.forget()
        context = self.writing()
        if self._set_strings is not None:
            self._free_chunks(context, record, b"")
        kv.remove(context, self._last_full, record)
        if not self.is_tagged:  # In a database every deletion leaves one.
            context.ledger.leave_trace(context.txn, self._last_full, record.version)
        return True

    def watch(self, key: bytes) -> int:
        """What `has_changed` compares with."""
        record, context = self.find(key), self.context
        if record is not None:
            return record.version
        return _MISSING | (self.revision if context is None else context.revision)

    def has_changed(self, key: bytes, watched: int) -> bool:
        stored = self._record_of(key)
        if stored is not None:
            self.spend(0, len(stored.value))
        if not watched & _MISSING:
            record = self.live(stored)
            return watched != (0 if record is None else record.version)
        if stored is not None:
            return stored.version > watched - _MISSING
        self.flush_ledger()
        return may_have_lived(self.txn, self.prefix + key, watched - _MISSING)

    def flush_ledger(self) -> None:
        """Call this before a look at the rows of counts or traces."""
        if self.context is not None:
            self.context.ledger.flush(self.context.txn)

    def forget(self) -> None:
        """Drops the record that was read last, which most commands need twice."""
        if self._is_held:
            self.settle()
        self._last_key = None

    def _record_of(self, key: bytes) -> Record | None:
        if key is not self._last_key and not (self._is_held and key == self._last_key):
            if self._is_held:
                self.settle()
            full = self.prefix + key
            if self.may_be_flushed:
                self._last_stored = keyspace.get(self.txn, full)
            else:
                self._last_stored = keyspace.get_unflushed(self.txn, full)
            self._last_key, self._last_full = key, full
        return self._last_stored

    # --- for replies ---

    def value_of(self, record: Record | None) -> bytes:
        return replies.null(self.resp3) if record is None else replies.bulk(record.value)

    def pattern(self, glob: bytes) -> Pattern:
        pattern = Pattern(glob)
        self.spend(0, _PATTERN_COST * len(glob))
        return pattern

    def matches(self, pattern: Pattern, text: bytes) -> bool:
        self.spend(0, pattern.effort * len(text))
        return pattern.matches(text)

    def rng(self) -> SeededRandom:
        """In a log entry all replicas draw the same."""
        if self.draw >= 0:
            return SeededRandom(b"%d effect %d" % (self.now_ms, self.draw))
        number = next(_RANDOM_READS) if self.context is None else self.context.new_id()
        return SeededRandom(b"%d %d" % (self.now_ms, number))


def _stepping(items: Sequence[_T], yield_points: YieldPoints) -> Iterator[_T]:
    for item in items:
        yield_points.step()
        yield item


def prefix_of(namespace: bytes, flags: int) -> bytes:
    """What the full keys of a request begin with."""
    return namespace + (_BEFORE_TAGGED if flags & TAGGED else b"\x00")
