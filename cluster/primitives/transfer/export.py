"""Exports everything in a partition, row by row, in an order that does not depend on partitions.

`flo.wire.messages.export` lists the rows. A page ends after a number of bytes or of scanned rows,
including purged and expired ones, so each page takes a limited time. No state is kept between pages
but the place where the last one ended.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, TypeAlias, cast

from cluster.primitives.kv import history, keyspace
from cluster.primitives.kv.chunks import whole
from cluster.primitives.kv.commands import live
from cluster.primitives.objects import object_key, read_object, scan_objects
from cluster.primitives.queue import dedup
from cluster.primitives.queue import rows as queues
from cluster.primitives.queue.messages import DEAD, DELAYED, READY, MessageBody
from cluster.primitives.queue.moves import find_with
from cluster.primitives.queue.rows import (
    DIGEST_BYTES,
    QUEUE_KIND,
    RETRIES_DEFAULT,
    Queue,
    decode_queue,
)
from cluster.primitives.stream.rows import STREAM_KIND, decode_stream
from cluster.primitives.transfer.elements import ROW_KINDS, scan_elements
from cluster.primitives.transfer.export_streams import scan_stream
from flo.wire.messages.export import (
    ELEMENT_KINDS,
    KEYS,
    MESSAGE_DEAD,
    MESSAGE_DELAYED,
    MESSAGE_LEASED,
    MESSAGE_READY,
    QUEUES,
    SECTIONS,
    ExportRowKind,
    Place,
    Row,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.objects import T
    from cluster.state.store import ReadTransaction

LOOKED_MAX = 500
"""Rows that one page scans, which takes some milliseconds."""
_ROW_BYTES = 32
_COUNTER: tuple[tuple[int, ...], tuple[int, ...]] = ((), (1,))
"""The last field of a counter, which other values lack."""
_BEFORE_KEYS = b"\x00\xff"
"""Sorts after the records of queues, streams and groups, and before every key."""

Found: TypeAlias = "tuple[Place, Row | None]"
"""A place, and its row; None if the row is skipped."""


class ExportScope(NamedTuple):
    """What to export: one namespace, or all if None; only names that begin with `prefix`."""

    namespace: bytes | None
    prefix: bytes

    @property
    def head(self) -> bytes:
        """Common prefix of the full keys."""
        return b"" if self.namespace is None else self.namespace + b"\x00" + self.prefix

    def has(self, place: Place) -> bool:
        """Whether the place is in its namespace. A client may send any."""
        return self.namespace is None or self.namespace == place[1]


def export_rows(
    txn: ReadTransaction, stamp_ms: int, scope: ExportScope, after: Place, *, max_bytes: int
) -> tuple[list[Row], Place | None]:
    """The rows after a place, as many as fit, but at least one; and the place to continue after,
    None at the end. Raises `CorruptState`."""
    rows: list[Row] = []
    room = max_bytes
    last = after
    for looked, (place, row) in enumerate(_scan(txn, stamp_ms, scope, after)):
        if looked == LOOKED_MAX:
            return rows, last
        if row is not None:
            room -= _bytes_of(row)
            if rows and room < 0:
                return rows, last
            rows.append(row)
        last = place
    return rows, None


def _scan(txn: ReadTransaction, stamp_ms: int, scope: ExportScope, after: Place) -> Iterator[Found]:
    section = SECTIONS[cast(int, after[0])] if after else KEYS
    if section == KEYS:
        yield from _scan_keys(txn, stamp_ms, scope, after)
        after = ()
    if section <= QUEUES:
        for namespace, name, queue in scan_names(txn, QUEUE_KIND, scope, after, decode_queue):
            inside = after if after[1:3] == (namespace, name) else ()
            yield from _scan_queue(txn, stamp_ms, (namespace, name, queue), inside)
        after = ()
    for namespace, name, stream in scan_names(txn, STREAM_KIND, scope, after, decode_stream):
        inside = after if after[1:3] == (namespace, name) else ()
        yield from scan_stream(txn, stamp_ms, (namespace, name, stream), inside)


def scan_names(
    txn: ReadTransaction,
    kind: bytes,
    scope: ExportScope,
    after: Place,
    decode: Callable[[bytes], T],
) -> Iterator[tuple[bytes, bytes, T]]:
    """Named objects, beginning with the one that `after` is in, as it may have more rows."""
    start = b""
    if after:
        namespace, name = cast("tuple[bytes, bytes]", after[1:3])
        start = object_key(kind, namespace, name)
        found = read_object(txn, start, decode) if scope.has(after) else None
        if found is not None:
            yield namespace, name, found
    head = b"\x00" + kind
    for full, record in scan_objects(txn, head + scope.head, start, decode):
        namespace, _, name = full[len(head) :].partition(b"\x00")
        if name.startswith(scope.prefix):
            yield namespace, name, record


# --- keys ---


def _scan_keys(
    txn: ReadTransaction, stamp_ms: int, scope: ExportScope, after: Place
) -> Iterator[Found]:
    start = _BEFORE_KEYS
    if after:
        start = b"\x00".join(cast("tuple[bytes, bytes]", after[1:3]))
        is_inside = after[0] != ExportRowKind.KEY and scope.has(after)
        stored = keyspace.get(txn, start) if is_inside else None
        if stored is not None and after[0] in ELEMENT_KINDS:
            if ROW_KINDS.get(stored.kind) == after[0] and live(stored, stamp_ms) is not None:
                yield from scan_elements(txn, start, stored, cast(bytes, after[3]))
        elif stored is not None:
            yield from _scan_key(txn, stamp_ms, start, stored, cast(int, after[3]))
    prefix = scope.prefix
    for full, stored in keyspace.scan(txn, scope.head, start):
        if prefix and not full.partition(b"\x00")[2].startswith(prefix):
            yield (ExportRowKind.KEY, *full.split(b"\x00")), None
        else:
            yield from _scan_key(txn, stamp_ms, full, stored, 0)


def _scan_key(
    txn: ReadTransaction, stamp_ms: int, full: bytes, stored: Record, after: int
) -> Iterator[Found]:
    namespace, _, key = full.partition(b"\x00")
    place = (ExportRowKind.KEY, namespace, key)
    if live(stored, stamp_ms) is None:
        yield place, None
        return
    stored = whole(txn, stored)
    if stored.head:
        yield from scan_elements(txn, full, stored, b"")
        return
    if stored.writes > 1:
        for version, created_ms, value, counter in history.scan_earlier(txn, full, stored, after):
            earlier = (ExportRowKind.VERSION, namespace, key, version)
            yield earlier, (*earlier, created_ms, value, *_COUNTER[counter])
    row = (*place, stored.version, stored.created_ms, stored.expires_at_ms, stored.value)
    yield place, (*row, *_COUNTER[stored.counter])


# --- queues ---


def _scan_queue(
    txn: ReadTransaction, stamp_ms: int, named: tuple[bytes, bytes, Queue], after: Place
) -> Iterator[Found]:
    namespace, name, queue = named
    begun = after[0] if after else 0
    if not begun:
        place: Place = (ExportRowKind.QUEUE, namespace, name)
        settings = (queue.delivery, queue.visibility_ms, queue.max_attempts)
        more = () if queue.retries == RETRIES_DEFAULT else queue.retries
        yield place, (*place, *settings, queue.last_sequence, *more)
    if begun != ExportRowKind.DEDUP:
        first = cast(int, after[3]) if begun == ExportRowKind.MESSAGE else 0
        for sequence, body in queues.scan_bodies(txn, queue.queue_id, first):
            place = (ExportRowKind.MESSAGE, namespace, name, sequence)
            yield place, _message_row(txn, queue, place, body)
    last = cast(bytes, after[3]) if begun == ExportRowKind.DEDUP else b""
    for digest, known in dedup.scan_dedups(txn, queue.queue_id, last):
        place = (ExportRowKind.DEDUP, namespace, name, digest)
        is_over = known.until_ms <= stamp_ms and not known.waits
        if is_over or not dedup.is_held(txn, queue, known):
            yield place, None
        else:
            yield place, (*place, known.sequence, known.until_ms, *((1,) if known.waits else ()))


def _message_row(txn: ReadTransaction, queue: Queue, place: Place, body: MessageBody) -> Row | None:
    """The row of a message; None for a purged one."""
    sequence = cast(int, place[3])
    found = find_with(txn, queue, sequence, body.priority)
    if found is None:
        return None
    if found.state == READY:
        state = (MESSAGE_READY, 0, 0)
    elif found.state == DEAD:
        state = (MESSAGE_DEAD, 0, found.death)
    else:
        held = MESSAGE_DELAYED if found.state == DELAYED else MESSAGE_LEASED
        state = (held, found.at_ms, 0)
    tail = (found.deliveries, body.priority, body.enqueued_at_ms, body.payload)
    if not (found.excused or found.dedup):
        return *place, *state, *tail
    return *place, *state, *tail, found.excused, found.dedup[-DIGEST_BYTES:]


def _bytes_of(row: Row) -> int:
    """Approximate size of a row in a page."""
    size = _ROW_BYTES
    for field in row:
        if type(field) is bytes:
            size += len(field)
        elif type(field) is tuple:
            for each in field:
                size += 16 if type(each) is int else sum(map(len, cast("tuple[bytes, ...]", each)))
    return size
