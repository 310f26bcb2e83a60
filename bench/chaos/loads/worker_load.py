"""Workers under faults: what was put in for certain is handled, and nothing else."""

import asyncio
import logging
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from random import Random
from typing import TYPE_CHECKING

from bench.chaos.histories.explain import Violation
from bench.chaos.histories.operations import OpOutcome
from bench.chaos.loads.callers import LoadClient
from bench.chaos.loads.queue_accounts import GROUP, QueueTarget, StreamTarget
from bench.chaos.waiting import eventually
from flo import QueueConfigureOptions, StreamGroupCreateOptions

if TYPE_CHECKING:
    from flo.worker import Worker
    from flo.worker_types import DeliveryContext

_FAILURES = 0.1
"""Of handlers, which raise an error."""
_HANDLING_S = 0.02
_ATTEMPTS_MAX = 200
"""So many that chance makes no dead letters."""
_LOGGER = logging.getLogger("flo.worker")


class WorkerLoad:
    """A queue or a stream, and all that went in and came out."""

    def __init__(self, name: str, rng: Random) -> None:
        self.name = name
        self.certain: set[str] = set()
        self.unknown: set[str] = set()
        """What may have been put in: its call had no response."""
        self.handled: Counter[str] = Counter()
        self.dead = 0
        """Dead letters in the end."""
        self._rng = rng

    async def handle(self, ctx: "DeliveryContext") -> None:
        await asyncio.sleep(_HANDLING_S)
        if self._rng.random() < _FAILURES:
            raise ConnectionError("this handler fails on purpose now and then")
        self.handled[ctx.text()] += 1

    async def produce(
        self, caller: LoadClient, put: Callable[[bytes], Awaitable[object]], pause_s: float
    ) -> None:
        """Puts in one after the other until it is cancelled."""
        number = 0
        while True:
            number += 1
            name = f"{self.name} {number}"
            self.unknown.add(name)
            outcome = (await caller.ended(put(name.encode()))).outcome
            if outcome is not OpOutcome.UNKNOWN:
                self.unknown.discard(name)
            if outcome is OpOutcome.OK:
                self.certain.add(name)
            await asyncio.sleep(pause_s)

    async def wait_until_done(self, left: Callable[[], Awaitable[int]]) -> None:
        """Or until nothing is `left` to do: then the rest is lost. Raises AssertionError."""

        async def all_done() -> bool:
            return self.certain <= self.handled.keys() or not await left()

        what = f"workers have handled all messages of {self.name}"
        # A worker's lease whose response was lost lasts 30 s, and twice that after a jump ahead.
        with suppress(AssertionError):
            await eventually(what, all_done)
        await eventually(what, all_done)

    def judge(self, *, has_ended: bool) -> None:
        """Raises Violation."""
        wrong = {
            "handled but never sent": self.handled.keys() - self.certain - self.unknown,
            "never handled": self.certain - self.handled.keys() if has_ended else set(),
        }
        for what, names in wrong.items():
            if names:
                raise Violation(f"{self.name}: {what}: {sorted(names)[:10]}")
        if self.dead:
            raise Violation(f"{self.name}: {self.dead} dead letters")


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
async def working(
    caller: LoadClient, queue: WorkerLoad, stream: WorkerLoad, pause_s: float
) -> AsyncGenerator[None]:
    """Workers on a queue and on a stream, and producers, at work within the body.

    Its end waits until everything is done. `pause_s`: of a producer between two calls.
    """
    client = caller.client
    patient = QueueConfigureOptions(max_attempts=_ATTEMPTS_MAX, retry_ms=50, retry_max_ms=500)
    await client.queue.configure(queue.name, patient)
    settings = StreamGroupCreateOptions(max_deliver=_ATTEMPTS_MAX, retry_ms=50, retry_max_ms=500)
    await client.stream.group_create(stream.name, GROUP, settings)
    workers: list[Worker] = [
        client.new_queue_worker(queue=queue.name, handler=queue.handle),
        client.new_queue_worker(queue=queue.name, handler=queue.handle),
        client.new_stream_worker(stream=stream.name, group=GROUP, handler=stream.handle),
        client.new_stream_worker(stream=stream.name, group=GROUP, handler=stream.handle),
    ]
    with unsaid():
        async with asyncio.TaskGroup() as group:
            for worker in workers:
                group.create_task(worker.start())
            adding = (
                queue.produce(caller, partial(client.queue.enqueue, queue.name), pause_s),
                stream.produce(caller, partial(client.stream.append, stream.name), pause_s),
            )
            producers = list(map(group.create_task, adding))
            try:
                yield
            finally:
                for producer in producers:
                    producer.cancel()
                await asyncio.wait(producers)
            await queue.wait_until_done(partial(caller.insist, QueueTarget(queue.name).left))
            await stream.wait_until_done(partial(caller.insist, StreamTarget(stream.name).left))
            for worker in workers:
                worker.stop()
    queue.dead = (await caller.insist(lambda each: each.queue.info(queue.name))).dead
    stream.dead = (await caller.insist(lambda each: each.stream.info(f"{stream.name}.dlq"))).count
