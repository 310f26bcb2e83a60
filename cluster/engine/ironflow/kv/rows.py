"""Buckets and config documents as they are stored. The forms never change.

A *store* is a bucket, or all config documents of an environment. Its home, `@bucket/<name>` or
`@config`, has these system keys:

    bucket                      the settings and the *life*: a random name, new for each creation
    deleted                     says that the feed of a deleted bucket is still to be removed
    in/<life>/h/<key>           the key's `KeyHistoryHeader`, small so that listings read no values
    in/<life>/v/<place>/<key>   a ring of `history` entries; the version of each is its revision
    in/<life>/used              the `BucketUsage`, if the bytes have a limit
    mark/<mark>                 empty; its version is the revision of a record of the feed

The stream with the home's name is the *feed*, and the ordinary key with that name the *anchor*.
"""

import asyncio
import json
import re
from collections.abc import AsyncIterator
from typing import NamedTuple

from flo.functions._store.gateway import Gateway
from flo.wire.messages.engine import SystemKeyPage, SystemKeyRow, SystemKeysRead
from flo.wire.run_terms import ITEMS_MAX

BUCKETS = b"@bucket/"
CONFIG = b"@config"
SETTINGS, DELETED, LIVES, MARKS = b"bucket", b"deleted", b"in/", b"mark/"
PUT, DELETE, END = "put", "delete", "end"
"""Operations. The last is only in feeds: the bucket was deleted."""
FEED_KEEP_S = 600
FEED_BYTES_MAX = 32 << 20

_PURGE_PAUSE_S = 0.05
_is_mark = re.compile("[0-9a-f]{1,64}").fullmatch


class BucketSettings(NamedTuple):
    """0 is no limit."""

    life: str = ""
    created_ms: int = 0
    description: str = ""
    ttl_seconds: int = 0
    max_value_size: int = 0
    max_bytes: int = 0
    history: int = 1


class KeyHistoryHeader(NamedTuple):
    is_live: bool = False
    newest: int = -1
    """The number of the newest entry. Its place in the ring is that modulo `history`."""
    sizes: tuple[int, ...] = ()
    """Of key and value, for each place of the ring that has an entry."""


class BucketUsage(NamedTuple):
    used: int = 0
    """With what has expired since the last count."""
    counted_ms: int = 0


class BucketEntry(NamedTuple):
    """A value or a tombstone. The revision is not part of the stored form."""

    key: str
    operation: str
    time_ms: int
    value: bytes = b""
    revision: int = 0
    number: int = 0
    """It counts the key's writes, in a store with a history."""


class ChangeRecord(NamedTuple):
    """A record of a feed."""

    life: str
    mark: str
    entry: BucketEntry


def encode(fields: BucketSettings | KeyHistoryHeader | BucketUsage) -> bytes:
    return json.dumps(fields._asdict(), separators=(",", ":")).encode()


def settings_of(row: SystemKeyRow) -> BucketSettings:
    return BucketSettings(**json.loads(row.value))


def head_of(row: SystemKeyRow | None) -> KeyHistoryHeader:
    return KeyHistoryHeader() if row is None else KeyHistoryHeader(**json.loads(row.value))


def usage_of(row: SystemKeyRow | None) -> BucketUsage:
    return BucketUsage() if row is None else BucketUsage(**json.loads(row.value))


def encode_entry(entry: BucketEntry) -> bytes:
    return b"%b %d %d\n%b" % (entry.operation.encode(), entry.time_ms, entry.number, entry.value)


def entry_of(key: str, row: SystemKeyRow) -> BucketEntry:
    line, _, value = row.value.partition(b"\n")
    operation, time_ms, number = line.split()
    return BucketEntry(key, operation.decode(), int(time_ms), value, row.version, int(number))


def encode_change(change: ChangeRecord) -> bytes:
    """A line of JSON, and the value."""
    line = json.dumps([change.life, change.mark, *change.entry[:3]], separators=(",", ":"))
    return b"%b\n%b" % (line.encode(), change.entry.value)


def change_of(payload: bytes) -> ChangeRecord | None:
    """None for anything else, as anybody may append to the stream."""
    line, _, value = payload.partition(b"\n")
    try:
        fields = json.loads(line)
    except (ValueError, RecursionError):
        return None
    match fields:
        case [str(life), str(mark), str(key), str(operation), int(time_ms)] if _is_mark(mark):
            return ChangeRecord(life, mark, BucketEntry(key, operation, time_ms, value))
    return None


async def read_page(
    gateway: Gateway, slot: int, prefix: bytes, after: bytes = b"", limit: int = ITEMS_MAX
) -> SystemKeyPage:
    """It is empty only at the end."""
    while True:
        body = SystemKeysRead(gateway.namespace, slot, prefix, after, limit)
        page: SystemKeyPage = await gateway.ask(body, slot)
        if page.rows or not page.more:
            return page
        # Thousands of expired keys are in the way, and the partition is removing them.
        await asyncio.sleep(_PURGE_PAUSE_S)


async def read_all(gateway: Gateway, slot: int, prefix: bytes) -> AsyncIterator[SystemKeyRow]:
    after = b""
    while True:
        page = await read_page(gateway, slot, prefix, after)
        for row in page.rows:
            yield row
        if not page.more:
            return
        after = page.rows[-1].key
