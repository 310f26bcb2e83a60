"""Commands on all keys of a database, as far as they are in this partition."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from cluster.primitives.kv import databases, flushes, keyspace
from cluster.primitives.redis.collection import TYPE_NAMES
from cluster.primitives.redis.command import NO_KEYS, Command
from cluster.primitives.redis.numbers import to_int
from cluster.primitives.redis.replies import (
    OK,
    SYNTAX,
    CommandError,
    array,
    bulk,
    bulks,
    integer,
    null,
)
from cluster.primitives.redis.unconfirmed_rows import note_flush
from cluster.state.fields import ROW_KEY_AT

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.primitives.kv.keyspace import Record
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database

PAGE_ROWS_MAX: Final = 4096
"""Rows that one call of SCAN or ZSCAN looks at."""
PAGE_BYTES_MAX: Final = 1 << 20
"""A page ends after so many bytes of keys or members."""
PAGE_WORK_MAX: Final = 16 << 20
"""And after so many bytes read."""
_SAMPLE: Final = 32


class ScanOptions:
    __slots__ = ("count", "glob", "type_name")

    def __init__(self, words: Words, *, has_type: bool) -> None:
        self.count = 10
        self.glob = b"*"
        self.type_name: bytes | None = None
        for at in range(0, len(words), 2):
            option = words[at].upper() if at + 1 < len(words) else b""
            if option == b"MATCH":
                self.glob = words[at + 1]
            elif option == b"TYPE" and has_type:
                self.type_name = words[at + 1].lower()
            elif option == b"COUNT" and to_int(words[at + 1]) > 0:
                self.count = min(to_int(words[at + 1]), PAGE_ROWS_MAX)
            else:
                raise CommandError(SYNTAX)


def to_cursor(text: bytes) -> int:
    if len(text) > 20 or not text.isdigit() or int(text) >> 64:
        raise CommandError("ERR invalid cursor")
    return int(text)


def check_flush(words: Words) -> None:
    if len(words) > 2 or (len(words) == 2 and words[1].upper() not in (b"SYNC", b"ASYNC")):
        raise CommandError(SYNTAX)


def _rows(db: Database, prefix: bytes, after: bytes = b"") -> Iterator[tuple[bytes, Record]]:
    """Keys after a full key, also expired and flushed ones."""
    if db.is_tagged and not _counts_in(db)[0]:
        return
    for full, stored in keyspace.scan(db.txn, db.prefix + prefix, after):
        db.spend(1, len(full) + len(stored.value))
        yield full[len(db.prefix) :], stored


def _find(db: Database, options: ScanOptions, after: bytes | None) -> tuple[list[bytes], bytes]:
    """A page after a full key, and the full key to continue after; with None all keys."""
    pattern = db.pattern(options.glob)
    found: list[bytes] = []
    nbytes = 0
    for key, stored in _rows(db, pattern.prefix, after or b""):
        is_wanted = options.type_name in (None, TYPE_NAMES[stored.kind])
        if is_wanted and db.matches(pattern, key) and db.live(stored) is not None:
            found.append(key)
            nbytes += len(key)
            db.check_reply(nbytes)
        is_full = len(found) == options.count or nbytes > PAGE_BYTES_MAX
        is_tired = db.elements >= PAGE_ROWS_MAX or db.nbytes > PAGE_WORK_MAX
        if after is not None and (is_full or is_tired):
            return found, db.prefix + key
    return found, b""


def _page(db: Database, words: Words) -> bytes:
    found, last = _find(db, ScanOptions(words[2:], has_type=True), words[1])
    return array([bulk(last), bulks(found)])


def _scan(db: Database, words: Words) -> bytes:
    """In a transaction: only a node can keep a cursor, so this page has all keys."""
    to_cursor(words[1])
    return array([bulk(b"0"), _all(db, ScanOptions(words[2:], has_type=True))])


def _keys(db: Database, words: Words) -> bytes:
    return _all(db, ScanOptions((b"MATCH", words[1]), has_type=False))


def _all(db: Database, options: ScanOptions) -> bytes:
    return array([bulk(key) for key in db.each(_find(db, options, None)[0])])


def _counts_in(db: Database) -> tuple[int, int]:
    if not db.is_tagged:
        raise CommandError("ERR only numbered databases keep a count of their keys")
    db.flush_ledger()
    return databases.counts_of(db.txn, db.prefix)


def _counts(db: Database, _words: Words) -> bytes:
    return array([integer(count) for count in _counts_in(db)])


def _dbsize(db: Database, _words: Words) -> bytes:
    return integer(_counts_in(db)[0])


def _random(db: Database, _words: Words) -> bytes:
    """Extends a prefix by random bytes that occur after it, until few keys have it."""
    rng, prefix = db.rng(), b""
    while True:
        sample = list(islice(_rows(db, prefix), _SAMPLE))
        if len(sample) < _SAMPLE:
            break
        branches = _branches(db, prefix)
        while len(branches) == 1:
            branches = _branches(db, branches[0])
        prefix = branches[int(rng.random() * len(branches))] if branches else sample[-1][0]
    keys = [key for key, stored in sample if db.live(stored) is not None]
    if keys:
        return bulk(keys[int(rng.random() * len(keys))])
    for key, stored in _rows(db, b""):
        if db.live(stored) is not None:
            return bulk(key)
    return null(db.resp3)


def _branches(db: Database, prefix: bytes) -> list[bytes]:
    """The prefixes of keys that are one byte longer."""
    branches: list[bytes] = []
    after = db.prefix + prefix
    while (row := next(_rows(db, prefix, after), None)) is not None:
        branches.append(row[ROW_KEY_AT][: len(prefix) + 1])
        after = db.prefix + branches[-1] + b"\xff" * 4096
    return branches


def _flush(db: Database, words: Words) -> bytes:
    check_flush(words)
    if not db.is_tagged:
        raise CommandError(
            "ERR FLUSHDB empties numbered databases only: use flo kv delete --prefix"
        )
    context = db.writing()
    flushes.put_mark(context.txn, db.prefix, context.revision, b"")
    note_flush(context, db.namespace)
    db.flush_ledger()
    databases.put_counts(context.txn, db.prefix, 0, 0)
    context.revision += 1  # What the same transaction writes next is newer than the mark.
    context.is_sweeping = db.may_be_flushed = True
    db.forget()
    return OK


_SCAN: Final = "SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]"
LISTING_COMMANDS: Final = [
    Command(_SCAN, -2, "readonly", _scan, "Lists keys, page by page.", keys=NO_KEYS),
    Command("KEYS pattern", 2, "readonly", _keys, "Lists the keys that match.", keys=NO_KEYS),
    Command("RANDOMKEY", 1, "readonly", _random, "Returns a random key.", keys=NO_KEYS),
    Command("DBSIZE", 1, "readonly", _dbsize, "Counts the keys of the database.", keys=NO_KEYS),
    Command("FLUSHDB [ASYNC|SYNC]", -1, "write", _flush, "Empties the database.", keys=NO_KEYS),
]
INTERNAL_COMMANDS: Final = [
    Command("FLO.PAGE after [options]", -2, "readonly", _page, "Serves SCAN.", keys=NO_KEYS),
    Command("FLO.COUNTS", 1, "readonly", _counts, "Serves INFO.", keys=NO_KEYS),
]
"""Those that a node sends for its clients."""
