"""Commands that append, trim and list records."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from cluster.levels import LARGE_REDIS
from cluster.primitives.redis.limits import WRITE_COST
from cluster.primitives.redis.numbers import to_int
from cluster.primitives.redis.replies import (
    EMPTY_ARRAY,
    SYNTAX,
    ZERO,
    CommandError,
    array,
    bulks,
    integer,
    null,
    null_array,
    wrong_arity,
)
from cluster.primitives.redis.streams.handle import (
    check_not_engine,
    find_stream,
    is_engine,
    make_stream,
)
from cluster.primitives.redis.streams.ids import (
    check_stored,
    id_reply,
    to_end,
    to_id,
    to_ids,
    to_start,
)
from cluster.primitives.stream.commands import add_records
from cluster.primitives.stream.gaps import add_gap, ordinal_at
from cluster.primitives.stream.keys import renew_key
from cluster.primitives.stream.rows import (
    FIRST_ID,
    LAST_ID,
    Id,
    decode_headers,
    encode_headers,
    erase_record,
    find_record,
    scan_records,
    scan_records_back,
)
from cluster.primitives.stream.trim import (
    RetentionBounds,
    find_first_kept,
    remove_before,
    wake_groups,
)
from flo.wire.limits import HEADERS_MAX
from flo.wire.phrases import VALUE_LIMIT

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database
    from cluster.primitives.redis.streams.handle import StreamHandle
    from cluster.primitives.stream.rows import RecordRow

_BLOCK: Final = 100
"""`~` trims whole blocks of so many records, as Redis does, so most appends trim nothing."""
_LIMIT_DEFAULT: Final = 100 * _BLOCK
_SWEPT_MAX: Final = 2 * _BLOCK
"""Rows that a trim deletes itself; the rest is garbage."""
_SMALL_FIELDS_BYTES: Final = 16 << 10
"""What a record may have beside the longest value, so that Flo's own clients can read it."""
_FIELD_BYTES: Final = 128
"""Encoding a field takes about as long as reading so many bytes."""
_NOT_LATER: Final = (
    "ERR The ID specified in XADD is equal or smaller than the target stream top item"
)
_NOT_OLDEST: Final = (
    "ERR a stream loses entries at its front only: give XDEL all older ones too, or use XTRIM"
)


class _XAddTrimOptions:
    """Of XADD or XTRIM. `end` is the place of the first word after them."""

    __slots__ = ("end", "is_rough", "limit", "makes_stream", "max_len", "min_id")

    def __init__(self, words: Words, *, adds: bool) -> None:
        self.max_len = self.limit = -1
        self.min_id: Id | None = None
        self.is_rough = False
        self.makes_stream = True
        at = 2
        while at < len(words):
            option, has_value = words[at].upper(), at + 1 < len(words)
            if has_value and option in (b"MAXLEN", b"MINID"):
                at = self._read_bound(option, words, at + 1)
            elif has_value and option == b"LIMIT":
                at += 1
                self.limit = _not_negative(words[at], "LIMIT")
            elif adds and option == b"NOMKSTREAM":
                self.makes_stream = False
            elif adds:
                break
            else:
                raise CommandError(SYNTAX)
            at += 1
        self.end = at

    @property
    def trims(self) -> bool:
        return self.max_len >= 0 or self.min_id is not None

    def check(self, *, adds: bool) -> None:
        if self.limit > 0 and not self.trims:
            raise CommandError(
                f"{SYNTAX}, LIMIT cannot be used without specifying a trimming strategy"
            )
        if not adds and not self.trims:
            raise CommandError(f"{SYNTAX}, XTRIM must be called with a trimming strategy")
        if self.limit >= 0 and not self.is_rough:
            raise CommandError(f"{SYNTAX}, LIMIT cannot be used without the special ~ option")

    def _read_bound(self, option: bytes, words: Words, at: int) -> int:
        if self.trims:
            raise CommandError(
                f"{SYNTAX}, MAXLEN and MINID options at the same time are not compatible"
            )
        if at + 1 < len(words) and words[at] in (b"~", b"="):
            self.is_rough = words[at] == b"~"
            at += 1
        if option == b"MAXLEN":
            self.max_len = _not_negative(words[at], "MAXLEN")
        else:
            self.min_id = to_id(words[at])
        return at


