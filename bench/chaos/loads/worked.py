"""Workers under faults: what was put in for certain is handled, and nothing else."""

import asyncio
import logging
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from contextlib import asynccontextmanager, contextmanager
from random import Random
from typing import TYPE_CHECKING

from bench.chaos.waiting import EXPECTED, eventually
from flo import FloClient, QueueConfigureOptions, StreamGroupCreateOptions

if TYPE_CHECKING:
    from flo.worker import Worker
    from flo.worker_types import DeliveryContext

_FAILURES = 0.1
"""Of handlers, which raise an error."""
_HANDLING_S = 0.02
_PAUSE_S = 0.05
_ATTEMPTS_MAX = 200
_LOGGER = logging.getLogger("flo.worker")
"""So many that chance makes no dead letters."""


class Worked:
    """A queue or a stream, and all that went in and came out."""

    def __init__(self, name: str, rng: Random) -> None:
        self.name = name
        self.certain: set[str] = set()
        self.unknown: set[str] = set()
        """What may have been put in: its call had no answer."""
        self.handled: Counter[str] = Counter()
        self._rng = rng

    async def handle(self, ctx: "DeliveryContext") -> None:
        await asyncio.sleep(_HANDLING_S)
        if self._rng.random() < _FAILURES:
            raise ConnectionError("a part of the tests fails now and then")
        self.handled[ctx.text()] += 1

    async def produce(self, put: Callable[[bytes], Awaitable[object]]) -> None:
        """Puts in one after the other until it is cancelled."""
        number = 0
        while True:
            number += 1
            name = f"{self.name} {number}"
            self.unknown.add(name)
            try:
                await put(name.encode())
            except EXPECTED as error:
                if error.outcome != "unknown":
                    self.unknown.discard(name)
            else:
                self.unknown.discard(name)
                self.certain.add(name)
            await asyncio.sleep(_PAUSE_S)

    async def check(self) -> None:
        """All is handled in the end."""

        async def all_done() -> bool:
            return self.certain <= self.handled.keys()

        await eventually(f"workers have done all of {self.name}", all_done)
        assert self.handled.keys() <= self.certain | self.unknown
        assert self.certain, f"nothing was put into {self.name}"


@contextmanager
def unsaid() -> Generator[None]:
    """Keeps the failures of handlers, which are many here, out of the log."""
    level = _LOGGER.level
    _LOGGER.setLevel(logging.CRITICAL)
    try:
        yield
    finally:
        _LOGGER.setLevel(level)


@asynccontextmanager
async def working(client: FloClient, rng: Random) -> AsyncGenerator[list[Worked]]:
    """Workers on a queue and on a stream, and producers, at work within the body.

    Afterwards everything has to be done, and no dead letter may be there.
    """
    queue, stream = Worked("worked-queue", rng), Worked("worked-stream", rng)
    patient = QueueConfigureOptions(max_attempts=_ATTEMPTS_MAX, retry_ms=50, retry_max_ms=500)
    await client.queue.configure(queue.name, patient)
    settings = StreamGroupCreateOptions(max_deliver=_ATTEMPTS_MAX, retry_ms=50, retry_max_ms=500)
    await client.stream.group_create(stream.name, "group", settings)
    workers: list[Worker] = [
        client.new_queue_worker(queue=queue.name, handler=queue.handle),
        client.new_queue_worker(queue=queue.name, handler=queue.handle),
        client.new_stream_worker(stream=stream.name, group="group", handler=stream.handle),
        client.new_stream_worker(stream=stream.name, group="group", handler=stream.handle),
    ]
    with unsaid():
        async with asyncio.TaskGroup() as group:
            for worker in workers:
                group.create_task(worker.start())
            adding = (
                queue.produce(lambda name: client.queue.enqueue(queue.name, name)),
                stream.produce(lambda name: client.stream.append(stream.name, name)),
            )
            producers = list(map(group.create_task, adding))
            try:
                yield [queue, stream]
            finally:
                for producer in producers:
                    producer.cancel()
                await asyncio.wait(producers)
            for each in (queue, stream):
                await each.check()
            for worker in workers:
                worker.stop()
    assert (await client.queue.info(queue.name)).dead == 0
    assert (await client.stream.info(f"{stream.name}.dlq")).count == 0
