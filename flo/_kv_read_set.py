"""The reads of a serializable transaction, and their validation.

A version is never used twice, so a key that still has its version has not changed. A missing key
may have come and gone, so all missing keys and all ranges must be checked at one moment.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import NamedTuple, TypeAlias, cast

from flo.exceptions import BadRequestError, NotFoundError, TransactionTooLargeError
from flo.wire.messages.core import Body, Exists, KvExists, KvGet, KvMget, Result, Value, Values
from flo.wire.messages.kv_ranges import RANGE_MARK, RANGE_UNCHANGED, KvRanges, KvRangesRead
from flo.wire.messages.run import Condition
from flo.wire.status import Reason

Ask: TypeAlias = Callable[[Body], Awaitable[Result]]

_REREAD_BYTES_MAX = 16 << 10
"""A validation reads so many bytes of values again. For the other keys it asks for the version."""


class Read(NamedTuple):
    """The state of a key; version 0 if it is missing."""

    version: int
    value: bytes
    is_counter: bool
    request: int
    """Reads of one request are of one moment."""


class RangeRead(NamedTuple):
    """The keys with a prefix."""

    digest: bytes
    entries: dict[bytes, Read]
    request: int


class ReadSet:
    """What one attempt has read. It reads each key and range once."""

    def __init__(
        self, ask: Ask, namespace: bytes, partition: int, *, confirms_missing: bool = False
    ) -> None:
        self._ask = ask
        self._namespace = namespace
        self._partition = partition
        self._confirms_missing = confirms_missing
        self._requests = 0
        self.fetched: dict[bytes, Read] = {}
        self.used: dict[bytes, Read] = {}
        """Those that the function has seen."""
        self.fetched_ranges: dict[bytes, RangeRead] = {}
        self.used_ranges: dict[bytes, RangeRead] = {}

    def versions(self) -> dict[bytes, object]:
        """Of the used keys, and the digests of the used ranges by their marked prefixes."""
        ranges = {prefix + RANGE_MARK: read.digest for prefix, read in self.used_ranges.items()}
        return {**{key: read.version for key, read in self.used.items()}, **ranges}

    def range_conditions(self) -> tuple[Condition, ...]:
        used = self.used_ranges.items()
        return tuple([(RANGE_UNCHANGED, prefix, len(it.entries), it.digest) for prefix, it in used])

    async def prefetch(self, keys: Sequence[bytes]) -> None:
        """Reads keys and marked prefixes at one moment, if their values fit in a response."""
        keys, prefixes = split_names(keys)
        if prefixes:
            with suppress(TransactionTooLargeError):
                await self._fetch_ranges(prefixes, keys)
            return
        values = await self._read_together(keys)
        self._requests += 1
        for key, _, version, value, is_counter in values.entries if values else ():
            # `mget` shows a Redis collection as missing, which no commit would confirm.
            if version or not self._confirms_missing:
                self.fetched.setdefault(key, Read(version, value, is_counter, self._requests))

    async def fetch(self, keys: Sequence[bytes]) -> None:
        if len(keys) > 1:
            await self.prefetch(keys)
        for key in keys:
            if key.endswith(RANGE_MARK):
                await self._fetch_ranges([key[:-1]], ())
            elif key not in self.fetched:
                found = await self._read(key)
                self._requests += 1
                self.fetched.setdefault(key, Read(*found, self._requests))

    async def is_consistent(self) -> bool:
        """Whether there was a moment at which all used reads held. Writes no log entry."""
        requests = {read.request for read in self.used.values()}
        if len(requests | {read.request for read in self.used_ranges.values()}) < 2:
            return True
        if self.used_ranges:
            return await self._are_ranges_consistent()
        together: list[bytes] = []
        later: list[bytes] = []
        room = _REREAD_BYTES_MAX
        for key, read in self.used.items():
            fits = len(read.value) <= room
            room -= len(read.value) if fits else 0
            (together if fits else later).append(key)
        if together:
            # This is the moment. If the values no longer fit, they have changed.
            values = await self._read_together(together)
            if values is None or any(e.version != self.used[e.key].version for e in values.entries):
                return False
        for key in later:
            exists = cast(Exists, await self._ask(KvExists(self._namespace, key)))
            if exists.version != self.used[key].version:
                return False
        return True

    async def _are_ranges_consistent(self) -> bool:
        try:
            now = await self._read_ranges([*self.used_ranges], [*self.used], values=False)
        except TransactionTooLargeError:
            return False
        return [version for version, *_ in (*now.keys, *now.ranges)] == [*self.versions().values()]

    async def _fetch_ranges(self, prefixes: Sequence[bytes], keys: Sequence[bytes]) -> None:
        found = await self._read_ranges(prefixes, keys, values=True)
        self._requests = request = self._requests + 1
        for prefix, (digest, rows) in zip(prefixes, found.ranges, strict=True):
            entries = {
                key: Read(version, value, is_counter, request)
                for key, version, value, is_counter in rows
            }
            self.fetched_ranges.setdefault(prefix, RangeRead(digest, entries, request))
            self.fetched = entries | self.fetched
        for key, (version, value, is_counter) in zip(keys, found.keys, strict=True):
            if version or not self._confirms_missing:
                self.fetched.setdefault(key, Read(version, value, is_counter, request))

    async def _read_ranges(
        self, prefixes: Sequence[bytes], keys: Sequence[bytes], *, values: bool
    ) -> KvRanges:
        body = KvRangesRead(self._namespace, self._partition, tuple(prefixes), tuple(keys), values)
        try:
            return cast(KvRanges, await self._ask(body))
        except BadRequestError as error:
            if error.reason is not Reason.UNKNOWN_OP:
                raise
            message = "txn.items needs level 21: finish the upgrade of all nodes to Flo 0.19.0"
            raise BadRequestError(message, reason=error.reason, ran=error.ran) from error

    async def _read(self, key: bytes) -> Value:
        try:
            return cast(Value, await self._ask(KvGet(self._namespace, key)))
        except NotFoundError as error:
            if error.reason is not Reason.NOT_FOUND:
                raise
            return Value(0, b"")

    async def _read_together(self, keys: Sequence[bytes]) -> Values | None:
        """None if the values do not fit in one response."""
        try:
            values = cast(Values, await self._ask(KvMget(self._namespace, tuple(keys))))
        except BadRequestError as error:
            if error.reason is not Reason.FIELD_TOO_LONG:
                raise
            return None
        return values if values.next_index is None else None


def split_names(names: Sequence[bytes]) -> tuple[list[bytes], list[bytes]]:
    """The keys, and the prefixes without their marks."""
    keys = [name for name in names if not name.endswith(RANGE_MARK)]
    return keys, [name[:-1] for name in names if name.endswith(RANGE_MARK)]