def _not_negative(text: bytes, option: str) -> int:
    number = to_int(text)
    if number < 0:
        raise CommandError(f"ERR The {option} argument must be >= 0.")
    return number


def xadd(db: Database, words: Words) -> bytes:
    options = _XAddTrimOptions(words, adds=True)
    text = words[options.end] if options.end < len(words) else b"*"
    counts_on = text.endswith(b"-*")
    wanted = None if text == b"*" else to_id(text[:-1] + b"0" if counts_on else text)
    options.check(adds=True)
    fields = words[options.end + 1 :]
    if not fields or len(fields) % 2:
        raise CommandError(wrong_arity("xadd"))
    if wanted == FIRST_ID and not counts_on:
        raise CommandError("ERR The ID specified in XADD must be greater than 0-0")
    check_not_engine(db, words[1])
    named = find_stream(db, words[1])
    if named is None and not options.makes_stream:
        return null(db.resp3)
    if wanted is not None:
        wanted = _after(FIRST_ID if named is None else named.stream.last, wanted, counts_on)
    headers = _headers(db, fields)
    if named is None:
        named = make_stream(db, words[1])
    named.change()
    added = add_records(
        db.writing(),
        named.full,
        named.stream,
        [(headers, b"")],
        partition=0,
        key_hash=0,
        first=wanted,
    )
    if options.trims:
        _trim(named, options)
    return id_reply(added)


def _after(last: Id, wanted: Id, counts_on: bool) -> Id:
    if counts_on and wanted[0] == last[0] and last[1] < LAST_ID[1]:
        return last[0], last[1] + 1
    if wanted <= last:
        raise CommandError(_NOT_LATER)
    check_stored(wanted)
    return wanted


def _headers(db: Database, fields: Words) -> bytes:
    if len(fields) > 2 * HEADERS_MAX:
        raise CommandError(
            f"ERR the entry has {len(fields) // 2} fields: at most {HEADERS_MAX}; join some in one"
        )
    headers = encode_headers(tuple(zip(fields[::2], fields[1::2], strict=True)))
    most = db.value_bytes_max + _SMALL_FIELDS_BYTES
    if len(headers) > most:
        raise CommandError(
            f"ERR the entry has {len(headers)} bytes: this cluster takes {most} ({VALUE_LIMIT})"
        )
    db.spend(1, WRITE_COST * len(headers))
    return headers


def xtrim(db: Database, words: Words) -> bytes:
    options = _XAddTrimOptions(words, adds=False)
    options.check(adds=False)
    named = find_stream(db, words[1])
    removed = 0 if named is None else _trim(named, options)
    if named is not None and removed:
        renew_key(db.writing(), named.full, named.stream)
    return integer(removed)


def xdel(db: Database, words: Words) -> bytes:
    named = find_stream(db, words[1])
    if named is None:
        return ZERO
    db.spend(len(words) - 2, 0)
    ids = to_ids(db, words[2:])
    if db.level >= LARGE_REDIS and not is_engine(db, words[1]):
        count = _delete(named, ids)
    else:
        count = _delete_oldest(named, ids)
    if count:
        renew_key(db.writing(), named.full, named.stream)
    return integer(count)


def _delete(named: StreamHandle, ids: list[Id]) -> int:
    """Those at the front go as in a trim, and the others leave gaps."""
    db, stream = named.db, named.stream
    end, highest = stream.removed, FIRST_ID
    later: list[tuple[Id, int, int, int]] = []
    for of in sorted(set(ids)):
        db.step()
        row = None if of < stream.first else find_record(db.txn, stream.stream_id, of)
        if row is None:
            continue
        db.spend(0, len(row.headers) + len(row.payload))
        highest = of
        if row.ordinal == end:
            end += 1
        else:
            later.append((of, row.partition, row.ordinal, len(row.payload)))
    if later:
        named.change()
    for of, partition, ordinal, nbytes in later:
        db.step(4)
        txn = db.writing().txn
        erase_record(txn, stream, of, partition)
        add_gap(txn, stream, ordinal, nbytes)
    count = len(later) + _cut(named, end)
    if count:
        stream.max_deleted_ms, stream.max_deleted_sequence = max(highest, stream.max_deleted)
    return count


