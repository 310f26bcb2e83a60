"""Calls of `kv.transact` that invite lost updates, write skew, read skew and phantoms. The
simulation makes the same calls."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from typing import Any, TypeAlias

from bench.chaos.histories.operations import OpOutcome
from bench.chaos.histories.serializable import Attempt, applied_of
from flo import FloError, KVIncrOptions, SerializableTransaction

Function: TypeAlias = Callable[[SerializableTransaction], Awaitable[Any]]
Transact: TypeAlias = Callable[[str, Function], Awaitable[Any]]

KEYS = 4
_TOGETHER, _RAISES, _RANGES = 0.25, 0.15, 0.35


class _GiveUpError(Exception):
    """Raised by a function after its writes."""


@dataclass
class KeyGroup:
    """Keys of one partition, and all attempts on them. A key holds its writer and its number of
    writes. Its marker exists while that number is odd, so it comes and goes. Each write also
    inserts its value into a range, and only every second one deletes the earlier ones there."""

    tag: str
    posted_key: str
    now: Callable[[], float]
    attempts: list[Attempt] = field(default_factory=list[Attempt])
    repeated: int = 0
    has_ranges: bool = True
    """False after a cluster below level 21 has refused one."""
    posted: int | None = None
    """As it was read at the end."""

    async def call_any(self, transact: Transact, rng: Random) -> None:
        """Writes none, some or all of the keys that it reads. Raises FloError."""
        keys = rng.sample(range(KEYS), rng.choice((1, 2, 2, 2, 3)))
        written = keys[: rng.choice((0, 1, 1, 2))]
        together, raises = rng.random() < _TOGETHER, rng.random() < _RAISES
        ranges = rng.random() < _RANGES and self.has_ranges
        await self._call(transact, keys, written, together=together, raises=raises, ranges=ranges)

    async def write_all(self, transact: Transact) -> None:
        """After it, a commit that comes late has to conflict. Raises FloError."""
        await self._call(transact, range(KEYS), range(KEYS), together=True, raises=False)

    async def read_posted(self, transact: Transact) -> bool:
        """Whether all outboxes have arrived. Raises FloError."""
        found = await transact(self.posted_key, lambda txn: txn.get(self.posted_key))
        self.posted = posted = found.counter if found else 0
        return posted >= sum(applied_of(self.attempts))

    async def _call(
        self,
        transact: Transact,
        keys: Sequence[int],
        written: Sequence[int],
        *,
        together: bool,
        raises: bool,
        ranges: bool = False,
    ) -> None:
        start = self.now()
        own: list[Attempt] = []

        async def function(txn: SerializableTransaction) -> None:
            if own:
                own[-1].outcome = OpOutcome.FAILED
                self.repeated += 1
            attempt = Attempt(len(self.attempts) + 1, start)
            own.append(attempt)
            self.attempts.append(attempt)
            if ranges:
                counts = await self._read_ranges(txn, attempt, keys)
            else:
                counts = await self._read(txn, attempt, keys, together=together)
            for key in written:
                await self._write(txn, attempt.number, key, counts[key] + 1)
            if written:
                txn.outbox.kv.incr(self.posted_key, KVIncrOptions(delta=attempt.number))
            if raises:
                raise _GiveUpError
            attempt.writes += written

        try:
            with suppress(_GiveUpError):
                await transact(self.tag, function)
        except FloError as error:
            if own and error.outcome == "not_applied":
                own[-1].outcome = OpOutcome.FAILED
            if not ranges or error.code != "UNKNOWN_OP":
                raise
            self.has_ranges = False
            return
        own[-1].end, own[-1].outcome = self.now(), OpOutcome.OK

    async def _read(
        self, txn: SerializableTransaction, attempt: Attempt, keys: Sequence[int], *, together: bool
    ) -> dict[int, int]:
        marker = f"{self.tag}marker{keys[0]}"
        if together:
            await txn.mget([marker, *(f"{self.tag}{key}" for key in keys)])
        is_marked = await txn.exists(marker)
        counts: dict[int, int] = {}
        for key in keys:
            found = await txn.get(f"{self.tag}{key}")
            attempt.reads[key], counts[key] = map(int, found.value.split()) if found else (0, 0)
        attempt.is_torn = is_marked != counts[keys[0]] % 2
        return counts

    async def _read_ranges(
        self, txn: SerializableTransaction, attempt: Attempt, keys: Sequence[int]
    ) -> dict[int, int]:
        counts: dict[int, int] = {}
        for key in keys:
            values = [b"0 0"] + [each.value async for each in txn.items(f"{self.tag}range{key}:")]
            attempt.reads[key], counts[key] = map(int, values[-1].split())
        return counts

    async def _write(self, txn: SerializableTransaction, writer: int, key: int, count: int) -> None:
        await txn.put(f"{self.tag}{key}", f"{writer} {count}")
        marker = f"{self.tag}marker{key}"
        await (txn.put(marker, "") if count % 2 else txn.delete(marker))
        await txn.put(f"{self.tag}range{key}:{count:09}", f"{writer} {count}")
        for earlier in () if count % 2 else (count - 2, count - 1):
            await txn.delete(f"{self.tag}range{key}:{earlier:09}")
