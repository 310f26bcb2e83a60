"""The reads of a serializable transaction, and their validation.

A version is never used twice, so a key that still has its version has not changed. A missing key
may have come and gone, so all missing keys must be checked at one moment.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple, TypeAlias, cast

from flo.exceptions import BadRequestError, NotFoundError
from flo.wire.messages.core import Body, Exists, KvExists, KvGet, KvMget, Result, Value, Values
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


class ReadSet:
    """What one attempt has read. It reads each key once."""

    def __init__(self, ask: Ask, namespace: bytes, *, confirms_missing: bool = False) -> None:
        self._ask = ask
        self._namespace = namespace
        self._confirms_missing = confirms_missing
        self._requests = 0
        self.fetched: dict[bytes, Read] = {}
        self.used: dict[bytes, Read] = {}
        """Those that the function has seen."""

    async def prefetch(self, keys: Sequence[bytes]) -> None:
        """Reads the keys at one moment, if their values fit in a response."""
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
            if key not in self.fetched:
                found = await self._read(key)
                self._requests += 1
                self.fetched.setdefault(key, Read(*found, self._requests))

    async def is_consistent(self) -> bool:
        """Whether there was a moment at which all used reads held. Writes no log entry."""
        if len({read.request for read in self.used.values()}) < 2:
            return True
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
