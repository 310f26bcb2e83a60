"""A delivery that is leased to a live, connected consumer reaches its handler in time.

A stranded delivery is told from a slow one by those that were sent later and have overtaken it. A
machine that stands still delays these too, so time alone never fails the check.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import count

from bench.chaos.histories.explain import Violation
from bench.chaos.loads.queue_accounts import BLOCK_MS, GROUP
from bench.chaos.waiting import EXPECTED, eventually
from flo import FloClient
from flo.worker_types import DeliveryContext

BOUND_S = 5.0
"""For a failover, and the longest pauses of client and worker. The shortest lease is 10 s."""
OVERTAKEN_MAX = 30
"""They are sent one after the other, so each stands for further commits of the partition."""
_SLOWER_MAX = 10


class MessageFlow:
    """Numbered messages from one producer to the handlers of one queue, group or function."""

    def __init__(self, name: str, pause_s: float = 0.01) -> None:
        self.name = name
        self.handled: set[int] = set()
        self.pending: set[int] = set()
        """Acknowledged to the producer, and not handled yet."""
        self.is_on = asyncio.Event()
        """The producer sends while it is set."""
        self._pause_s = pause_s
        self._latest = 0

    async def produce(self, put: Callable[[bytes], Awaitable[object]]) -> None:
        """Until it is cancelled."""
        for number in count(self._latest + 1):
            await self.is_on.wait()
            self._latest = number
            with suppress(*EXPECTED):
                await put(b"%d" % number)
                if number not in self.handled:
                    self.pending.add(number)
            # A backlog slows it down, but never stops it.
            await asyncio.sleep(self._pause_s * min(max(len(self.pending), 1), _SLOWER_MAX))

    def note(self, payload: bytes | str | int) -> None:
        """A handler has it."""
        self.handled.add(int(payload))
        self.pending.discard(int(payload))

    async def handle(self, ctx: DeliveryContext) -> None:
        self.note(ctx.text())

    async def check(self, bound_s: float = BOUND_S) -> None:
        """After a fault: returns when all that was sent so far, and something later, has been
        handled. Raises Violation, and AssertionError if nothing is handled any more."""
        now = asyncio.get_running_loop().time
        until, last = now() + bound_s, self._latest

        async def has_arrived() -> bool:
            missing = sorted(each for each in self.pending if each <= last)
            later = len(self.handled.intersection(range(last + 1, self._latest + 1)))
            if missing and later > OVERTAKEN_MAX and now() > until:
                raise Violation(
                    f"{self.name}: stranded: {missing[:10]} reached no handler within {bound_s:g} "
                    f"s, while {later} later messages did"
                )
            return later > 0 and not missing

        await eventually(f"handlers get the messages of {self.name}", has_arrived)


async def through_queue(client: FloClient, flow: MessageFlow) -> None:
    """Runs the producer and a worker until it is cancelled."""
    worker = client.new_queue_worker(queue=flow.name, handler=flow.handle, block_ms=BLOCK_MS)
    async with asyncio.TaskGroup() as group:
        group.create_task(worker.start())
        await flow.produce(partial(client.queue.enqueue, flow.name))


async def through_group(client: FloClient, flow: MessageFlow) -> None:
    """The same for a consumer group."""
    await client.stream.group_create(flow.name, GROUP)
    worker = client.new_stream_worker(
        stream=flow.name, group=GROUP, handler=flow.handle, block_ms=BLOCK_MS
    )
    async with asyncio.TaskGroup() as group:
        group.create_task(worker.start())
        await flow.produce(partial(client.stream.append, flow.name))