def _delete_oldest(named: StreamHandle, ids: list[Id]) -> int:
    """Below level 19, and in the engine's streams, XDEL works only as a trim."""
    ordinals: set[int] = set()
    for of in ids:
        row = named.first_from(of)
        if row is not None and row.id == of:
            ordinals.add(row.ordinal)
    end = named.stream.removed + len(ordinals)
    if ordinals and max(ordinals) >= end:
        raise CommandError(_NOT_OLDEST)
    return _cut(named, end)


def _trim(named: StreamHandle, options: _XAddTrimOptions) -> int:
    return _cut(named, _first_kept(named, options))


def _cut(named: StreamHandle, end: int) -> int:
    """Removes the records before this ordinal."""
    db, stream = named.db, named.stream
    before, span = stream.count, end - stream.removed
    if span <= 0:
        return 0
    swept = min(span, _SWEPT_MAX)
    db.spend(swept, 0)
    kept: RecordRow | None = None
    if span == swept and stream.deleted:
        kept = next(
            (row for row in scan_records(db.txn, stream, FIRST_ID) if row.ordinal >= end), None
        )
    elif span == swept:  # Walking a block is cheaper than a search among all possible ids.
        kept = next(islice(scan_records(db.txn, stream, FIRST_ID), span, None), None)
    elif end < stream.appended:
        kept = find_first_kept(db.txn, stream, RetentionBounds(ordinal=end))
    has_gaps = stream.deleted > 0
    named.change()
    remove_before(db.writing(), stream, kept, rows=swept)
    wake_groups(db.writing(), named.full, stream)
    return before - stream.count if has_gaps else span


def _first_kept(named: StreamHandle, options: _XAddTrimOptions) -> int:
    """Its ordinal."""
    txn, stream = named.db.txn, named.stream
    if options.min_id is None:
        end = ordinal_at(txn, stream, stream.count - options.max_len)
    else:
        end = named.ordinal_from(options.min_id)
    if not options.is_rough:
        return end
    limit = _LIMIT_DEFAULT if options.limit < 0 else options.limit
    if 0 < limit < end - stream.removed:
        end = min(end, ordinal_at(txn, stream, limit))
    return end if end == stream.appended else end - end % _BLOCK


def xlen(db: Database, words: Words) -> bytes:
    named = find_stream(db, words[1])
    return ZERO if named is None else integer(named.stream.count)


def xrange(db: Database, words: Words) -> bytes:
    back = words[0].upper() == b"XREVRANGE"
    start, end = to_start(words[3 if back else 2]), to_end(words[2 if back else 3])
    count = -1
    for at in range(4, len(words), 2):
        if words[at].upper() != b"COUNT" or at + 1 == len(words):
            raise CommandError(SYNTAX)
        count = max(0, to_int(words[at + 1]))
    named = find_stream(db, words[1])
    if named is None:
        return EMPTY_ARRAY
    return array(in_range(named, start, end, count, back=back)) if count else null_array(db.resp3)


def in_range(
    named: StreamHandle, start: Id, end: Id, count: int, *, back: bool = False
) -> list[bytes]:
    """Replies of records; all of them unless `count` is positive."""
    db, stream = named.db, named.stream
    found: list[bytes] = []
    nbytes = 0
    for row in (
        scan_records_back(db.txn, stream, end) if back else scan_records(db.txn, stream, start)
    ):
        if not start <= row.id <= end:
            db.spend(0, len(row.headers) + len(row.payload))
            break
        found.append(record_reply(db, row))
        nbytes += len(found[-1])
        db.check_reply(nbytes)
        if len(found) == count:
            break
    return found


def record_reply(db: Database, row: RecordRow) -> bytes:
    fields = [text for header in decode_headers(row.headers) for text in header]
    if row.payload or not fields:
        fields += (b"payload", row.payload)
    db.spend(1, len(row.headers) + len(row.payload) + _FIELD_BYTES * len(fields))
    return b"*2\r\n" + id_reply(row.id) + bulks(fields)
