"""Exports and imports hashes, sets and lists, a row for each element; `members` has sorted sets.

Fields come in the order of their digests, and a list's elements in the order of their positions,
which no push or pop changes. So what is there during the whole export is in it once.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cluster.primitives.kv.retained_versions import HASH, LIST, SET, ZSET
from cluster.primitives.redis.database import Database
from cluster.primitives.redis.hashes.field_rows import HashRows, split
from cluster.primitives.redis.lists.rows import RIGHT, ListRows
from cluster.primitives.redis.replies import CommandError
from cluster.primitives.transfer.marks import ImportProgress, find_mark, put_mark
from cluster.primitives.transfer.members import id_of, scan_members
from flo.wire.messages.export import (
    COLLECTION_EXPIRY_AT,
    ELEMENT_VALUE_AT,
    EXISTS,
    EXPIRED,
    FIELD_FIELD_AT,
    FIELD_VALUE_AT,
    POSITION,
    REFUSED,
    ROW_KIND_AT,
    ROW_NAMESPACE_AT,
    THERE,
    WRITTEN,
    ExportRowKind,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.context import Context
    from cluster.primitives.kv.keyspace import Record
    from cluster.state.store import ReadTransaction
    from flo.wire.messages.export import Numbered, Place, Row

ROW_KINDS: Final[dict[int, int]] = {
    ZSET: int(ExportRowKind.MEMBER),
    HASH: int(ExportRowKind.FIELD),
    SET: int(ExportRowKind.SET_MEMBER),
    LIST: int(ExportRowKind.ELEMENT),
}
"""By the kind of the key. The key of a stream has no rows: it goes with its stream."""
_KEY_KINDS: Final[dict[int, int]] = {row: key for key, row in ROW_KINDS.items()}
_AFTER_POSITIONS: Final = b"\xff"


def scan_elements(
    txn: ReadTransaction, full: bytes, record: Record, after: bytes
) -> Iterator[tuple[Place, Row | None]]:
    """The elements of any collection whose places end with more than `after`."""
    namespace, _, key = full.partition(b"\x00")
    db = Database(txn, namespace, 0, 0, 0)
    if record.kind not in ROW_KINDS:
        yield (ExportRowKind.KEY, namespace, key), None
        return
    names: Place = (ROW_KINDS[record.kind], namespace, key)
    for last, fields in _contents(db, key, record, after + b"\x00"):
        db.take_work()  # The caller bounds the work, and a restore reads all at once.
        yield (*names, last), (*names, record.expires_at_ms, *fields)


def _contents(
    db: Database, key: bytes, record: Record, start: bytes
) -> Iterator[tuple[bytes, Row]]:
    if record.kind == ZSET:
        yield from scan_members(db, key, record, start)
    elif record.kind == LIST:
        for place, element in ListRows(db, key, record).rows(start, _AFTER_POSITIONS):
            position: int = POSITION.unpack(place)[1]
            yield place, (position, element)
    else:
        for digest, stored in HashRows(db, key, record.kind, record).by_digest(start):
            field, value = split(stored)
            if record.kind == HASH:
                yield digest, (field, value)
            else:
                yield digest, (field,)


def import_elements(
    context: Context, source: int, numbered: list[Numbered], *, replace: bool
) -> list[int]:
    """Imports rows of one hash, set or list; returns the outcome of each."""
    first_number, first = numbered[0]
    kind = _KEY_KINDS[cast(int, first[ROW_KIND_AT])]
    namespace, key, expires_at_ms = cast(
        "tuple[bytes, bytes, int]", first[ROW_NAMESPACE_AT : COLLECTION_EXPIRY_AT + 1]
    )
    db = Database(context.txn, namespace, 0, context.stamp_ms, context.stamp_ms)
    db.write_in(context, 0)
    present = db.find(key)
    record = present if present is not None and present.kind == kind else None
    mark = None if record is None else find_mark(context.txn, id_of(record), source)
    target = _open(db, key, kind, record)
    if mark is None:
        if 0 < expires_at_ms <= context.stamp_ms:
            return [EXPIRED] * len(numbered)
        if present is not None and not (replace and first_number == 0):
            return [THERE if same else EXISTS for same in _compare(target, numbered)]
        target, mark = _open(db, key, kind, None), ImportProgress(source)
        target.expires_at_ms = expires_at_ms
    outcomes = [THERE if number < mark.number else _add(target, row) for number, row in numbered]
    db.take_work()
    target.save()
    saved = db.find(key)
    if saved is not None and target.count:
        last_number, _ = numbered[-1]
        progress = ImportProgress(source, max(mark.number, last_number + 1))
        put_mark(context.txn, id_of(saved), progress)
    return outcomes


def _open(db: Database, key: bytes, kind: int, record: Record | None) -> HashRows | ListRows:
    return ListRows(db, key, record) if kind == LIST else HashRows(db, key, kind, record)


def _pair_in(row: Row) -> tuple[bytes, bytes]:
    value = cast(bytes, row[FIELD_VALUE_AT]) if row[ROW_KIND_AT] == ExportRowKind.FIELD else b""
    return cast(bytes, row[FIELD_FIELD_AT]), value


def _compare(target: HashRows | ListRows, numbered: list[Numbered]) -> list[bool]:
    """Whether the key has each row; a list at the index that the row has in the file. What is too
    costly to read counts as different."""
    try:
        if isinstance(target, HashRows):
            pairs = [_pair_in(row) for _, row in numbered]
            return [target.value(field) == value for field, value in pairs]
        first, _ = numbered[0]
        found = target.elements(first, min(first + len(numbered), target.count) - 1)
    except CommandError:
        return [False] * len(numbered)
    by_index = dict(enumerate(found, first))
    return [by_index.get(number) == row[ELEMENT_VALUE_AT] for number, row in numbered]


def _add(target: HashRows | ListRows, row: Row) -> int:
    target.db.take_work()
    try:
        if isinstance(target, ListRows):
            element = [cast(bytes, row[ELEMENT_VALUE_AT])]
            target.afford(RIGHT, element)
            target.push(RIGHT, element)
            return WRITTEN
        field, value = _pair_in(row)
        old = target.value(field)
        if old is not None:
            return THERE if old == value else EXISTS
        target.store({field: value})
    except CommandError:
        return REFUSED
    return WRITTEN
