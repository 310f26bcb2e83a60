"""Reads and writes the keys of a bucket, or config documents; `rows.py` has the stored forms.

A write is one commit: the key's rows, a record of the feed, and that record's mark. The revision is
the commit's version, so writers share no counter. Only the limit of a bucket's bytes is a row that
all of them change.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import suppress
from os import urandom
from typing import NamedTuple

from cluster.engine.ironflow.calls import ApiError, Call, invalid, not_found
from cluster.engine.ironflow.kv import rows
from cluster.engine.ironflow.kv.rows import (
    DELETE,
    PUT,
    BucketEntry,
    BucketSettings,
    BucketUsage,
    ChangeRecord,
    KeyHistoryHeader,
)
from cluster.engine.ironflow.shared_state import SharedReadsAndLocks
from flo.exceptions import ConflictError
from flo.functions._store import system_keys as system
from flo.wire.limits import U64_MAX
from flo.wire.messages.core import KvPut
from flo.wire.messages.engine import SystemKeyChange, SystemKeyRow
from flo.wire.messages.engine_terms import system_key
from flo.wire.messages.stream import Retention, StreamAppend, StreamCreate, StreamItem

KEY_BYTES_MAX = 512
VALUE_BYTES_MAX = 512 << 10
"""A commit has the value twice: for the key and for the feed."""
READS_MAX = 16
"""How many values a listing or a watch reads at a time."""

_TOMBSTONE_KEEP_MS = 86_400_000
"""In a store without history and TTL. So long a new watch still learns of a deletion."""
_RENEW_MS = 60_000
_RECOUNT_MS = 1000


class WriteCondition(NamedTuple):
    revision: int | None = None
    exists: bool | None = None

    def check(self, key: str, present: BucketEntry | None) -> None:
        is_live, revision = _is_live(present), present.revision if present else 0
        if self.exists is False and is_live:
            why = f"exists already, with revision {revision}: use If-Match to replace it"
        elif self.exists and not is_live:
            why = "does not exist: create it first"
        elif self.revision not in (None, revision):
            now = f"has revision {revision}" if is_live else "does not exist"
            why = f"{now}, but If-Match expects revision {self.revision}: read it again"
        else:
            return
        raise ApiError("failed_precondition", f"{key!r:.80} {why}", status=412)


def _is_live(entry: BucketEntry | None) -> bool:
    return entry is not None and entry.operation == PUT


def condition_of(headers: Mapping[str, str]) -> WriteCondition:
    """Raises ApiError."""
    match, none_match = headers.get("if-match"), headers.get("if-none-match")
    if none_match is not None:
        if none_match != "*" or match is not None:
            raise invalid("If-None-Match must be * and cannot be combined with If-Match")
        return WriteCondition(exists=False)
    if match is None:
        return WriteCondition()
    if match == "*":
        return WriteCondition(exists=True)
    digits = match.strip('"')
    if not (digits.isascii() and digits.isdigit() and len(digits) <= len(str(U64_MAX))):
        raise invalid(f"invalid If-Match {match!r:.80}: expected a revision, such as 7")
    return WriteCondition(int(digits)) if int(digits) else WriteCondition(exists=False)


def key_of(what: str, key: str) -> str:
    """Raises ApiError."""
    if not key.isprintable() or not 0 < len(key.encode()) <= KEY_BYTES_MAX:
        raise invalid(
            f"{what} {key!r:.80} is invalid: expected 1 to {KEY_BYTES_MAX} bytes of printable text"
        )
    return key


def no_bucket(home: bytes) -> ApiError:
    name = home.removeprefix(rows.BUCKETS).decode()
    return not_found(f"bucket not found: {name!r}. Check the name and environment, or create it")


class _PendingWrite(NamedTuple):
    key: str
    value: bytes | Callable[[bytes | None], bytes] | None
    """A function makes it from the present one. None deletes."""
    condition: WriteCondition
    purges: bool = False


class BucketStore:
    """One life of a bucket, with the row of its settings; or the config documents, without one."""

    def __init__(self, call: Call, home: bytes, row: SystemKeyRow | None = None) -> None:
        self.gateway = call.gateway
        self.sharing = call.site.part(SharedReadsAndLocks)
        self.home = home
        self.slot = call.gateway.home(home)
        self.settings = BucketSettings() if row is None else rows.settings_of(row)
        self._alive = {} if row is None else {row.key: row.version}
        self._inside = system_key(home, b"%b%b/" % (rows.LIVES, self.settings.life.encode()))

    async def get(self, key: str, head: KeyHistoryHeader | None = None) -> BucketEntry | None:
        """The newest entry, which may be a tombstone. It may be newer than `head`."""
        if self.settings.history == 1:
            return await self._entry(key, 0)
        newest = (head or rows.head_of(await self._row(self._head_key(key)))).newest
        return None if newest < 0 else await self._entry(key, newest)

    async def get_all(self, heads: Sequence[tuple[str, KeyHistoryHeader]]) -> list[BucketEntry]:
        found = await asyncio.gather(*[self.get(*each) for each in heads])
        return [entry for entry in found if entry]

    async def history(self, key: str, bytes_max: int) -> list[BucketEntry]:
        """The newest entries, the oldest of them first."""
        entry, found = await self.get(key), []
        while entry is not None and (bytes_max := bytes_max - len(entry.value)) >= 0:
            found.append(entry)
            older = await self._entry(key, entry.number - 1) if entry.number else None
            entry = older if older and older.number == entry.number - 1 else None
        return found[::-1]

    async def heads(self, prefix: str = "") -> AsyncIterator[tuple[str, KeyHistoryHeader]]:
        async for row in rows.read_all(self.gateway, self.slot, self._head_key(prefix)):
            yield self._named(row)

    async def page(
        self, prefix: str, after: str
    ) -> tuple[list[tuple[str, KeyHistoryHeader]], bool]:
        """Some of `heads`, and whether more follow."""
        ends = self._head_key(prefix), self._head_key(after) if after else b""
        page = await rows.read_page(self.gateway, self.slot, *ends)
        return list(map(self._named, page.rows)), page.more

    async def count(self) -> tuple[int, int]:
        """The live keys, and the bytes of all entries."""
        keys = used = 0
        async for _, head in self.heads():
            keys += head.is_live
            used += sum(head.sizes)
        return keys, used

    async def put(
        self, key: str, value: bytes | Callable[[bytes | None], bytes], condition: WriteCondition
    ) -> int:
        """Returns the revision. A function makes the value from the present one, and may be called
        several times. Raises ApiError."""
        return await self._write(_PendingWrite(key, value, condition))

    async def delete(self, key: str, condition: WriteCondition, *, purge: bool = False) -> None:
        await self._write(_PendingWrite(key, None, condition, purge))

    async def revision(self) -> int:
        """One that is above those of all writes so far, and below those of all later ones."""
        return await self._commit({}, ())

    async def end(self) -> None:
        """Deletes the bucket, and leaves its rows to `sweep.py`."""
        writes = (
            SystemKeyChange(system_key(self.home, rows.SETTINGS), None),
            SystemKeyChange(system_key(self.home, rows.DELETED), b""),
        )
        await self._commit({}, writes, BucketEntry("", rows.END, self.gateway.now_ms()))

    async def _write(self, write: _PendingWrite) -> int:
        key, value, condition, _ = write
        settings = self.settings
        is_blind = (
            settings.history == 1 and not settings.max_bytes and condition == WriteCondition()
        )
        if is_blind and isinstance(value, bytes):
            entry = self._new_entry(key, value)
            return await self._commit({}, self._rows_of(entry, KeyHistoryHeader())[1], entry)
        turn = self.gateway.namespace, self._inside, "" if settings.max_bytes else key
        async with self.sharing.lock(turn):
            while True:
                with suppress(ConflictError):
                    return await self._try(write)

    async def _try(self, write: _PendingWrite) -> int:
        key, value, condition, purges = write
        row = await self._row(self._head_key(key))
        old, version = rows.head_of(row), row.version if row else 0
        # The head's version guards the commit. It is not the revision: an import parts the two.
        present = await self.get(key, old)
        condition.check(key, present)
        if value is None and not (old.is_live or _is_live(present) or (purges and row)):
            return 0
        if callable(value):
            value = value(present.value if present and _is_live(present) else None)
        entry, expected = self._new_entry(key, value), {self._head_key(key): version}
        if purges:
            ring = [self._entry_key(key, place) for place in range(len(old.sizes) or 1)]
            new, writes = (
                KeyHistoryHeader(),
                [SystemKeyChange(each, None) for each in (*expected, *ring)],
            )
        else:
            new, writes = self._rows_of(entry, old)
        if self.settings.max_bytes and (growth := sum(new.sizes) - sum(old.sizes)):
            usage, usage_version = await self._use(growth)
            writes.append(usage)
            expected[usage.key] = usage_version
        return await self._commit(expected, writes, entry)

    def _new_entry(self, key: str, value: bytes | None) -> BucketEntry:
        most = min(self.settings.max_value_size or VALUE_BYTES_MAX, VALUE_BYTES_MAX)
        if value is not None and len(value) > most:
            message = f"the value of {key!r:.80} has {len(value)} bytes: at most {most}. Split it"
            raise ApiError("invalid_argument", message, status=413)
        return BucketEntry(
            key, DELETE if value is None else PUT, self.gateway.now_ms(), value or b""
        )

    def _rows_of(
        self, entry: BucketEntry, old: KeyHistoryHeader
    ) -> tuple[KeyHistoryHeader, list[SystemKeyChange]]:
        history, ttl_ms = self.settings.history, 1000 * self.settings.ttl_seconds
        entry = entry._replace(number=old.newest + 1 if history > 1 else 0)
        is_live, place = _is_live(entry), entry.number % history
        if not (is_live or ttl_ms or history > 1):
            ttl_ms = _TOMBSTONE_KEEP_MS
        size = len(entry.key.encode()) + len(entry.value) if is_live else 0
        sizes = (*old.sizes[:place], size, *old.sizes[place + 1 :])
        head = KeyHistoryHeader(is_live, entry.number, sizes)
        return head, [
            SystemKeyChange(self._head_key(entry.key), rows.encode(head), ttl_ms),
            SystemKeyChange(self._entry_key(entry.key, place), rows.encode_entry(entry), ttl_ms),
        ]

    async def _use(self, growth: int) -> tuple[SystemKeyChange, int]:
        """The changed usage, and the version that it replaces. Raises ApiError if the bucket is
        full, and ConflictError when the write must begin again."""
        key, most, now_ms = self._inside + b"used", self.settings.max_bytes, self.gateway.now_ms()
        row = await self._row(key)
        usage, version = rows.usage_of(row), row.version if row else 0
        if growth > 0 and usage.used + growth > most and self._may_have_expired(usage, now_ms):
            usage = BucketUsage((await self.count())[1], self.gateway.now_ms())
            version = await self._commit(
                {key: version}, (SystemKeyChange(key, rows.encode(usage)),)
            )
        if growth > 0 and usage.used + growth > most:
            message = (
                f"the bucket has {usage.used} of at most {most} bytes, and this write needs"
                f" {growth} more: purge keys, or use a bucket with a higher max_bytes"
            )
            raise ApiError("resource_exhausted", message, status=413)
        return SystemKeyChange(key, rows.encode(usage._replace(used=usage.used + growth))), version

    def _may_have_expired(self, usage: BucketUsage, now_ms: int) -> bool:
        return self.settings.ttl_seconds > 0 and abs(now_ms - usage.counted_ms) >= _RECOUNT_MS

    async def _commit(
        self,
        expected: dict[bytes, int],
        writes: Sequence[SystemKeyChange],
        entry: BucketEntry | None = None,
    ) -> int:
        """Raises ConflictError because of `expected`, and ApiError if the bucket is gone."""
        gateway = self.gateway
        posts: tuple[StreamAppend, ...] = ()
        if entry is not None:
            await self._prepare()
            # Marks sort by time, so that a watch finds those of many records on one page.
            mark = f"{entry.time_ms:011x}{urandom(8).hex()}"
            record = StreamItem(rows.encode_change(ChangeRecord(self.settings.life, mark, entry)))
            posts = (StreamAppend(gateway.namespace, self.home, (record,)),)
            writes = (*writes, SystemKeyChange(self.mark_key(mark), b"", 1000 * rows.FEED_KEEP_S))
        try:
            return await system.commit(
                gateway, self.slot, expected | self._alive, tuple(writes), posts
            )
        except ConflictError:
            for key, version in self._alive.items():
                row = await self._row(key)
                if row is None or row.version != version:
                    raise no_bucket(self.home) from None
            raise

    async def _prepare(self) -> None:
        """Now and then, since anybody may delete the feed or the anchor."""
        gateway, chore = self.gateway, (self.gateway.namespace, self._inside)
        if not self.sharing.is_due(chore, gateway.now_ms(), _RENEW_MS):
            return
        retention = Retention(max_age_s=rows.FEED_KEEP_S, max_bytes=rows.FEED_BYTES_MAX)
        with suppress(ConflictError):  # Somebody has made it with several partitions.
            await gateway.write(StreamCreate(gateway.namespace, self.home, 1, retention), self.slot)
        # An import lifts a partition's revision far above the versions of its ordinary keys, and
        # then writes the system keys. So the anchor makes revisions rise across an import too.
        await gateway.write(KvPut(gateway.namespace, self.home, b""), self.slot)
        self.sharing.done(chore, gateway.now_ms())

    def mark_key(self, mark: str) -> bytes:
        return system_key(self.home, b"%b%b." % (rows.MARKS, mark.encode()))

    def _head_key(self, key: str) -> bytes:
        return b"%bh/%b" % (self._inside, key.encode())

    def _named(self, head: SystemKeyRow) -> tuple[str, KeyHistoryHeader]:
        return head.key[len(self._head_key("")) :].decode(), rows.head_of(head)

    def _entry_key(self, key: str, place: int) -> bytes:
        return b"%bv/%d/%b" % (self._inside, place, key.encode())

    async def _entry(self, key: str, number: int) -> BucketEntry | None:
        """What is at the place of this number."""
        row = await self._row(self._entry_key(key, number % self.settings.history))
        return None if row is None else rows.entry_of(key, row)

    async def _row(self, key: bytes) -> SystemKeyRow | None:
        return await system.get(self.gateway, self.slot, key)
