"""How many bytes a key, queue, stream or run counts for its namespace.

A weight changes only together with the object's record, so comparing two versions of the changed
records keeps a sum exact.
"""

from __future__ import annotations

from itertools import islice, pairwise
from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.history_rows import earlier_of
from cluster.primitives.kv.retained_versions import STREAM, UNIT_BYTES
from cluster.primitives.queue.rows import decode_queue
from cluster.primitives.runs.rows import END
from cluster.primitives.runs.tags import DIGEST_BYTES
from cluster.primitives.stream.rows import decode_stream, newest_id, scan_records
from cluster.state.store import Table

if TYPE_CHECKING:
    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.runs.record import Run
    from cluster.primitives.stream.rows import Stream
    from cluster.state.store import ReadTransaction

KEYS: Final = 0
QUEUES: Final = 1
STREAMS: Final = 2
RUNS: Final = 3
"""Kinds of data."""
ITEM_BYTES: Final = 64
"""Added for each key, version, element, message, record, step and tag."""
RUN_BYTES: Final = 512

_KINDS: Final = {b"y": KEYS, b"q": QUEUES, b"s": STREAMS, b"f": RUNS, b"o": RUNS}
_SEGMENTS: Final = 4
_SAMPLED: Final = 4
_SAMPLED_BYTES: Final = 16 << 10
"""So many records are read at each end of a segment, unless they have more bytes."""


def namespace_of(full: bytes) -> bytes:
    """Empty for a record that counts for none, such as that of a group."""
    if full[0]:
        return full[: full.find(b"\x00")]
    return full[2 : full.find(b"\x00", 2)] if full[1:2] in _KINDS else b""


def kind_of(full: bytes) -> int:
    return KEYS if full[0] else _KINDS[full[1:2]]


def weigh(txn: ReadTransaction, full: bytes, record: Record | None, *, all_counted: bool) -> int:
    """For `all_counted` see `HistoryLimits`. Raises `CorruptState`."""
    if record is None:
        return 0
    kind, own = kind_of(full), ITEM_BYTES + len(full)
    if kind == QUEUES:
        queue = decode_queue(record.value)
        return own + queue.nbytes + ITEM_BYTES * (queue.held + queue.dead)
    if kind == STREAMS or (kind == RUNS and full[1:2] == b"o"):  # The output of a run.
        stream = decode_stream(record.value)
        return own + stream.payload_bytes + ITEM_BYTES * stream.count + _header_bytes(txn, stream)
    if record.head and record.kind != STREAM:
        count = int.from_bytes(record.head[8:16], "little")
        return own + ITEM_BYTES * count + int.from_bytes(record.head[16:24], "little")
    size, kept = len(record.value), record.kept
    if record.writes <= 1:
        return own + size
    # Earlier versions whose size the record does not tell count like the present one.
    each = min(size, UNIT_BYTES) if all_counted or kept is not None else size
    history = earlier_of(record.writes, kept) * (ITEM_BYTES + each)
    return own + size + history + (0 if kept is None else kept.excess)


def weigh_run(txn: ReadTransaction, run: Run) -> int:
    end = txn.get(Table.RUN_ROWS, run.number + END) if run.has_ended else None
    items = run.steps + len(run.tags) // DIGEST_BYTES
    return RUN_BYTES + run.nbytes + run.memo_bytes + ITEM_BYTES * items + len(end or b"")


def _header_bytes(txn: ReadTransaction, stream: Stream) -> int:
    """An estimate, as streams count only payloads. The records between two samples count like the
    smaller one, so that a single large record cannot put a namespace over its limit."""
    if stream.count <= _SAMPLED:
        return sum([len(row.headers) for row in scan_records(txn, stream, stream.first)])
    oldest = next(scan_records(txn, stream, stream.first), None)
    if oldest is None:  # See `newest_id`.
        return 0
    first, last = oldest.id, newest_id(txn, stream)
    samples: dict[int, int] = {}
    for at in range(_SEGMENTS + 1):
        ms = first[0] + (last[0] - first[0]) * at // _SEGMENTS
        ordinal, mean = _sample(txn, stream, last if at == _SEGMENTS else (ms, 0))
        samples[ordinal] = mean
    total = 0
    for one, other in pairwise(samples):
        total += (other - one) * min(samples[one], samples[other])
    return total * stream.count // max(1, max(samples) - min(samples))


def _sample(txn: ReadTransaction, stream: Stream, start: tuple[int, int]) -> tuple[int, int]:
    """The ordinal of the first record from `start` on, and the mean size of the headers there."""
    ordinal = count = headers = payloads = 0
    for row in islice(scan_records(txn, stream, start), _SAMPLED):
        if not count:
            ordinal = row.ordinal
        count += 1
        headers += len(row.headers)
        payloads += len(row.payload)
        if headers + payloads > _SAMPLED_BYTES:
            break
    return ordinal, headers // max(1, count)
