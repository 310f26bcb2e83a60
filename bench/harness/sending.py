"""A closed-loop load whose requests are encoded as they are sent, since all would not fit in
memory."""

import asyncio
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from itertools import islice
from random import Random
from typing import TypeVar

from bench.harness.measured_cluster import MeasuredCluster
from bench.load.frames import NAMESPACE
from bench.load.window import WindowResult
from flo.wire.connection import ClientConnection
from flo.wire.messages.core import Body
from flo.wire.routing import partition_of
from flo.wire.status import Refusal, Status

_KeyT = TypeVar("_KeyT")

_OUTSTANDING = 512
_PATIENCE_S = 120.0
_RETRY_S = 0.05


class NumberedKeys:
    """Numbered keys. Its methods return an iterator for each partition."""

    def __init__(self, prefix: bytes, total: int, partitions: int) -> None:
        self.total = total
        self._rng = Random(1)
        self._keys: list[list[bytes]] = [[] for _ in range(partitions)]
        for number in range(total):
            key = b"%s-%012d" % (prefix, number)
            self._keys[partition_of(NAMESPACE, key, partitions)].append(key)

    def each(self) -> list[Iterator[bytes]]:
        return [iter(keys) for keys in self._keys]

    def random(self, draws: int) -> list[Iterator[bytes]]:
        return [islice(self._drawn(keys), draws * len(keys) // self.total) for keys in self._keys]

    def random_while(self, goes_on: Callable[[], bool]) -> list[Iterator[bytes]]:
        return [self._drawn(keys, goes_on) for keys in self._keys]

    def random_for(self, seconds: float) -> list[Iterator[bytes]]:
        end = time.monotonic() + seconds
        return self.random_while(lambda: time.monotonic() < end)

    def _drawn(
        self, keys: list[bytes], goes_on: Callable[[], bool] = lambda: True
    ) -> Iterator[bytes]:
        while keys and goes_on():
            yield self._rng.choice(keys)


async def send(
    cluster: MeasuredCluster,
    make: Callable[[_KeyT], Body],
    keys: Sequence[Iterator[_KeyT]],
    tell: Callable[[str], None],
    outstanding: int = _OUTSTANDING,
) -> WindowResult:
    """Sends a request for each key to its leader, and repeats refused ones.

    Raises ConnectionError, and RuntimeError if a partition makes no progress.
    """
    leaders, sample = await cluster.leaders(), WindowResult()
    begun, share = time.perf_counter(), max(1, outstanding // len(keys))
    tasks = [
        asyncio.create_task(_send(cluster.addresses[leaders[at]], map(make, own), share, sample))
        for at, own in enumerate(keys)
    ]
    together = asyncio.gather(*tasks)
    try:
        while not together.done():
            await asyncio.wait([together], timeout=1)
            tell(f"{len(sample.latencies):,} requests")
        together.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(together, *tasks, return_exceptions=True)
    sample.seconds = time.perf_counter() - begun
    return sample


async def _send(
    address: tuple[str, int], bodies: Iterator[Body], outstanding: int, sample: WindowResult
) -> None:
    reader, writer = await asyncio.open_connection(*address, limit=1 << 20)
    codec = ClientConnection()
    sent: dict[int, tuple[Body, float]] = {}
    due: list[tuple[Body, float]] = []
    with closing(writer):
        while True:
            now = time.perf_counter()
            due += [(body, now) for body in islice(bodies, outstanding - len(sent) - len(due))]
            frames = []
            for body, since in due:
                number, frame = codec.request(body)
                sent[number] = body, since
                frames.append(frame)
            if not sent:
                return
            writer.write(b"".join(frames))
            async with asyncio.timeout(_PATIENCE_S):
                data = await reader.read(1 << 20)
            if not data:
                raise ConnectionError("a node has closed its connection")
            due, now = [], time.perf_counter()
            for number, result in codec.receive(data):
                body, since = sent.pop(number)
                if not isinstance(result, Refusal) or result.status is Status.NOT_FOUND:
                    sample.latencies.append(now - since)
                elif now - since > _PATIENCE_S:
                    raise RuntimeError(f"gave up retrying a rejected request: {result.message}")
                else:
                    due.append((body, since))
            if due:
                sample.errors += len(due)
                await asyncio.sleep(_RETRY_S)
