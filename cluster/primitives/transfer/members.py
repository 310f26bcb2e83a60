"""Exports and imports sorted sets, a row for each member.

No row stands for the set itself, since an empty one does not exist. Members come in the order of
their digests, so one whose score changes during an export is in it once.
"""

from __future__ import annotations

from math import isnan
from typing import TYPE_CHECKING, cast

from cluster.primitives.kv.databases import ID_BYTES
from cluster.primitives.kv.retained_versions import ZSET
from cluster.primitives.redis.database import Database
from cluster.primitives.redis.zsets.rows import SCORE_BYTES, Zset, score_of
from cluster.primitives.transfer.marks import ImportProgress, find_mark, put_mark
from flo.wire.messages.export import (
    COLLECTION_EXPIRY_AT,
    EXISTS,
    EXPIRED,
    MEMBER_MEMBER_AT,
    MEMBER_SCORE_AT,
    REFUSED,
    ROW_NAMESPACE_AT,
    SCORE,
    THERE,
    WRITTEN,
)

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.context import Context
    from cluster.primitives.kv.keyspace import Record
    from flo.wire.messages.export import Numbered, Row


def scan_members(
    db: Database, key: bytes, record: Record, start: bytes
) -> Iterator[tuple[bytes, Row]]:
    """Digests from `start` on, each with a score and its member."""
    for digest, entry in Zset(db, key, ZSET, record).by_digest(start):
        yield digest, (SCORE.pack(score_of(entry)), entry[SCORE_BYTES:])


def import_members(
    context: Context, source: int, numbered: list[Numbered], *, replace: bool
) -> list[int]:
    """Imports rows of one sorted set; returns the outcome of each."""
    first_number, first = numbered[0]
    namespace, key, expires_at_ms = cast(
        "tuple[bytes, bytes, int]", first[ROW_NAMESPACE_AT : COLLECTION_EXPIRY_AT + 1]
    )
    db = Database(context.txn, namespace, 0, context.stamp_ms, context.stamp_ms)
    db.write_in(context, 0)
    present = db.find(key)
    record = present if present is not None and present.kind == ZSET else None
    zset = Zset(db, key, ZSET, record)
    mark = None if record is None else find_mark(context.txn, id_of(record), source)
    if mark is None:
        if 0 < expires_at_ms <= context.stamp_ms:
            return [EXPIRED] * len(numbered)
        if present is not None and not (replace and first_number == 0):
            return [THERE if _has(zset, row) else EXISTS for _, row in numbered]
        zset, mark = Zset(db, key, ZSET, None), ImportProgress(source)
        zset.expires_at_ms = expires_at_ms
    outcomes = [THERE if number < mark.number else _add(zset, row) for number, row in numbered]
    zset.save()
    saved = db.find(key)
    if saved is not None and zset.count:
        last_number, _ = numbered[-1]
        progress = ImportProgress(source, max(mark.number, last_number + 1))
        put_mark(context.txn, id_of(saved), progress)
    return outcomes


def id_of(record: Record) -> int:
    return int.from_bytes(record.head[:ID_BYTES], "big")


def _score_in(row: Row) -> float:
    packed = cast(bytes, row[MEMBER_SCORE_AT])
    return float(SCORE.unpack(packed)[0] if len(packed) == SCORE.size else "nan")


def _has(zset: Zset, row: Row) -> bool:
    score = zset.score(cast(bytes, row[MEMBER_MEMBER_AT]))
    return score is not None and score == _score_in(row)


def _add(zset: Zset, row: Row) -> int:
    member, score = cast(bytes, row[MEMBER_MEMBER_AT]), _score_in(row)
    if isnan(score):
        return REFUSED
    if zset.score(member) is not None:
        return THERE if _has(zset, row) else EXISTS
    zset.add(member, score, None)
    return WRITTEN
