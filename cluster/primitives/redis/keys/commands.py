"""Commands on keys of any type."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.kv.chunks import is_collection
from cluster.primitives.kv.retained_versions import HASH, LIST, SET, STREAM, ZSET
from cluster.primitives.redis.collection import TYPE_NAMES, Collection
from cluster.primitives.redis.command import ALL_KEYS, TWO_KEYS, Command
from cluster.primitives.redis.numbers import to_int
from cluster.primitives.redis.replies import (
    OK,
    ONE,
    SYNTAX,
    ZERO,
    CommandError,
    array,
    bulk,
    integer,
    null,
    status,
)
from cluster.primitives.redis.streams.info import stream_bytes
from cluster.primitives.redis.streams.moves import copy_stream, rename_stream
from flo.wire.messages.redis import DATABASES

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.primitives.redis.database import Database

_KEY_BYTES: Final = 56
_ELEMENT_BYTES: Final = 80
"""About what a key and an element take in the store beside their content."""
_ENCODINGS: Final = {
    ZSET: b"skiplist",
    HASH: b"hashtable",
    SET: b"hashtable",
    LIST: b"quicklist",
    STREAM: b"stream",
}
"""What Redis calls those of its large collections."""


def _exists(db: Database, words: Words) -> bytes:
    db.spend(len(words) - 1, 0)
    return integer(len([key for key in words[1:] if db.find(key) is not None]))


def _del(db: Database, words: Words) -> bytes:
    if len(words) == 2:
        db.spend(1, 0)
        db.find(words[1])  # The work must be as below: it decides where a pipeline ends.
        return ONE if db.delete(words[1]) else ZERO
    _exists(db, words)  # Meets the limits before the first change.
    return integer(len([key for key in words[1:] if db.delete(key)]))


def _type(db: Database, words: Words) -> bytes:
    record = db.find(words[1])
    return status(b"none" if record is None else TYPE_NAMES[record.kind])


def _rename(db: Database, words: Words) -> bytes:
    record = db.find(words[1])
    if record is None:
        raise CommandError("ERR no such key")
    if words[1] != words[2] and record.kind == STREAM:
        rename_stream(db, words[1], words[2], record.expires_at_ms)
    elif words[1] != words[2]:
        db.put_like(words[2], record, record.expires_at_ms)
        db.delete(words[1], with_elements=False)
    return OK


def _renamenx(db: Database, words: Words) -> bytes:
    if db.find(words[1]) is not None and db.find(words[2]) is not None:
        return ZERO
    _rename(db, words)
    return ONE


def _copy(db: Database, words: Words) -> bytes:
    replaces, at = False, 3
    while at < len(words):
        if words[at].upper() == b"REPLACE":
            replaces = True
        elif words[at].upper() == b"DB" and at + 1 < len(words):
            at += 1
            if DATABASES[database_number(words[at])] != db.namespace:
                raise CommandError("CROSSSLOT COPY stays in one database: read the key, and set it")
        else:
            raise CommandError(SYNTAX)
        at += 1
    source, target = words[1], words[2]
    if source == target:
        raise CommandError("ERR source and destination objects are the same")
    record = db.find(source)
    if record is None or (not replaces and db.find(target) is not None):
        return ZERO
    if record.kind == STREAM:
        copy_stream(db, source, target, record.expires_at_ms)
    elif is_collection(record):
        Collection(db, source, record.kind, record).copy_to(target)
    else:
        db.put_like(target, db.whole(record), record.expires_at_ms)
    return ONE


def database_number(text: bytes) -> int:
    number = to_int(text)
    if not 0 <= number < len(DATABASES):
        raise CommandError("ERR DB index is out of range")
    return number


def _encoding(db: Database, words: Words) -> bytes:
    record = db.find(words[2])
    return null(db.resp3) if record is None else bulk(_ENCODINGS.get(record.kind, b"raw"))


def _usage(db: Database, words: Words) -> bytes:
    if len(words) > 3 and (len(words) != 5 or words[3].upper() != b"SAMPLES"):
        raise CommandError(SYNTAX)
    record = db.find(words[2])
    if record is None:
        return null(db.resp3)
    nbytes = _KEY_BYTES + len(words[2]) + len(record.value)
    if record.kind == STREAM:
        nbytes += stream_bytes(db, words[2])
    elif record.head:
        collection = Collection(db, words[2], record.kind, record)
        nbytes += collection.nbytes + _ELEMENT_BYTES * collection.count
    return integer(nbytes)


def _watch(db: Database, words: Words) -> bytes:
    """Replies the versions, which the connection keeps for its transaction."""
    db.spend(len(words) - 1, 0)
    return array([integer(db.watch(key)) for key in words[1:]])


WATCH: Final = Command(
    "WATCH key [key ...]",
    -2,
    "noscript",
    _watch,
    "Makes EXEC fail if a key changes.",
    keys=ALL_KEYS,
)
_SECOND: Final = (2, 2, 1)
KEY_COMMANDS: Final = [
    Command("DEL key [key ...]", -2, "write", _del, "Deletes keys.", keys=ALL_KEYS),
    Command("UNLINK key [key ...]", -2, "write", _del, "Deletes keys.", keys=ALL_KEYS),
    Command("EXISTS key [key ...]", -2, "readonly", _exists, "Counts keys.", keys=ALL_KEYS),
    Command("TOUCH key [key ...]", -2, "readonly", _exists, "Counts keys.", keys=ALL_KEYS),
    Command("TYPE key", 2, "readonly", _type, "Returns the type of a key."),
    Command("RENAME key newkey", 3, "write", _rename, "Renames a key.", keys=TWO_KEYS),
    Command(
        "RENAMENX key newkey",
        3,
        "write",
        _renamenx,
        "Renames if the new key does not exist.",
        keys=TWO_KEYS,
    ),
    Command("COPY source target [REPLACE]", -3, "write", _copy, "Copies a key.", keys=TWO_KEYS),
    Command(
        "OBJECT|ENCODING key", 3, "readonly", _encoding, "Returns a value's encoding.", keys=_SECOND
    ),
    Command("MEMORY|USAGE key", -3, "readonly", _usage, "Estimates bytes on disk.", keys=_SECOND),
]
