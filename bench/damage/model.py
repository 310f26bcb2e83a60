"""The writes of a trial, and the responses that reads must give after them."""

import asyncio
from collections.abc import Awaitable, Mapping, Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Any

from flo import FloClient, StreamReadOptions

_KEYS = [f"key-{n:03}" + "-long" * 120 * (n % 64 == 0) for n in range(256)]
"""Some are too long for a key of LMDB, and so are stored in another table."""
_SIZES = (*[20] * 30, *[300] * 19, 5000)
_NAMES = ("a", "b", "c")
"""Of the queues, the streams and the counters."""


class WrongAnswer(Exception):
    """A response contradicts the acknowledged writes."""


@dataclass
class ExpectedData:
    keys: dict[str, bytes] = field(default_factory=dict)
    payloads: list[bytes] = field(default_factory=list)
    """Of each queue and each stream."""
    acknowledged: dict[str, int] = field(default_factory=lambda: dict.fromkeys(_NAMES, 0))
    """The last value that each counter has returned."""
    attempted: dict[str, int] = field(default_factory=lambda: dict.fromkeys(_NAMES, 0))

    async def write(self, client: FloClient, rng: Random) -> None:
        """One round of puts, overwrites, deletes, messages, records and increments."""
        payloads = [rng.randbytes(rng.randint(10, 200)) for _ in range(6)]
        calls: list[Awaitable[object]] = [self.increment(client)]
        for key in rng.sample(_KEYS, 60):
            if key in self.keys and rng.random() < 0.2:
                del self.keys[key]
                calls.append(client.kv.delete(key))
            else:
                self.keys[key] = rng.randbytes(rng.choice(_SIZES))
                calls.append(client.kv.put(key, self.keys[key]))
        calls += [client.queue.enqueue_batch(name, payloads) for name in _NAMES]
        calls += [client.stream.append_batch(name, payloads) for name in _NAMES]
        self.payloads += payloads
        await _all(calls)

    async def increment(self, client: FloClient) -> None:
        """Raises WrongAnswer, or else FloError."""
        await _all([self._increment(client, name) for name in _NAMES])

    async def check(self, client: FloClient) -> None:
        """Reads everything, and increments the counters. Raises as `increment` does."""
        calls = [self._check_keys(client), self.increment(client)]
        calls += [self._check_queue(client, name) for name in _NAMES]
        calls += [self._check_stream(client, name) for name in _NAMES]
        await _all(calls)

    async def _check_keys(self, client: FloClient) -> None:
        entries = await client.kv.mget(_KEYS)
        _compare("mget", {each.key: each.value for each in entries if each.found}, self.keys)
        page = await client.kv.scan("key-")
        _compare("scan", dict(enumerate(page.names)), dict(enumerate(sorted(self.keys))))

    async def _increment(self, client: FloClient, name: str) -> None:
        self.attempted[name] += 1
        value = (await client.kv.incr(name)).value
        if not self.acknowledged[name] < value <= self.attempted[name]:
            raise WrongAnswer(
                f"incrementing {name!r} returned {value}, but the last acknowledged value was "
                f"{self.acknowledged[name]}"
            )
        self.acknowledged[name] = value

    async def _check_queue(self, client: FloClient, name: str) -> None:
        found = [each.payload for each in (await client.queue.peek(name, 100)).messages]
        _compare(f"queue {name!r}", dict(enumerate(found)), dict(enumerate(self.payloads)))

    async def _check_stream(self, client: FloClient, name: str) -> None:
        page = await client.stream.read(name, StreamReadOptions(count=1000))
        found = [each.payload for each in page.records]
        _compare(f"stream {name!r}", dict(enumerate(found)), dict(enumerate(self.payloads)))


def _compare(what: str, found: Mapping[Any, object], right: Mapping[Any, object]) -> None:
    if wrong := [key for key in (*right, *found) if found.get(key) != right.get(key)]:
        raise WrongAnswer(f"{what} differs in {len(set(wrong))} items, first {wrong[0]!r:.20}")


async def _all(calls: Sequence[Awaitable[object]]) -> None:
    """An error of one call must not hide the wrong response of another."""
    results = await asyncio.gather(*calls, return_exceptions=True)
    errors = [each for each in results if isinstance(each, BaseException)]
    if errors:
        raise max(errors, key=lambda error: isinstance(error, WrongAnswer))
