"""A constant rate of puts and gets through Flo's client, with an account of every write.

Requests are due at fixed times, and latency counts from then. Each put has a key of its own, so
each acknowledged one can be looked for in the end. Each get asks for one of these.
"""

import asyncio
import itertools
import time
from array import array
from collections.abc import AsyncGenerator, Coroutine, Iterable
from contextlib import asynccontextmanager
from random import Random
from typing import NamedTuple

from flo import FloClient, FloError
from flo.wire.routing import partition_of

_TICK_S = 0.005
"""Requests that are due in the same tick count as due at the same time."""
_FILLING = 256
_KEYS_PER_READ = 256
_BYTES_PER_READ = 256 << 10
_PATIENT_MS = 60_000


class FailedCall(NamedTuple):
    """A call that raised an error."""

    due: float
    error: str


class AuditedLoad:
    """Puts and gets take turns, and so do the partitions. Times are those of `perf_counter`."""

    def __init__(self, partitions: int, value_bytes: int) -> None:
        self._tags = [_tag(partition, partitions) for partition in range(partitions)]
        self._value_bytes = value_bytes
        self._numbers = itertools.count()
        self._rng = Random(1)
        self.acknowledged = array("q")
        """The numbers of the keys."""
        self.due = array("d")
        self.answered = array("d")
        """Both of the calls that succeeded, in the order of their responses."""
        self.written = [array("d") for _ in range(partitions)]
        """When puts were acknowledged, by partition."""
        self.failures: list[FailedCall] = []
        self.wrong_reads = 0
        """Gets that did not return what an acknowledged put had written."""
        self.late_s = 0.0
        """By how much this process was late at most; so much of a gap may be its own."""

    async def fill(self, endpoints: str, keys: int) -> None:
        """Writes so many keys as fast as possible. Raises FloError."""
        numbers = itertools.islice(self._numbers, keys)

        async def write() -> None:
            for number in numbers:
                await client.kv.put(self._key(number), self._value(number))
                self.acknowledged.append(number)

        async with FloClient(endpoints, timeout_ms=_PATIENT_MS) as client:
            await asyncio.gather(*(write() for _ in range(_FILLING)))

    @asynccontextmanager
    async def running(self, endpoints: str, rate: int) -> AsyncGenerator[None]:
        """The load runs during the block, after `fill`; its end waits for the calls in progress."""
        calls: set[asyncio.Task[None]] = set()
        async with FloClient(endpoints) as client:
            pacing = asyncio.create_task(self._pace(client, rate, calls))
            try:
                yield
            finally:
                pacing.cancel()
                await asyncio.gather(*calls)

    async def count_lost(self, endpoints: str) -> int:
        """How many acknowledged puts are missing, or have another value. Raises FloError."""
        lost, step = 0, min(_KEYS_PER_READ, _BYTES_PER_READ // self._value_bytes)
        async with FloClient(endpoints, timeout_ms=_PATIENT_MS) as client:
            for at in range(0, len(self.acknowledged), step):
                numbers = self.acknowledged[at : at + step]
                entries = await client.kv.mget([self._key(number) for number in numbers])
                pairs = zip(numbers, entries, strict=True)
                lost += sum(entry.value != self._value(number) for number, entry in pairs)
        return lost

    async def _pace(self, client: FloClient, rate: int, calls: set[asyncio.Task[None]]) -> None:
        begun, sent = time.perf_counter(), 0
        for tick in itertools.count(1):
            due = begun + tick * _TICK_S
            if (early_s := due - time.perf_counter()) > 0:
                await asyncio.sleep(early_s)
            self.late_s = max(self.late_s, time.perf_counter() - due)
            while sent < int(tick * _TICK_S * rate):
                sent += 1
                work = self._put(client) if sent % 2 else self._get(client)
                call = asyncio.create_task(self._note(work, due))
                calls.add(call)
                call.add_done_callback(calls.remove)

    async def _note(self, work: Coroutine[None, None, None], due: float) -> None:
        try:
            await work
        except FloError as error:
            self.failures.append(FailedCall(due, f"{type(error).__name__}: {error}"))
        else:
            self.due.append(due)
            self.answered.append(time.perf_counter())

    async def _put(self, client: FloClient) -> None:
        number = next(self._numbers)
        await client.kv.put(self._key(number), self._value(number))
        self.acknowledged.append(number)
        self.written[number % len(self._tags)].append(time.perf_counter())

    async def _get(self, client: FloClient) -> None:
        number = self._rng.choice(self.acknowledged)
        found = await client.kv.get(self._key(number))
        self.wrong_reads += found is None or found.value != self._value(number)

    def _key(self, number: int) -> bytes:
        return b"%s%012d" % (self._tags[number % len(self._tags)], number)

    def _value(self, number: int) -> bytes:
        return (b"%d" % number).rjust(self._value_bytes, b".")[-self._value_bytes :]


def _tag(partition: int, partitions: int) -> bytes:
    """A beginning that takes keys to this partition."""
    tags: Iterable[bytes] = (b"{%d}" % number for number in itertools.count())
    return next(tag for tag in tags if partition_of(b"default", tag, partitions) == partition)
