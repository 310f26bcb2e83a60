"""Sends the `mget` requests that transactions make in one pass of the event loop as one.

The request leaves after all of them have asked, so each gets what its own might have returned.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import cast

from flo.exceptions import FloError
from flo.wire.messages.core import KvMget, Result, ValueEntry, Values

_KEYS_MAX = 64
"""More would save little, and their values would fit in a response less often."""


class _Batch:
    __slots__ = ("ended", "entries", "keys", "timeout_ms")

    def __init__(self, keys: tuple[bytes, ...], timeout_ms: float) -> None:
        self.keys = keys
        self.timeout_ms = timeout_ms
        self.entries: tuple[ValueEntry, ...] = ()
        self.ended = asyncio.Event()


class MergedReads:
    """The first to ask sends the request, with `call` of the `RpcCaller`."""

    def __init__(self) -> None:
        self._open: dict[tuple[bytes, int], _Batch] = {}

    async def read(
        self,
        call: Callable[..., Awaitable[Result]],
        mget: KvMget,
        partition: int,
        timeout_ms: float,
    ) -> Values | None:
        """None if the caller must send its own request: it was alone, or the shared one failed."""
        place, count = (mget.namespace, partition), len(mget.keys)
        batch = self._open.get(place)
        if batch is not None and len(batch.keys) + count <= _KEYS_MAX:
            first = len(batch.keys)
            batch.keys += mget.keys
            batch.timeout_ms = min(batch.timeout_ms, timeout_ms)
            await batch.ended.wait()
        else:
            first, batch = 0, _Batch(mget.keys, timeout_ms)
            try:
                await self._collect(place, batch)
                if len(batch.keys) > count:
                    with suppress(FloError):
                        merged = KvMget(mget.namespace, batch.keys)
                        found = await call(merged, partition=partition, timeout_ms=batch.timeout_ms)
                        batch.entries = cast(Values, found).entries
            finally:
                batch.ended.set()
        entries = batch.entries[first : first + count]
        return Values(entries) if len(entries) == count else None

    async def _collect(self, place: tuple[bytes, int], batch: _Batch) -> None:
        self._open[place] = batch
        try:
            await asyncio.sleep(0)
        finally:
            if self._open.get(place) is batch:
                del self._open[place]
